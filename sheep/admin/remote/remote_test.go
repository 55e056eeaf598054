package remote_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/placement"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
)

// connect starts and formats a cluster of n nodes.
func connect(t *testing.T, n int) *remote.Cluster {
	t.Helper()
	c := nodetest.New(t, n)
	c.NoLatency()
	c.Format(1)
	return c.Machines[0].Admin()
}

func TestOrderedKeepsTheOrder(t *testing.T) {
	gates := make([]chan bool, 20)
	for i := range gates {
		gates[i] = make(chan bool)
	}
	go func() {
		for _, gate := range slices.Backward(gates[:4]) {
			close(gate)
		}
		for _, gate := range gates[4:] {
			close(gate)
		}
	}()
	var got []int
	for v := range remote.Ordered(slices.Values(gates), 4, func(gate chan bool) int {
		<-gate
		return slices.Index(gates, gate)
	}) {
		got = append(got, v)
	}
	if !slices.IsSorted(got) || len(got) != len(gates) {
		t.Errorf("got %v", got)
	}
}

func TestOrderedStopsWithTheLoop(t *testing.T) {
	var calls, running atomic.Int32
	for v := range remote.Ordered(slices.Values(make([]int, 100)), 4, func(v int) int {
		running.Add(1)
		defer running.Add(-1)
		calls.Add(1)
		return v
	}) {
		_ = v
		break
	}
	if n := calls.Load(); n > 8 {
		t.Errorf("%d calls were made for a loop of one", n)
	}
	if n := running.Load(); n != 0 {
		t.Errorf("%d calls outlived the loop", n)
	}
}

func TestOrderedBoundsWhatRuns(t *testing.T) {
	var running, most atomic.Int32
	for range remote.Ordered(slices.Values(make([]int, 100)), 3, func(int) int {
		n := running.Add(1)
		defer running.Add(-1)
		for m := most.Load(); n > m && !most.CompareAndSwap(m, n); m = most.Load() {
		}
		return 0
	}) {
	}
	if most.Load() > 3 {
		t.Errorf("%d calls ran at once, want at most 3", most.Load())
	}
}

func TestSlots(t *testing.T) {
	for _, test := range []struct {
		name  string
		size  uint64
		shift uint8
		want  int
		fails bool
	}{
		{"an empty VDI", 0, 22, 0, false},
		{"one byte needs an object", 1, 22, 1, false},
		{"a whole object", 4 << 20, 22, 1, false},
		{"one byte more", 4<<20 + 1, 22, 2, false},
		{"the largest VDI", 4 << 40, 22, 1 << 20, false},
		{"a larger one", 4<<40 + 1, 22, 0, true},
		{"the largest number", 1<<64 - 1, 31, 0, true},
		{"a block size shift that is too small", 1, 19, 0, true},
		{"a block size shift that is too large", 1, 32, 0, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			got, err := remote.Slots(&proto.InodeHeader{Size: test.size, BlockShift: test.shift})
			if got != test.want || (err != nil) != test.fails {
				t.Errorf("got %d, %v", got, err)
			}
		})
	}
}

func TestText(t *testing.T) {
	refused := &remote.ConnectError{Addr: "127.0.0.1:7000", Err: fmt.Errorf("dial: %w", syscall.ECONNREFUSED)}
	for _, test := range []struct {
		err  error
		want string
	}{
		{&remote.ResultError{Result: proto.ResultNoVDI}, "No VDI found"},
		{fmt.Errorf("lookup: %w", &remote.ResultError{Result: 0x1234}), "Invalid error code 1234"},
		{refused, "I/O error"},
		{fmt.Errorf("read: %w", sheep.ErrNetwork), "I/O error"},
		{errors.New("something else"), "something else"},
	} {
		if got := remote.Text(test.err); got != test.want {
			t.Errorf("Text(%v) = %q, want %q", test.err, got, test.want)
		}
	}
	if got, want := refused.Error(), "failed to connect to 127.0.0.1:7000: Connection refused"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestResultErrorsMatchTheirConditions(t *testing.T) {
	cluster := connect(t, 1)
	_, err := cluster.Lookup(t.Context(), "nosuch", remote.Version{})
	if !errors.Is(err, sheep.ErrNoVDI) || remote.Result(err) != proto.ResultNoVDI {
		t.Errorf("got %v, want %v", err, sheep.ErrNoVDI)
	}
}

func TestEpochsWithTooFewSlots(t *testing.T) {
	epochs, state, err := connect(t, 5).Epochs(t.Context(), 1, 1)
	if err != nil || state != nil || len(epochs) != 1 || len(epochs[0].Nodes) != 5 {
		t.Errorf("got %v, %v, %v, want one epoch of five nodes", epochs, state, err)
	}
}

func TestConnectionIsTriedTwice(t *testing.T) {
	refuse := func(context.Context, string) (remote.Conn, error) { return nil, syscall.ECONNREFUSED }
	reported := 0
	cluster := remote.New(refuse, "127.0.0.1:7000", func(*remote.ConnectError) { reported++ })
	for range 3 {
		if _, err := cluster.Membership(t.Context()); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("got %v, want %v", err, syscall.ECONNREFUSED)
		}
	}
	if reported != 2 {
		t.Errorf("%d failures were reported, want 2", reported)
	}
}

// hyper makes a hyper volume with the given root and leaves. It writes them into the
// store, where nothing checks them.
func hyper(t *testing.T, root []byte, leaves ...[]byte) (*remote.Cluster, *proto.InodeHeader) {
	t.Helper()
	c := nodetest.New(t, 1)
	c.Format(1)
	m := c.Machines[0]
	cluster := m.Admin()
	id, err := cluster.NewVDI(t.Context(), "hyper", proto.VDIBody{Size: 1 << 50, StorePolicy: proto.StoreHyper, BlockShift: 22})
	if err != nil {
		t.Fatal(err)
	}
	m.WriteCopy(sheep.InodeObject(id), 1, sheep.Write{Off: proto.MapOffset, Data: root})
	for i, leaf := range leaves {
		m.WriteCopy(sheep.BTreeObject(id, uint32(i)), 1, sheep.Write{Create: true, Data: leaf})
	}
	h, err := cluster.Header(t.Context(), id)
	if err != nil {
		t.Fatal(err)
	}
	return cluster, h
}

func TestHyperVolumes(t *testing.T) {
	entries := []proto.BTreeEntry{{Index: 3, VDI: 7}, {Index: 5, VDI: 8}, {Index: 1 << 28, VDI: 7}}
	leaf := func(entries []proto.BTreeEntry) []byte {
		n := proto.BTreeNode{Depth: proto.BTreeLeafDepth, Entries: entries}
		return n.Append(nil)
	}
	id := placement.HashName("hyper")
	root := proto.BTreeNode{Depth: proto.BTreeRootDepth, Children: []proto.BTreeChild{
		{Last: 5, ID: sheep.BTreeObject(id, 0)}, {Last: 1 << 28, ID: sheep.BTreeObject(id, 1)},
	}}
	for _, test := range []struct {
		name   string
		root   []byte
		leaves [][]byte
		err    error
	}{
		{"a small tree is one leaf", leaf(entries), nil, nil},
		{"a larger one has leaves of its own", root.Append(nil), [][]byte{leaf(entries[:2]), leaf(entries[2:])}, nil},
		{"a root that is its own child is refused", root.Append(nil), [][]byte{root.Append(nil), leaf(entries[2:])}, sheep.ErrIO},
		{"garbage is refused", binary.LittleEndian.AppendUint64(nil, 0xdeadbeef), nil, sheep.ErrIO},
	} {
		t.Run(test.name, func(t *testing.T) {
			cluster, h := hyper(t, test.root, test.leaves...)
			got, err := cluster.Allocated(t.Context(), h)
			if !errors.Is(err, test.err) || err == nil && !slices.Equal(got, entries) {
				t.Errorf("got %v, %v, want the entries or the error %v", got, err, test.err)
			}
		})
	}
}
