package archive

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/placement"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// Restore loads the snapshots into an empty cluster, with their ids and times. Each name
// then gets a working VDI with the content of its newest snapshot. Hyper volumes get new ids
// and times, because a daemon takes their objects only after their inode.
//
// Restore chooses the VDI numbers itself, so no other client may create VDIs meanwhile.
// After an error the cluster needs a new format.
func (s *Selection) Restore(ctx context.Context, c *remote.Cluster) error {
	switch used, err := c.Used(ctx); {
	case err != nil:
		return err
	case !inode.IsZero(used):
		return errors.New("the cluster is not empty")
	}
	plain, hyper := s.splitHyper()
	steps := plain.plan()
	number(steps)
	slots := countReferences(steps)
	for _, st := range steps {
		if err := s.restore(ctx, c, st, slots[st]); err != nil {
			return fmt.Errorf("load snapshot %d of %q: %w", st.SnapID, st.Name, err)
		}
	}
	for _, st := range steps { // last, because a working VDI takes the next free number
		if !st.last {
			continue
		}
		if _, err := c.NewVDI(ctx, st.Name, st.body(st.id)); err != nil {
			return fmt.Errorf("create VDI %q: %w", st.Name, err)
		}
	}
	return hyper.Import(ctx, c, "")
}

// splitHyper separates the names that have a snapshot of a hyper volume from the others.
func (s *Selection) splitHyper() (plain, hyper Selection) {
	names := make(map[string]bool)
	for _, im := range s.images {
		names[im.Name] = names[im.Name] || im.Hyper()
	}
	plain, hyper = *s, *s
	plain.images = slices.DeleteFunc(slices.Clone(s.images), func(im *image) bool { return names[im.Name] })
	hyper.images = slices.DeleteFunc(slices.Clone(s.images), func(im *image) bool { return !names[im.Name] })
	return plain, hyper
}

// number gives each step the first free number from the hash of its name. The saved
// numbers may have gaps, at which QEMU and C's daemons would stop their search.
func number(steps []*step) {
	taken := map[sheep.VDIID]bool{0: true}
	for _, st := range steps {
		st.id = placement.HashName(st.Name)
		for taken[st.id] {
			st.id = (st.id + 1) % sheep.MaxVDIs
		}
		taken[st.id] = true
	}
}

// A slot is an entry of a map with its reference, as package vdi defines them.
type slot struct {
	owner             sheep.VDIID
	generation, count uint32
}

// countReferences returns the slots of each step. They count only references among the
// steps, so no object needs a ledger yet.
func countReferences(steps []*step) map[*step][]slot {
	all := make(map[*step][]slot)
	for _, st := range steps {
		if len(st.entries) == 0 {
			continue
		}
		slots, base := make([]slot, st.entries[len(st.entries)-1].Index+1), all[st.base]
		for _, e := range st.entries {
			switch i := e.Index; {
			case st.inherits(i):
				slots[i] = slot{owner: base[i].owner, generation: base[i].generation + 1}
				base[i].count++
			default:
				slots[i].owner = st.id
			}
		}
		all[st] = slots
	}
	return all
}

// restore writes the inode last, so a snapshot that has a name is complete.
func (s *Selection) restore(ctx context.Context, c *remote.Cluster, st *step, slots []slot) error {
	h := st.InodeHeader
	h.VDI, h.Parent = st.id, st.base.id
	if err := c.AddVDI(ctx, &h); err != nil {
		return err
	}
	if err := s.upload(ctx, c, st); err != nil {
		return err
	}
	le := binary.LittleEndian
	b := append(h.Append(nil), make([]byte, proto.GRefOffset-proto.MapOffset)...)
	for i, sl := range slots {
		le.PutUint32(b[inode.SlotOffset(uint32(i)):], uint32(sl.owner))
		b = le.AppendUint32(le.AppendUint32(b, sl.generation), sl.count)
	}
	return c.Create(ctx, sheep.InodeObject(st.id), 0, b, 0, 0)
}
