package blockdev_test

import (
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"sheepdog/sheep"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
)

// The holders take no write to the map until the test has counted those in flight.
func TestScatteredFirstWritesEnterTheMapSideBySide(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const writes = 8
		var holding atomic.Bool
		var held atomic.Int32
		release := make(chan struct{})
		nodes := nodetest.New(t, 2)
		nodes.Intercept(func(_, _ netip.AddrPort, h proto.Header) error {
			if h.Op == proto.OpPeerWrite && holding.Load() && proto.DecodePeerBody(h.Body).ID.Kind() == sheep.KindInode {
				held.Add(1)
				<-release
			}
			return nil
		})
		c := formatCluster(t, nodes)
		g := c.gateways[0]
		v := g.newVDI("thin", proto.VDIBody{Size: 1 << 30, Copies: 2})
		d, _ := g.open("thin")
		g.try(d.WriteAt(t.Context(), []byte{1}, 0, false))

		holding.Store(true)
		done := make(chan error, writes)
		for i := range uint64(writes) {
			go func() { done <- d.WriteAt(t.Context(), []byte{1}, (i+1)*7<<22, false) }()
		}
		synctest.Wait()
		if got := held.Load(); got != writes || len(done) > 0 {
			t.Errorf("%d slots are in flight and %d writes are answered, want %d and 0", got, len(done), writes)
		}
		if got := c.dataObjectsOf(v.ID); got != 2*(writes+1) {
			t.Errorf("%d copies exist before their slots, want %d", got, 2*(writes+1))
		}
		close(release)
		for range writes {
			g.try(<-done)
		}
		if leaks := c.leaks(); len(leaks) > 0 {
			t.Errorf("the map lacks %v", leaks)
		}
	})
}
