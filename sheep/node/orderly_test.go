package node_test

import (
	"fmt"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
)

// peerRequests counts the requests between nodes by their opcodes.
type peerRequests [256]atomic.Int32

// withWrittenObjects runs test on three nodes and a gateway, which has just written count objects.
func withWrittenObjects(t *testing.T, count uint32, test func(*testing.T, *nodetest.Cluster, sheep.VDIID, *peerRequests)) {
	synctest.Test(t, func(t *testing.T) {
		var requests peerRequests
		c := nodetest.New(t, 4, nodetest.GatewayAt(3))
		c.Intercept(func(_, _ netip.AddrPort, h proto.Header) error { requests[h.Op].Add(1); return nil })
		c.Format(3)
		admin := c.Machines[3].Admin()
		disk, err := admin.NewVDI(t.Context(), "disk", proto.VDIBody{Size: uint64(count) * objectSize})
		check(t, err)
		for i := range count {
			check(t, admin.Create(t.Context(), sheep.DataObject(disk, i), 0, []byte("old"), 0, 0))
		}
		requests[proto.OpPeerStat].Store(0)
		requests[proto.OpPeerRead].Store(0)
		test(t, c, disk, &requests)
	})
}

func TestAnOrderlyStopLosesNoDeferredWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 2, nodetest.GatewayAt(0))
		c.Format(1)
		disk, guard := createDisk(t, c, "disk"), c.Machines[0].Parts().Guard
		ref := sheep.Ref{ID: sheep.DataObject(disk, 0), Policy: sheep.Replicated(1), Size: objectSize}
		check(t, guard.Write(t.Context(), ref, &sheep.Write{Data: []byte("new")}))
		c.Machines[1].Stop()
		c.Machines[1].Start()
		check(t, guard.Flush(t.Context(), disk))
		wantData(t, c, ref.ID, "new")
	})
}

func TestAnOrderlyRestartCostsWhatHasChanged(t *testing.T) {
	for _, count := range []uint32{16, 64} {
		t.Run(fmt.Sprint(count), func(t *testing.T) {
			withWrittenObjects(t, count, func(t *testing.T, c *nodetest.Cluster, disk sheep.VDIID, requests *peerRequests) {
				m, changed := c.Machines[1], sheep.DataObject(disk, 7)
				m.Stop()
				check(t, c.Machines[3].Admin().Write(t.Context(), changed, []byte("new"), 0, 0))
				m.Start()
				wantCopies(t, c, changed, "new")
				if n := requests[proto.OpPeerDigest].Load(); n > 0 {
					t.Errorf("the nodes have compared the contents of %d copies", n)
				}
				if n := requests[proto.OpPeerStat].Load(); n > 8 {
					t.Errorf("the nodes have asked for states %d times", n)
				}
				if n := requests[proto.OpPeerRead].Load(); n > 4 { // the pre-write checks, and one fetch
					t.Errorf("the nodes have read from each other %d times", n)
				}
			})
		})
	}
}

// A write has reached only the node that leaves in order. Its gateway dies before it can repeat it.
func TestAnIntactStoreIsComparedAfterACrashElsewhere(t *testing.T) {
	withWrittenObjects(t, 4, func(t *testing.T, c *nodetest.Cluster, disk sheep.VDIID, _ *peerRequests) {
		m, id := c.Machines[1], sheep.DataObject(disk, 0)
		m.WriteCopy(id, c.View().Epoch, sheep.Write{Data: []byte("new")})
		m.Stop()
		time.Sleep(time.Second)
		c.Machines[3].Crash()
		m.Start()
		wantCopies(t, c, id, "old")
	})
}
