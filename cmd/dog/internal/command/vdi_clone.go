package command

import (
	"context"
	"iter"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/proto"
	"sheepdog/sheep/remote"
)

// vdiClone creates a VDI from a snapshot. With -n or -P it then copies objects. If
// that fails, the incomplete clone stays, and the message says so.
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
	indexes, n, source, err := s.cloneObjects(ctx, h)
	if err != nil {
		return err
	}
	body := remote.BodyLike(h, h.VDI)
	if s.opts.noShare {
		body.Base = 0
	}
	id, err := s.NewVDI(ctx, target, body)
	if err != nil {
		return failed(err, "Failed to create VDI %s: %s", target, remote.Text(err))
	}
	if n > 0 {
		release, err := s.lock(ctx, target, remote.Version{}, false) // fill would overwrite a client's data
		if err != nil {
			return also(err, "The clone %s is incomplete: delete it", target)
		}
		defer release()
	}
	clone := *h
	clone.VDI = id
	if err := s.fill(ctx, &clone, indexes, n, source); err != nil {
		return also(err, "The clone %s is incomplete: delete it", target)
	}
	s.printID(id, "VDI ID of newly created clone: %x\n")
	return nil
}

// cloneObjects returns the indexes of the n objects that the clone of h must own, and a
// function that gives the source of each. A plain clone owns none.
func (s *session) cloneObjects(ctx context.Context, h *proto.InodeHeader) (indexes iter.Seq[uint32], n uint64, source func(uint32) sheep.ObjectID, err error) {
	if !s.opts.noShare && !s.opts.prealloc {
		return countUp(0), 0, nil, nil
	}
	entries, err := s.Allocated(ctx, h)
	if err != nil {
		return nil, 0, nil, failed(err, "Failed to read object %v %s", sheep.InodeObject(h.VDI), remote.Text(err))
	}
	source = func(i uint32) sheep.ObjectID {
		if owner := entries.Owner(i); owner != 0 {
			return sheep.DataObject(owner, i)
		}
		return 0
	}
	if s.opts.prealloc {
		slots, err := remote.Slots(h)
		return countUp(uint64(slots)), uint64(slots), source, err
	}
	used := make([]uint32, len(entries))
	for i, e := range entries {
		used[i] = e.Index
	}
	return slices.Values(used), uint64(len(used)), source, nil
}
