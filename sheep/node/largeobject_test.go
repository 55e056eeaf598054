package node_test

import (
	"bytes"
	"testing"
	"testing/synctest"

	"sheepdog/sheep"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
)

// The object is larger than any message, and its successor lies on the other node.
func TestALargeObjectIsCopiedOnWrite(t *testing.T) {
	const shift, size, seam = 27, 1 << 27, 8 << 20
	synctest.Test(t, func(t *testing.T) {
		c, ctx := nodetest.New(t, 2), t.Context()
		c.NoLatency()
		c.Format(1)
		admin := c.Machines[0].Admin()
		id, err := admin.NewVDI(ctx, "disk", proto.VDIBody{Size: size, BlockShift: shift})
		check(t, err)
		disk := openDisk(t, c.Machines[0])
		want := map[uint64][]byte{0: []byte("first"), seam - 4: []byte("oooooooo"), size - 4: []byte("last")}
		for off, p := range want {
			check(t, disk.WriteAt(ctx, p, off, true))
		}
		h, err := admin.Header(ctx, id)
		check(t, err)
		holder := func(v sheep.VDIID) *nodetest.Machine {
			return c.Holders(sheep.Ref{ID: sheep.DataObject(v, 0), Policy: sheep.Replicated(1)})[0]
		}
		for holder(h.VDI) == holder(id) {
			head, err := admin.TakeSnapshot(ctx, h, "")
			check(t, err)
			h, err = admin.Header(ctx, head)
			check(t, err)
		}
		check(t, disk.WriteAt(ctx, []byte("nnnn"), seam-2, true))
		want[seam-4] = []byte("oonnnnoo")
		for off, p := range want {
			got := make([]byte, len(p))
			check(t, disk.ReadAt(ctx, got, off))
			if !bytes.Equal(got, p) {
				t.Errorf("at %d: got %q, want %q", off, got, p)
			}
		}
	})
}
