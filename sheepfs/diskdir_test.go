package sheepfs

import (
	"syscall"
	"testing"
	"testing/synctest"

	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/client/failover"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
)

func TestALockedSnapshotIsNotDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		c := nodetest.New(t, 1)
		ctx, admin := t.Context(), c.Machines[0].Admin()
		synctest.Wait()
		must(admin.Control().Format(ctx, "plain", proto.ClusterBody{Ctime: 1, Copies: 1, BlockShift: 22, Flags: proto.ClusterAutoVNodes | proto.ClusterLock}))
		_, err := admin.NewVDI(ctx, "disk", proto.VDIBody{Size: 1 << 20})
		must(err)
		_, err = admin.TakeSnapshot(ctx, &proto.InodeHeader{Name: "disk"}, "one")
		must(err)
		must(admin.Lock(ctx, "disk", remote.Version{Tag: "one"}))

		tree := testTree(t)
		tree.catalog, tree.dialSheep = new(catalog), c.Dial
		tree.admin = failover.New(c.Machines[0].Config.Addr.String(), failover.Config{Dial: c.Dial})
		defer tree.admin.Close()
		if err := tree.deleteSnapshot(ctx, "disk", "one"); errnoOf(err) != syscall.EBUSY {
			t.Fatalf("got error %v, want EBUSY", err)
		}
		must(admin.UnlockAll(ctx))
		must(tree.deleteSnapshot(ctx, "disk", "one"))
	})
}
