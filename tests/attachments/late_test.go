package attachments_test

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"syscall"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/native"
	"sheepdog/tests/lib/rig"
)

// The gateways of a late write; the second one has no copies.
const owner, via = 1, 2

func startLate(t *testing.T) *harness.Hosts {
	t.Helper()
	args := rig.GossipArgs()
	return rig.StartHostsWith(t, 3, 2, func(i int) []string {
		if i == via {
			return append(args(i), "-g")
		}
		return args(i)
	})
}

// shareBlock makes a shared disk that the owner owns. It returns the first block as a client of
// the gateway via uses it.
func shareBlock(t *testing.T, h *harness.Hosts, disk string) *block {
	t.Helper()
	h.Dog(owner, nil, "vdi", "create", "-P", disk, "8M")
	h.Dog(owner, nil, "vdi", "share", disk, "on")
	first, local := dialBlock(t, h.Nodes[via], disk, moving), dialBlock(t, h.Nodes[owner], disk, staying)
	owned := func() error {
		if out := h.Dog(owner, nil, "vdi", "list", disk, "-r", "--json"); !strings.Contains(out, harness.HostAddr(owner)) {
			return errors.New(out)
		}
		return nil
	}
	h.Until("the owner to own the disk", func(context.Context) error {
		local.mustWrite(t, 1) // it gets the disk from a gateway whose clients are idle
		if err := owned(); err != nil {
			return err
		}
		local.mustWrite(t, 1) // an owner that has served no client of its own gives the disk away
		first.mustWrite(t, 2)
		return owned()
	})
	return first
}

// The tokens of two clients.
const moving, staying = 1, 2

// TestALateWriteOutlivesItsOwner kills the owner of two disks while another gateway
// cannot reach it. The next owner executes that gateway's waiting write, unless its client has
// gone on through another connection.
func TestALateWriteOutlivesItsOwner(t *testing.T) {
	t.Parallel()
	h := startLate(t)
	alone, first := shareBlock(t, h, "alone"), shareBlock(t, h, "moved")
	h.SetLinkFaults(via, harness.LinkFaults{Strangers: []int{owner}})
	outcomes := make(map[*block]chan error)
	for _, b := range []*block{alone, first} {
		done := make(chan error, 1)
		outcomes[b] = done
		go func() { done <- b.write(t.Context(), 3) }()
	}
	second := dialBlock(t, h.Nodes[owner], "moved", moving)
	for version := byte(4); version <= 6; version++ {
		second.mustWrite(t, version)
	}
	h.Nodes[owner].Kill()
	h.SetLinkFaults(via, harness.LinkFaults{})
	if err := <-outcomes[alone]; err != nil {
		t.Errorf("the write that nothing has overtaken: %v", err)
	}
	if err := <-outcomes[first]; !errors.Is(err, native.ErrLost) {
		t.Errorf("the write that was overtaken: %v", err)
	}
	if got := dialBlock(t, h.Nodes[via], "moved", moving).read(t); got != 6 {
		t.Errorf("version %d has replaced version 6", got)
	}
}

// TestALateWriteReplacesNothing has a client give up a write that its gateway cannot
// forward at the moment, and write on through the gateway that owns the disk. What
// the first gateway forwards later must not replace what was answered since.
func TestALateWriteReplacesNothing(t *testing.T) {
	t.Parallel()
	h := startLate(t)
	apart := func() { h.SetLinkFaults(via, harness.LinkFaults{Strangers: []int{owner}}) }
	join := func() { h.SetLinkFaults(via, harness.LinkFaults{}) }
	signal := func(s syscall.Signal) func() {
		return func() {
			if err := h.Nodes[via].Signal(s); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, tt := range []struct {
		disk       string
		begin, end func()
	}{
		{"wire", apart, join},
		{"network", func() { h.Part(via) }, h.Heal},
		{"stopped", signal(syscall.SIGSTOP), signal(syscall.SIGCONT)},
		{"killed", apart, func() {
			h.Nodes[via].Kill()
			join()
			h.Nodes[via].Start()
		}},
	} {
		t.Run(tt.disk, func(t *testing.T) {
			first := shareBlock(t, h, tt.disk)
			tt.begin()
			ctx, giveUp := context.WithTimeout(t.Context(), time.Second)
			defer giveUp()
			if err := first.write(ctx, 3); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("write 3 ended with %v", err)
			}
			second := dialBlock(t, h.Nodes[owner], tt.disk, moving)
			second.mustWrite(t, 3)
			for version := byte(4); version <= 6; version++ {
				second.mustWrite(t, version)
			}
			tt.end()
			h.Until("an outcome of write 3", func(context.Context) error {
				if r := h.Run(via, nil, "node", "slow", "--json", harness.HostAddr(via)+":7000"); r.Stdout != "[]\n" {
					return errors.New(r.Stdout + r.Stderr)
				}
				return nil
			})
			h.Until("another write the same way", func(ctx context.Context) error {
				other, err := openBlock(ctx, h.Nodes[via], tt.disk, staying)
				if err != nil {
					return err
				}
				defer other.conn.Close()
				other.off = 1 << 20
				return other.write(ctx, 9)
			})
			for end := time.Now().Add(500 * time.Millisecond); time.Now().Before(end); {
				if got := second.read(t); got != 6 {
					t.Fatalf("version %d has replaced version 6", got)
				}
			}
		})
	}
}

// A block is a block of a disk as one client of one gateway uses it. Its versions
// are a byte each.
type block struct {
	conn *native.Conn
	id   uint64
	off  uint32
}

const blockSize = 4096

func openBlock(ctx context.Context, n *harness.Node, disk string, token uint64) (*block, error) {
	conn, err := native.Dial(ctx, n.Sock())
	if err != nil {
		return nil, err
	}
	vid, err := native.LookUp(ctx, conn, disk)
	if err == nil {
		err = native.Attach(ctx, conn, disk, token)
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return &block{conn: conn, id: native.DataID(vid, 0)}, nil
}

func dialBlock(t *testing.T, n *harness.Node, disk string, token uint64) *block {
	t.Helper()
	b, err := openBlock(t.Context(), n, disk, token)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.conn.Close() })
	return b
}

func (b *block) write(ctx context.Context, version byte) error {
	resp, err := b.conn.Do(ctx, &native.Request{
		Op: native.OpWrite, Flags: native.FlagWrite | native.FlagDirect,
		Body: native.ObjectBody(b.id, 0, 2, b.off), Data: bytes.Repeat([]byte{version}, blockSize),
	})
	if err != nil {
		return err
	}
	return resp.Err()
}

func (b *block) mustWrite(t *testing.T, version byte) {
	t.Helper()
	if err := b.write(t.Context(), version); err != nil {
		t.Fatalf("write %d: %v", version, err)
	}
}

func (b *block) read(t *testing.T) byte {
	t.Helper()
	resp, err := b.conn.Do(t.Context(), &native.Request{Op: native.OpRead, Body: native.ObjectBody(b.id, 0, 2, b.off), Into: make([]byte, blockSize)})
	if err == nil {
		err = resp.Err()
	}
	if err != nil {
		t.Fatal(err)
	}
	return resp.Data[0]
}
