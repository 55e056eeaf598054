package clients_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/auth/authtest"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
)

// dogRefuses runs dog on a host, and expects a failure that says want.
func dogRefuses(t *testing.T, h *harness.Hosts, host int, line, want string) {
	t.Helper()
	if r := h.Run(host, nil, strings.Fields(line)...); r.Code <= 0 || !strings.Contains(r.Stderr, want) {
		t.Errorf("dog %s on host %d: got %+v, want a failure with %q", line, host, r, want)
	}
}

// sheepRefuses starts a node, and expects it to end with a new line that says want.
func sheepRefuses(t *testing.T, n *harness.Node, want string) {
	t.Helper()
	before := strings.Count(n.Log(), want)
	n.Start()
	if code, err := n.Wait(time.Minute); code != 1 || strings.Count(n.Log(), want) == before {
		t.Fatalf("node %d ended with %d (%v), want 1 and %q", n.ID, code, err, want)
	}
}

// untilClosed returns what a node sends before it closes conn.
func untilClosed(t *testing.T, conn net.Conn) []byte {
	t.Helper()
	b, err := io.ReadAll(conn)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("%v keeps the connection of a stranger", conn.RemoteAddr())
	}
	return b
}

// TestAStrangerGetsNowhere sets a cluster up as the README says, and tries each door.
func TestAStrangerGetsNowhere(t *testing.T) {
	t.Parallel()
	const guest, stranger = 2, 3
	nodes, at := []int{0, 1}, " -a "+harness.HostAddr(0)
	h := harness.NewHosts(t, 4, rig.GossipArgs("--clients", harness.HostAddr(guest), "--nbd", ":10809", "--nbd-insecure"))
	h.RemoveKeys(0, 1, guest, stranger)
	h.Nodes[0].Start()
	h.WaitMembers(nodes[:1], nodes[:1])
	if !strings.Contains(h.Nodes[0].Log(), "scp -p "+h.KeyFile(0)) {
		t.Error("the first node does not say what to copy")
	}
	sheepRefuses(t, h.Nodes[1], "copy the key file of a node to "+h.KeyFile(1))
	h.CopyKey(0, 1)
	for range 300 { // silent connections must not keep the second node out
		h.DialFrom(stranger, 0, 7000)
		h.DialFrom(guest, 0, 7900)
	}
	h.Nodes[1].Start()
	h.WaitMembers(nodes, nodes)
	h.Dog(0, nil, "cluster", "format", "-c", "2")
	rig.AwaitService(h, nodes)

	data := rig.Noise(1 << 20)
	h.Dog(guest, nil, strings.Fields("vdi create disk 1M"+at)...)
	h.Dog(guest, data, strings.Fields("vdi write disk"+at)...)
	if _, err := h.DialFrom(guest, 0, 10809).Read(make([]byte, 8)); err != nil {
		t.Errorf("NBD does not greet a listed client: %v", err)
	}
	for _, line := range []string{"vdi delete disk", "vdi delete -I 1 disk", "cluster format -f -c 1", "cluster shutdown", "cluster recover disable", "node kill 1"} {
		dogRefuses(t, h, guest, line+at, h.KeyFile(guest))
		dogRefuses(t, h, stranger, line+at, h.KeyFile(stranger))
	}
	dogRefuses(t, h, 0, "vdi delete disk --cluster-key none", "Permission denied")
	for _, line := range []string{"vdi list", "vdi read disk", "node list", "cluster secure"} {
		dogRefuses(t, h, stranger, line+at, h.KeyFile(stranger))
	}
	for i := range 256 {
		op, conn := proto.Opcode(i), rpc.NewConn(h.DialFrom(stranger, 1, 7000))
		resp, got, err := conn.Do(t.Context(), proto.Header{Version: op.Version(), Op: op}, nil, make([]byte, 4096))
		if conn.Close(); err != nil || resp.Result != proto.ResultDenied || resp.Epoch != 0 || len(got) > 0 {
			t.Errorf("%v of a stranger: %+v, %v", op, resp, err)
		}
	}
	if got := untilClosed(t, h.DialFrom(stranger, 0, 10809)); len(got) > 0 {
		t.Errorf("NBD tells a stranger %q", got)
	}
	h.Dog(stranger, nil, "key", "new")
	for _, line := range []string{"vdi read disk", "key rotate -f", "cluster secure -f"} {
		dogRefuses(t, h, stranger, line+at, "is not the cluster's")
	}
	sheepRefuses(t, h.Nodes[stranger], h.KeyFile(stranger)+" is not the cluster's")

	h.WaitMembers(nodes, nodes)
	if h.Dog(1, nil, "vdi", "read", "disk") != string(data) {
		t.Error("the disk has changed")
	}
}

// TestAClusterClosesAndRotatesInUse changes the keys under two guests of one disk, of which
// one is served by the other's gateway.
func TestAClusterClosesAndRotatesInUse(t *testing.T) {
	t.Parallel()
	const absent, stranger, warning = 2, 3, "can read, change and delete every volume: see docs/guides/security.md"
	nodes, at := []int{0, 1, 2}, " -a "+harness.HostAddr(0)
	h := harness.NewHosts(t, 4, rig.GossipArgs("--insecure", "--cluster-encrypt", "--nbd", ":10809", "--nbd-insecure"))
	h.RemoveKeys(0, 1, 2, stranger)
	h.Nodes = h.Nodes[:stranger]
	rig.Form(t, h, 3)
	if got := h.Run(0, nil, "cluster", "health").Stdout; !strings.Contains(got, warning) || !strings.Contains(h.Nodes[0].Log(), warning) {
		t.Errorf("the log or the health does not warn: %q", got)
	}
	h.Dog(stranger, nil, strings.Fields("vdi create disk 8M"+at)...)
	defer keepVerifying(t, h.Nodes[0], 0)()
	defer keepVerifying(t, h.Nodes[1], 4<<20)()
	before, _ := h.Stat(t.Context(), 0)

	early := h.DialFrom(stranger, 1, 7000)
	earlyNBD := h.DialFrom(stranger, 1, 10809)
	dogRefuses(t, h, 0, "cluster secure", "has a client at "+harness.HostAddr(stranger))
	h.Dog(0, nil, "cluster", "secure", "-f")
	untilClosed(t, early)
	untilClosed(t, earlyNBD)
	dogRefuses(t, h, stranger, "vdi list"+at, "Permission denied")
	if got := h.Run(1, nil, "cluster", "health").Stdout; strings.Contains(got, warning) {
		t.Errorf("the health of a closed cluster: %q", got)
	}

	h.CopyKey(0, stranger)
	h.Dog(stranger, nil, strings.Fields("vdi list"+at)...)
	h.Dog(1, nil, "key", "rotate")
	dogRefuses(t, h, stranger, "vdi list"+at, "is not the cluster's")
	if after, err := h.Stat(t.Context(), 0); err != nil || after.Epoch != before.Epoch {
		t.Errorf("the epoch went from %d to %d (%v)", before.Epoch, after.Epoch, err)
	}

	h.Nodes[absent].Stop()
	h.WaitMembers(nodes[:absent], nodes[:absent])
	dogRefuses(t, h, 0, "key rotate", "is absent")
	h.Dog(0, nil, "key", "rotate", "-f")
	h.Nodes[absent].Start()
	h.Until("the complaint of the node with the old key", func(context.Context) error {
		if !strings.Contains(h.Nodes[absent].Log(), h.KeyFile(absent)+" is not the cluster's") {
			return errors.New("not yet")
		}
		return nil
	})
	h.CopyKey(0, absent)
	h.Nodes[absent].Signal(syscall.SIGHUP)
	h.WaitRecovered()
}

// keepVerifying writes, flushes and reads a block of the export "disk" until stop is called.
// It does not reconnect, and tolerates no error.
func keepVerifying(t *testing.T, n *harness.Node, off int64) (stop func()) {
	dev := rig.DialNBD(t, n, "disk")
	var stopped atomic.Bool
	var wg sync.WaitGroup
	wg.Go(func() {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		for !stopped.Load() {
			want, got := rig.Noise(96<<10), make([]byte, 96<<10)
			if err := errors.Join(dev.WriteAt(ctx, want, off), dev.Flush(ctx), dev.ReadAt(ctx, got, off)); err != nil || !bytes.Equal(got, want) {
				t.Errorf("the guest of node %d got other data or the error %v", n.ID, err)
				return
			}
		}
	})
	return func() {
		stopped.Store(true)
		wg.Wait()
	}
}

// TestOtherDriversNeedTheKeyToo uses a driver that lets every node join.
func TestOtherDriversNeedTheKeyToo(t *testing.T) {
	t.Parallel()
	key := authtest.NewKeyring(t).File()
	c := harness.Start(t, harness.Config{Nodes: 1, Args: []string{"--cluster-key", key, "--clients-admin"}})
	c.Format(1)
	sheepRefuses(t, c.Extra(t, 1), "the cluster asks for its key")
	c.WaitRunning()

	n := c.Nodes[0]
	n.Stop()
	n.Args = nil
	sheepRefuses(t, n, "belongs to a closed cluster")
}
