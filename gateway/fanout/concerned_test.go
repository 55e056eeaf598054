package fanout_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"sheepdog/gateway/fanout"
	"sheepdog/sheep"
	"sheepdog/sheep/rpc/peer"
)

// flushedFleet is a fleet whose gateway owns the VDI and has flushed it once.
func flushedFleet(t *testing.T, n int) *fleet {
	f := newFleet(t, n)
	f.gateway.Parts().Replica.Fence(vid, ref.Generation)
	f.withObject()
	if got := f.flushed(nil); len(got) != n {
		t.Fatalf("the first flush of an owner has asked %d of %d nodes", len(got), n)
	}
	return f
}

// flushed flushes, and returns the nodes that were asked.
func (f *fleet) flushed(want error) (asked []*storage) {
	f.t.Helper()
	for _, s := range f.nodes {
		f.set(s, func(s *storage) { s.flushes = 0 })
	}
	wantFlushes(f.t, f, want)
	for _, s := range f.nodes {
		f.set(s, func(s *storage) {
			for range s.flushes {
				asked = append(asked, s)
			}
		})
	}
	return asked
}

// objectWhere returns an object whose holders match.
func (f *fleet) objectWhere(match func([]*storage) bool) sheep.Ref {
	for index := uint32(10); ; index++ {
		var holders []*storage
		for _, m := range f.Holders(object(index)) {
			holders = append(holders, f.storage(m))
		}
		if match(holders) {
			return object(index)
		}
	}
}

func (f *fleet) objectWithout(s *storage) sheep.Ref {
	return f.objectWhere(func(holders []*storage) bool { return !slices.Contains(holders, s) })
}

func sameNodes(a, b []*storage) bool {
	return len(a) == len(b) && !slices.ContainsFunc(b, func(s *storage) bool { return !slices.Contains(a, s) })
}

// A node syncs once for each flush that it gets, so the requests count the syncs too.
func TestAWriteAndAFlushCostTheSameInAnyCluster(t *testing.T) {
	for _, size := range []int{4, 32} {
		t.Run(fmt.Sprint(size, " nodes"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := flushedFleet(t, size)
				f.must(f.Fanout.Write(t.Context(), ref, &sheep.Write{Data: []byte("deferred")}))
				if asked := f.flushed(nil); !sameNodes(asked, f.holders()) {
					t.Errorf("the flush has cost %d requests, want one for each of the 3 holders", len(asked))
				}
				writes := 0
				for _, s := range f.nodes {
					f.set(s, func(s *storage) { writes += len(s.writes) })
				}
				if asked := f.flushed(nil); writes != 3 || len(asked) != 0 {
					t.Errorf("the write has cost %d requests and a second flush %d, want 3 and 0", writes, len(asked))
				}
			})
		})
	}
}

func TestAFrozenNodeStopsOnlyTheWritesThatItHolds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := flushedFleet(t, 5)
		frozen, hold := f.holders()[0], make(chan struct{})
		deferredWrite(t, f)
		wantFlushes(t, f, nil)
		f.set(frozen, func(s *storage) { s.hold = hold })
		f.must(f.Fanout.Write(t.Context(), f.objectWithout(frozen), create("elsewhere")))
		if c := begin(func() error { return f.Fanout.Flush(t.Context(), vid) }); !c.ended() || c.err != nil {
			t.Error("the flush waits for a node without unflushed writes, or has failed")
		}
		close(hold)
	})
}

func TestAFlushInALaterEpochAsksOldAndNewHolders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := flushedFleet(t, 6)
		deferredWrite(t, f)
		old := f.holders()
		f.must(f.gateway.Parts().Cluster.Recovery().Drain(t.Context(), old[0].node.Addr, false))
		f.restart(old[1])
		if asked := f.flushed(nil); !sameNodes(asked, append(f.holders(), old[0])) {
			t.Errorf("the flush has asked %d nodes, want the 3 holders and the drained one", len(asked))
		}
		deferredWrite(t, f)
		f.restart(f.holders()...)
		wantFlushes(t, f, sheep.ErrLostWrites, nil)
	})
}

// Another gateway may have answered writes meanwhile.
func TestAnOwnerWithoutALeaseAsksEveryNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := flushedFleet(t, 4)
		parts, peers := f.gateway.Parts(), &countingPeers{}
		cluster := &leased{Cluster: parts.Cluster}
		owner := fanout.New(cluster, parts.Replica, peers, nil, slog.New(slog.DiscardHandler))
		f.must(owner.Write(t.Context(), ref, &sheep.Write{Create: true, Durable: true}))
		for _, tt := range []struct {
			lease error
			want  int32
		}{{nil, 4}, {nil, 0}, {sheep.ErrCluster, 4}} {
			cluster.lease = tt.lease
			f.must(owner.Flush(t.Context(), vid))
			if got := peers.flushes.Swap(0); got != tt.want {
				t.Errorf("lease %v: %d nodes were asked, want %d", tt.lease, got, tt.want)
			}
		}
	})
}

type leased struct {
	fanout.Cluster
	lease error
}

func (c *leased) Lease() error { return c.lease }

// countingPeers take every write and flush.
type countingPeers struct {
	fanout.Peers
	flushes atomic.Int32
}

func (*countingPeers) StartWrite(_ context.Context, _ peer.Peer, _ sheep.Ref, _ *sheep.Write, done func(error)) {
	done(nil)
}

func (p *countingPeers) Flush(context.Context, peer.Peer, sheep.Flush) (uint64, error) {
	p.flushes.Add(1)
	return 0, nil
}
