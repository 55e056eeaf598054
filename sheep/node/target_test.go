package node_test

import (
	"errors"
	"testing"
	"testing/synctest"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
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

// TestNoRequestChangesASnapshot tries what is left after the data objects.
func TestNoRequestChangesASnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 1)
		c.Format(1)
		ctx, admin := t.Context(), c.Machines[0].Admin()
		id, err := admin.NewVDI(ctx, "disk", proto.VDIBody{Size: 2 << 20})
		check(t, err)
		data, state, inode := sheep.DataObject(id, 0), sheep.VMStateObject(id, 0), sheep.InodeObject(id)
		check(t, admin.Create(ctx, data, 0, []byte("data"), 0, 0))
		check(t, admin.Create(ctx, state, 0, []byte("state"), 0, 0))
		h, err := admin.Header(ctx, id)
		check(t, err)
		h.VMStateSize = 5
		check(t, admin.Write(ctx, inode, h.Append(nil), 0, 0))
		_, err = admin.TakeSnapshot(ctx, h, "")
		check(t, err)
		other := *h
		other.BlockShift++
		_, _, discarded := admin.Do(ctx, remote.Request{Op: proto.OpDiscardObj, Body: proto.ObjectBody{ID: data}.Body()})
		for what, err := range map[string]error{
			"DISCARD_OBJ":                    discarded,
			"zeroes with the flag of tgt":    admin.WriteMap(ctx, id, 0, []sheep.VDIID{0}, proto.FlagTGT),
			"zeroes that begin in a header":  admin.Write(ctx, inode, make([]byte, 8), proto.MapOffset-4, 0),
			"zeroes that end behind the map": admin.Write(ctx, inode, make([]byte, 8), proto.MapEnd-4, 0),
			"a write of the saved machine":   admin.Write(ctx, state, []byte("x"), 0, 0),
			"a new ledger":                   admin.Create(ctx, data.Ledger(), 0, []byte("x"), 0, 0),
			"a removal of data":              admin.Remove(ctx, data),
			"a removal of the saved machine": admin.Remove(ctx, state),
			"another size of objects":        admin.AddVDI(ctx, &other),
			"a new inode":                    admin.Create(ctx, inode, 0, h.Append(nil), 0, 0),
		} {
			if !errors.Is(err, sheep.ErrReadOnly) {
				t.Errorf("%s: got %v, want %v", what, err, sheep.ErrReadOnly)
			}
		}
	})
}
