package cluster

import (
	"bytes"
	"context"
	"errors"
	"net/netip"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster/internal/lineage"
	"sheepdog/sheep/cluster/internal/state"
)

// failing are the hooks of a node whose store fails.
type failing struct{ Hooks }

func (failing) Install(*View, bool) error { return errors.New("the store has failed") }
func (failing) Stop(error)                {}

// TestTheSnapshotOfANodeThatIsToStopIsNotOld: until it has left, its driver may store one,
// from which it or others go on.
func TestTheSnapshotOfANodeThatIsToStopIsNotOld(t *testing.T) {
	machineOf := func(inc sheep.Incarnation) *applier {
		c := New(Config{Incarnation: inc, Hooks: failing{}})
		c.ctx, c.cancel = context.WithCancelCause(t.Context())
		t.Cleanup(func() { c.cancel(nil) })
		return &c.applier
	}
	stopping, other := machineOf(1), machineOf(9)
	for i := range 3 {
		node := sheep.Node{Addr: netip.AddrPortFrom(netip.IPv6Loopback(), uint16(7000+i)), VNodes: 1}
		e := Entry{Index: uint64(i + 1), Kind: EntryJoin, Member: sheep.Incarnation(i + 1), Data: state.Hello(node, false, new(History), lineage.Lineage{})}
		stopping.Apply(e)
		other.Apply(e)
	}
	if stopping.reason == nil {
		t.Fatal("the node goes on")
	}
	if !bytes.Equal(stopping.Snapshot(), other.Snapshot()) {
		t.Error("its snapshot differs from that of another node")
	}
}

func TestANewMessageIsNotProposedBeforeItsLevel(t *testing.T) {
	c := New(Config{}) // without a driver: no proposal may reach it
	if err := c.Recovery().CloseIntact(t.Context(), 1); !errors.Is(err, sheep.ErrVersion) {
		t.Errorf("got %v, want %v", err, sheep.ErrVersion)
	}
}
