package vdi

import (
	"context"
	"encoding/binary"
	"errors"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/inode"
	"sheepdog/sheep/proto"
)

// What is deleted with a VDI goes to the trash of the VDI's family: its inode as it was,
// and the objects that nobody else refers to. An object that a snapshot or a clone still
// has follows when that has given it up, by whatever request, or when a sweep finds it.
// What a client gives up of the VDI that it writes to is gone at once.
//
// The trash never holds up a deletion. If it needs an inode that cannot be read, or no
// node takes one, the VDI is deleted without it.

const (
	trashTimeout = 5 * time.Second // for one request that only the trash needs
	trashPause   = time.Minute     // without such requests after one has failed
)

// familyOf returns the family of v, or 0 if what is released of it is not kept.
func (g *Guard) familyOf(ctx context.Context, r inode.Reader, v sheep.VDI) sheep.FamilyID {
	if g.cfg.Keep == nil || time.Now().UnixNano() < g.trashless.Load() {
		return 0
	}
	ctx, cancel := context.WithTimeout(ctx, trashTimeout)
	defer cancel()
	root := rootOf(g.table, v)
	var created [8]byte
	err := r.Read(ctx, root.Ref(sheep.InodeObject(root.ID)), created[:], inode.CreateField)
	switch {
	case errors.Is(err, sheep.ErrNoObject):
		return 0
	case err != nil:
		g.trashless.Store(time.Now().Add(trashPause).UnixNano())
		g.cfg.Log.Warn("what is deleted is not kept in the trash for a minute", "vdi", v.ID, "err", err)
		return 0
	}
	return sheep.FamilyID(binary.LittleEndian.Uint64(created[:]))
}

// rootOf returns the VDI that v and its relatives stem from.
func rootOf(t Table, v sheep.VDI) sheep.VDI {
	for range sheep.MaxVDIs {
		parent, ok := t.VDI(v.Parent)
		if !ok || v.Parent == 0 {
			break
		}
		v = parent
	}
	return v
}

// trashed returns the reference to an object of v that is to go to the trash of family.
func trashed(v sheep.VDI, id sheep.ObjectID, family sheep.FamilyID) sheep.Ref {
	ref := v.Ref(id)
	ref.Trash = family
	return ref
}

// keep puts a copy of the inode into the trash, while it is whole. Without that copy
// the objects are not worth their space.
func (d *deletion) keep(ctx context.Context, header proto.InodeHeader) {
	if d.family == 0 {
		return
	}
	ref := trashed(d.vdi, sheep.InodeObject(d.vdi.ID), d.family)
	ref.Size = proto.MapEnd
	if !header.Hyper() {
		slots := min(header.Size>>header.BlockShift+1, proto.MaxMapEntries)
		ref.Size = inode.SlotOffset(uint32(slots))
	}
	ctx, cancel := context.WithTimeout(ctx, trashTimeout)
	defer cancel()
	err := d.guard.cfg.Keep(ctx, ref)
	if err == nil {
		return
	}
	d.family = 0
	if !errors.Is(err, sheep.ErrNotSupported) { // by nodes that run without a trash
		d.guard.cfg.Log.Warn("a deleted VDI is not kept in the trash", "vdi", d.vdi.ID, "name", header.Name, "err", err)
	}
}
