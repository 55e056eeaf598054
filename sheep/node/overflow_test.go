package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/store/vfs/vfstest"
)

// The clock is that of the bubble, so the limit does not depend on the machine.
func TestNoWriteWaitsLongWhenOthersFillTheLargestDrive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := nodetest.New(t, 3), t.Context()
		for i, m := range c.Machines {
			m.Stop()
			m.Disk = vfstest.NewMemory(2 << 30 << i)
			m.Start()
		}
		c.Format(2)
		admin := c.Machines[0].Admin()
		vdi, err := admin.NewVDI(ctx, "disk", proto.VDIBody{Size: 64 << 20})
		if err != nil {
			t.Fatal(err)
		}
		c.Machines[2].Disk.SetFree(40 << 20)
		for i := range uint32(64) {
			began := time.Now()
			if err := admin.Create(ctx, sheep.DataObject(vdi, i), 0, []byte("data"), 0, 0); err != nil || time.Since(began) >= 3*time.Second {
				t.Fatalf("write %d: %v after %v", i, err, time.Since(began))
			}
		}
		c.Machines[2].Disk.SetFree(8 << 30)
		if err := admin.Control().Simple(ctx, proto.OpReweight, ""); err != nil {
			t.Fatal(err)
		}
		if nodes := c.View().Nodes; nodes[2].VNodes <= nodes[1].VNodes {
			t.Errorf("with room again the nodes are %+v", nodes)
		}
	})
}
