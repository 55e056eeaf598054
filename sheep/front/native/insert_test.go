package native_test

import (
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
)

// TestASnapshotIsPutBeneathTheHead has a client make a snapshot of a disk from another one.
func TestASnapshotIsPutBeneathTheHead(t *testing.T) {
	c := oneNode(t).Machines[0].Admin()
	defer c.Close()
	ctx := t.Context()
	header := func(name string, v remote.Version) *proto.InodeHeader {
		t.Helper()
		id, err := c.Lookup(ctx, name, v)
		if err != nil {
			t.Fatal(err)
		}
		h, err := c.Header(ctx, id)
		if err != nil {
			t.Fatal(err)
		}
		return h
	}
	for i, name := range []string{"disk", "other"} {
		id, err := c.NewVDI(ctx, name, proto.VDIBody{Size: 8 << 20})
		if err == nil {
			err = c.Create(ctx, sheep.DataObject(id, 0), 0, []byte{byte(i + 1)}, 0, 0)
		}
		if err == nil {
			err = c.WriteMap(ctx, id, 0, []sheep.VDIID{id}, 0)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	source := header("other", remote.Version{})
	if _, err := c.TakeSnapshot(ctx, source, ""); err != nil {
		t.Fatal(err)
	}
	inserted, before, err := c.InsertSnapshot(ctx, "disk", source)
	if err != nil || inserted != 2 || before != 1 {
		t.Fatalf("snapshots %d and %d, %v, want 2 and 1", inserted, before, err)
	}
	for _, test := range []struct {
		version remote.Version
		want    byte
	}{{remote.Version{ID: inserted}, 2}, {remote.Version{ID: before}, 1}, {remote.Version{}, 1}} {
		h, b := header("disk", test.version), make([]byte, 1)
		owner, err := c.Owner(ctx, h, 0)
		if err == nil {
			err = c.Read(ctx, sheep.DataObject(owner, 0), b, 0)
		}
		if err != nil || b[0] != test.want {
			t.Errorf("%+v has %d, %v, want %d", test.version, b[0], err, test.want)
		}
	}
}
