package vdi

import (
	"context"
	"encoding/binary"
	"errors"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// A deletion puts the inode and the unshared objects into the trash of the VDI's family.
// A shared object follows with its last reference, or when a sweep finds it. Objects
// that a client discards on a head skip the trash.
//
// The trash never holds up a deletion. If a request for the trash fails, the VDI is
// deleted without it.

const (
	trashTimeout = 5 * time.Second // for one request that only the trash needs
	trashPause   = time.Minute     // without such requests after one has failed
)

// familyOf returns the family of v, which is the creation time of its oldest ancestor. 0
// means that the objects of v skip the trash.
func (g *Guard) familyOf(ctx context.Context, r inode.Reader, v sheep.VDI) sheep.FamilyID {
	if g.cfg.Keep == nil || time.Now().UnixNano() < g.noTrashUntil.Load() {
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
		g.noTrashUntil.Store(time.Now().Add(trashPause).UnixNano())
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

// trashed returns a Ref whose removal moves the object into the trash of family.
func trashed(v sheep.VDI, id sheep.ObjectID, family sheep.FamilyID) sheep.Ref {
	ref := v.Ref(id)
	ref.Trash = family
	return ref
}

// keep copies the intact inode into the trash. If that fails, the objects skip the
// trash: no one could restore them.
//
// It stamps the inode first, and fails only if it cannot. The trash may have copies from an
// earlier attempt, and the stamp tells them apart.
func (d *Deletion) keep(ctx context.Context, header proto.InodeHeader) error {
	stamp := binary.LittleEndian.AppendUint64(nil, d.plan)
	if err := inode.Write(ctx, d.next, d.vdi, proto.DeletionOffset, stamp); err != nil || d.family == 0 {
		return err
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
		return nil
	}
	d.family = 0
	if !errors.Is(err, sheep.ErrNotSupported) { // by nodes that run without a trash
		d.guard.cfg.Log.Warn("a deleted VDI is not kept in the trash", "vdi", d.vdi.ID, "name", header.Name, "err", err)
	}
	return nil
}

// markEmptied records that a client has begun to delete v by emptying its map, so that nobody
// restores what is left. The caller has exclusive access to the inode.
func markEmptied(ctx context.Context, below sheep.Objects, v sheep.VDI) error {
	return inode.Write(ctx, below, v, proto.EmptiedOffset, []byte(proto.EmptiedMark))
}
