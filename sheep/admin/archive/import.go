package archive

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/order"
	"sheepdog/sheep/rpc/proto"
)

// Import loads the snapshots into a cluster that is in use, with prefix before each name.
// It creates, writes and snapshots VDIs as any client does. So the snapshots keep their
// order and tags, but get new ids and times. No client may open them before it returns.
//
// Import marks its VDIs, so a second call continues an interrupted one. If a name is otherwise in
// use, or nothing is left to do, Import changes nothing, and the error matches sheep.ErrVDIExists.
func (s *Selection) Import(ctx context.Context, c *remote.Cluster, prefix string) error {
	families, err := s.families(ctx, c, prefix)
	if err != nil {
		return err
	}
	var open []*family
	for _, f := range families {
		if err := f.resume(ctx, c); err != nil {
			return err
		}
		if len(f.found) <= len(f.steps) {
			open = append(open, f)
		}
	}
	if len(open) == 0 && len(families) > 0 {
		return families[0].inUse()
	}
	for _, f := range open {
		if err := s.importFamily(ctx, c, f); err != nil {
			return fmt.Errorf("VDI %q is incomplete, and the same load continues it: %w", f.name, err)
		}
	}
	return nil
}

// A family is the steps of one name. Step i becomes the VDI with the snapshot id i+1, and a working
// VDI follows the last.
type family struct {
	name  string // with the prefix
	steps []*step
	found []*proto.InodeHeader // the VDIs that have the name already, by snapshot id
}

func (f *family) inUse() error { return fmt.Errorf("%q: %w", f.name, sheep.ErrVDIExists) }

// families groups the steps by name, and looks for VDIs with these names.
func (s *Selection) families(ctx context.Context, c *remote.Cluster, prefix string) (all []*family, _ error) {
	byName := make(map[string]*family)
	for _, st := range s.plan() {
		name := prefix + st.Name
		if len(name) >= proto.LabelSize {
			return nil, fmt.Errorf("the name %q is too long", name)
		}
		if byName[name] == nil {
			byName[name] = &family{name: name}
			all = append(all, byName[name])
		}
		byName[name].steps = append(byName[name].steps, st)
	}
	vdis, err := c.VDIs(ctx, remote.Query{})
	if err != nil {
		return nil, err
	}
	for v := range vdis {
		switch {
		case errors.Is(v.Err, sheep.ErrNoObject): // without an inode it has no name
		case v.Err != nil:
			return nil, fmt.Errorf("read the inode of VDI %v: %w", v.VDI, v.Err)
		case byName[v.Header.Name] != nil:
			byName[v.Header.Name].found = append(byName[v.Header.Name].found, v.Header)
		}
	}
	return all, nil
}

// The marks of a step. Only the first VDI of a name needs that of the beginning.
func (st *step) begun() uint64 { return ^st.done() }
func (st *step) done() uint64 {
	sum := fnv.New64a()
	binary.Write(sum, binary.LittleEndian, []uint64{uint64(st.Disk()), uint64(st.VDI), st.CreateTime, st.SnapTime}) // a hash takes all
	return sum.Sum64()
}

// resume gives the steps the numbers of the VDIs that an earlier call has made of them. It fails if
// the name has any other VDI, or if a client has written to the incomplete one.
func (f *family) resume(ctx context.Context, c *remote.Cluster) error {
	slices.SortFunc(f.found, func(a, b *proto.InodeHeader) int { return cmp.Compare(a.SnapID, b.SnapID) })
	for i, h := range f.found[:min(len(f.found), len(f.steps))] {
		st, last := f.steps[i], i+1 == len(f.found)
		ours := h.Imported(st.done()) || last && (i > 0 || h.Imported(st.begun()))
		if !ours || h.SnapID != uint32(i+1) || h.Parent != st.base.id || h.Snapshot() == last {
			return f.inUse()
		}
		if st.id = h.VDI; !last {
			continue
		}
		entries, err := c.Allocated(ctx, h)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(entries, func(e proto.BTreeEntry) bool {
			return e.VDI == h.VDI && (st.inherits(e.Index) || st.entries.Owner(e.Index) == 0)
		}) {
			return f.inUse()
		}
	}
	return nil
}

// importFamily replays the steps from the one that has the working VDI on.
func (s *Selection) importFamily(ctx context.Context, c *remote.Cluster, f *family) (err error) {
	for i := max(len(f.found)-1, 0); i < len(f.steps) && err == nil; i++ {
		st := f.steps[i]
		switch body := st.body(st.base.id); {
		case st.id != 0:
		case i == 0:
			st.id, err = f.begin(ctx, c, body)
		default:
			body.SnapID = 1 // turns the previous step into a snapshot
			st.id, err = c.NewVDI(ctx, f.name, body)
		}
		if err == nil {
			err = s.replay(ctx, c, st, uint32(i+1))
		}
	}
	return err
}

// begin creates the first VDI of the name.
func (f *family) begin(ctx context.Context, c *remote.Cluster, body proto.VDIBody) (_ sheep.VDIID, err error) {
	var base *proto.InodeHeader
	if body.Base != 0 {
		if base, err = c.Header(ctx, body.Base); err != nil {
			return 0, err
		}
	}
	return c.NewMarkedVDI(ctx, order.Create{Name: f.name, Marks: proto.ImportMark(f.steps[0].begun())}, body, base)
}

// replay gives the working VDI st.id, a clone of the base, the content of the step.
func (s *Selection) replay(ctx context.Context, c *remote.Cluster, st *step, snapID uint32) error {
	if err := s.upload(ctx, c, st); err != nil {
		return err
	}
	h, err := c.Header(ctx, st.id)
	if err != nil {
		return err
	}
	if h.SnapID != snapID {
		return errors.New("another client has taken a snapshot")
	}
	updates := st.base.entries.Diff(st.entries)
	for i, e := range updates {
		if e.VDI != 0 {
			updates[i].VDI = st.id
		}
	}
	if err := c.UpdateMap(ctx, h, updates); err != nil {
		return err
	}
	h.Tag, h.VMClock, h.VMStateSize = st.Tag, st.VMClock, st.VMStateSize
	h.SetMarks(proto.ImportMark(st.done()))
	if err := c.Write(ctx, sheep.InodeObject(st.id), h.Append(nil), 0, 0); err != nil || !st.last {
		return err
	}
	body := st.body(st.id)
	body.SnapID = 1
	_, err = c.NewVDI(ctx, h.Name, body)
	return err
}
