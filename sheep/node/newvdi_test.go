package node_test

import (
	"fmt"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// These tests create VDIs whose policy is wider than the cluster's default. The table of
// VDIs has such a VDI only after its inode has been written.

func TestASnapshotNeedsOnlyTheNodesOfItsDisk(t *testing.T) {
	for _, test := range []struct {
		policy                sheep.Policy
		nodes, standard, away int
	}{
		{sheep.Replicated(2), 3, 1, 1},
		{sheep.Replicated(3), 5, 2, 2},
		{sheep.Policy{Data: 2, Parity: 1}, 4, 1, 1},
	} {
		t.Run(test.policy.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := nodetest.New(t, test.nodes)
				c.Format(uint8(test.standard))
				admin, body := c.Machines[0].Admin(), proto.VDIBody{Size: objectSize}
				body.Copies, body.CopyPolicy = test.policy.Wire()
				id, err := admin.NewVDI(t.Context(), "disk", body)
				check(t, err)
				disk := openDisk(t, c.Machines[0])
				check(t, disk.WriteAt(t.Context(), []byte{1}, 0, true))
				for _, m := range c.Machines[test.nodes-test.away:] {
					m.Kill()
				}
				ctx := t.Context()
				defer time.AfterFunc(time.Minute, c.Machines[0].Kill).Stop() // ends a plan that hangs
				for i := range 4 {                                           // the new inodes have different holders
					h, err := admin.Header(ctx, id)
					check(t, err)
					id, err = admin.TakeSnapshot(ctx, h, fmt.Sprint("s", i))
					check(t, err)
					check(t, disk.WriteAt(ctx, []byte{2}, 0, true))
				}
			})
		})
	}
}

// A node joins after a snapshot has written the new inode, and before its plan ends.
func TestANewInodeHasAllItsCopiesAfterAChangeOfMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 3)
		atLastWrite, release := make(chan struct{}), make(chan struct{})
		reached := sync.OnceFunc(func() { close(atLastWrite) })
		c.Intercept(func(_, _ netip.AddrPort, h proto.Header) error {
			if h.Op == proto.OpPeerWrite && proto.DecodePeerBody(h.Body).Off == inode.SnapTimeField {
				reached()
				<-release
			}
			return nil
		})
		c.Machines[2].Stop()
		c.Format(1)
		admin := c.Machines[0].Admin()
		id, err := admin.NewVDI(t.Context(), "disk", proto.VDIBody{Size: objectSize, Copies: 3})
		check(t, err)
		h, err := admin.Header(t.Context(), id)
		check(t, err)
		done := make(chan error, 1)
		go func() {
			id, err = admin.TakeSnapshot(t.Context(), h, "")
			done <- err
		}()
		<-atLastWrite
		c.Machines[2].Start()
		time.Sleep(3 * time.Second) // enough for the cluster to heal, if nothing keeps it from that
		close(release)
		check(t, <-done)
		c.AwaitRecovery()
		for i, m := range c.Machines {
			if m.ReadCopy(sheep.InodeObject(id)) == nil {
				t.Errorf("node %d has no copy of the new inode", i)
			}
		}
	})
}

// A holder's recovery may find a new inode while its plan runs, and then asks the other holders to
// align their copies. These have taken the plan's writes unverified, and have not learnt its policy.
func TestEveryHolderOfANewInodeAlignsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 3)
		written, release := make(chan sheep.Ref, 100), make(chan struct{})
		c.Intercept(func(_, _ netip.AddrPort, h proto.Header) error {
			if b := proto.DecodePeerBody(h.Body); h.Op == proto.OpPeerWrite && b.ID.Kind() == sheep.KindInode {
				ref, _ := b.Ref(h.Epoch)
				written <- ref
				<-release
			}
			return nil
		})
		c.Format(1)
		done := make(chan error)
		go func() {
			_, err := c.Machines[0].Admin().NewVDI(t.Context(), "disk", proto.VDIBody{Size: objectSize, Copies: 3})
			done <- err
		}()
		ref := <-written
		synctest.Wait()
		for i, m := range c.Machines {
			if err := m.Parts().Recovery.Align(t.Context(), ref); err != nil {
				t.Errorf("node %d: %v", i, err)
			}
		}
		close(release)
		check(t, <-done)
	})
}
