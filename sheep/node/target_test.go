package node_test

import (
	"errors"
	"testing"
	"testing/synctest"

	"sheepdog/sheep"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/proto"
)

func TestATargetFinishesACreationAfterASnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 1)
		c.Format(1)
		ctx, admin := t.Context(), c.Machines[0].Admin()
		id, err := admin.NewVDI(ctx, "disk", proto.VDIBody{Size: 2 << 20})
		if err == nil {
			err = admin.Create(ctx, sheep.DataObject(id, 0), 0, []byte("data"), 0, proto.FlagTGT)
		}
		if err == nil {
			_, err = admin.TakeSnapshot(ctx, &proto.InodeHeader{Name: "disk"}, "")
		}
		if err != nil {
			t.Fatal(err)
		}
		for slot, want := range []error{nil, sheep.ErrReadOnly} { // only slot 0 has an object
			if err := admin.WriteMap(ctx, id, uint32(slot), []sheep.VDIID{id}, proto.FlagTGT); !errors.Is(err, want) {
				t.Errorf("write of slot %d: got %v, want %v", slot, err, want)
			}
		}
	})
}
