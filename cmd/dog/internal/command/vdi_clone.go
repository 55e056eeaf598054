package command

import (
	"context"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
)

// vdiClone creates a VDI from a snapshot. With -n or -P it then copies objects. If
// that fails, the incomplete clone stays for the next run, and the message says so.
func vdiClone(ctx context.Context, s *session) error {
	switch {
	case len(s.args) < 2:
		return badUsage("Destination VDI name must be specified")
	case !s.opts.hasSnapshot || s.opts.snapshot.Working():
		return badUsage("Only snapshot VDIs can be cloned").and("Please specify the '-s' option")
	}
	target := s.args[1]
	if err := checkName(target); err != nil {
		return err
	}
	h, err := s.open(ctx, s.name(), s.opts.snapshot)
	if err != nil {
		return err
	}
	f, err := s.cloneObjects(ctx, h)
	if err != nil {
		return err
	}
	body := remote.BodyLike(h, h.VDI)
	if s.opts.noShare {
		body.Base = 0
	}
	id, err := s.createFilled(ctx, target, body, f)
	if err != nil {
		return err
	}
	s.printID(id, "VDI ID of newly created clone: %x\n")
	return nil
}

// cloneObjects returns the objects that the clone of h must own. A plain clone owns none.
func (s *session) cloneObjects(ctx context.Context, h *proto.InodeHeader) (filling, error) {
	if !s.opts.noShare && !s.opts.prealloc {
		return filling{}, nil
	}
	entries, err := s.allocated(ctx, h)
	if err != nil {
		return filling{}, err
	}
	source := func(i uint32) sheep.ObjectID {
		if owner := entries.Owner(i); owner != 0 {
			return sheep.DataObject(owner, i)
		}
		return 0
	}
	if s.opts.prealloc {
		slots, err := remote.Slots(h)
		return filling{h.VDI, countUp(uint64(slots)), uint64(slots), source}, err
	}
	used := make([]uint32, len(entries))
	for i, e := range entries {
		used[i] = e.Index
	}
	return filling{h.VDI, slices.Values(used), uint64(len(used)), source}, nil
}
