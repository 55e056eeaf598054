package archive

import (
	"context"
	"errors"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
)

// Import loads the snapshots into a cluster that is in use, with prefix before each name.
// It creates, writes and snapshots VDIs as any client does. So the snapshots keep their
// order and tags, but get new ids and times. No client may open them before it returns.
//
// If a name is in use, Import changes nothing, and the error matches sheep.ErrVDIExists.
// A later error names the VDI that is incomplete.
func (s *Selection) Import(ctx context.Context, c *remote.Cluster, prefix string) error {
	if err := s.checkNames(ctx, c, prefix); err != nil {
		return err
	}
	first := true
	for _, st := range s.plan() {
		name, body := prefix+st.Name, st.body(st.base.id)
		if !first {
			body.SnapID = 1 // turns the previous step into a snapshot
		}
		var err error
		if st.id, err = c.NewVDI(ctx, name, body); err == nil {
			err = s.replay(ctx, c, st)
		} else if first {
			return fmt.Errorf("create VDI %q: %w", name, err)
		}
		if err != nil {
			return fmt.Errorf("VDI %q is incomplete: %w", name, err)
		}
		first = st.last
	}
	return nil
}

// checkNames fails if a new name is too long, or belongs to a VDI or a snapshot.
func (s *Selection) checkNames(ctx context.Context, c *remote.Cluster, prefix string) error {
	names := make(map[string]bool)
	for _, im := range s.images {
		if len(prefix+im.Name) >= proto.LabelSize {
			return fmt.Errorf("the name %q is too long", prefix+im.Name)
		}
		names[prefix+im.Name] = true
	}
	vdis, err := c.VDIs(ctx, remote.Query{})
	if err != nil {
		return err
	}
	for v := range vdis {
		switch {
		case errors.Is(v.Err, sheep.ErrNoObject): // without an inode it has no name
		case v.Err != nil:
			return fmt.Errorf("read the inode of VDI %v: %w", v.VDI, v.Err)
		case names[v.Header.Name]:
			return fmt.Errorf("%q: %w", v.Header.Name, sheep.ErrVDIExists)
		}
	}
	return nil
}

// replay gives the working VDI st.id, a clone of the base, the content of the step.
func (s *Selection) replay(ctx context.Context, c *remote.Cluster, st *step) error {
	if err := s.upload(ctx, c, st); err != nil {
		return err
	}
	h, err := c.Header(ctx, st.id)
	if err != nil {
		return err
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
	if err := c.Write(ctx, sheep.InodeObject(st.id), h.Append(nil), 0, 0); err != nil || !st.last {
		return err
	}
	body := st.body(st.id)
	body.SnapID = 1
	_, err = c.NewVDI(ctx, h.Name, body)
	return err
}
