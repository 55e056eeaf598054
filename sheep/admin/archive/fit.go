package archive

import (
	"context"
	"fmt"
	"sync/atomic"

	"sheepdog/sheep"
	"sheepdog/sheep/base/units"
)

// A Room describes an empty cluster.
type Room struct {
	Zones  map[sheep.ZoneID]uint64 // bytes of each zone that stores data
	Strict bool                    // a write needs a zone for every copy or strip
	Parity int                     // parity strips that a write must reach
	Hyper  bool                    // the daemons can load hyper volumes
}

// Fits returns an error if Restore would certainly fail in a cluster with this room. It
// counts no zeroes and no metadata, so a load into an almost full cluster may still fail.
// The caller has verified the selection.
func (s *Selection) Fits(ctx context.Context, room Room) error {
	var total, perZone uint64 // a zone takes at most one copy or strip of an object
	for _, st := range s.plan() {
		p, err := st.Policy()
		if err == nil {
			err = room.admits(st, p)
		}
		if err != nil {
			return fmt.Errorf("snapshot %d of %q: %w", st.SnapID, st.Name, err)
		}
		n, err := s.ownBytes(ctx, st)
		if err != nil {
			return err
		}
		n /= uint64(p.Needed())
		total, perZone = total+n*uint64(min(p.Width(), len(room.Zones))), perZone+n
	}
	var usable uint64
	for _, n := range room.Zones {
		usable += min(n, perZone)
	}
	if usable < total {
		return fmt.Errorf("%w: the data needs at least %s with its redundancy, and the zones can take %s of it",
			sheep.ErrNoSpace, units.Human(total), units.Human(usable))
	}
	return nil
}

// admits fails if the cluster would refuse the writes of a step whose policy is p.
func (r Room) admits(st *step, p sheep.Policy) error {
	need := p.Needed()
	switch {
	case r.Strict:
		need = p.Width()
	case p.Erasure():
		need += r.Parity
	}
	switch {
	case len(r.Zones) < need:
		return fmt.Errorf("its redundancy %v needs %d zones, and the cluster has %d", p, need, len(r.Zones))
	case st.Hyper() && !r.Hyper:
		return fmt.Errorf("%w: C Sheepdog cannot load a hyper volume", sheep.ErrNotSupported)
	}
	return nil
}

// ownBytes returns the size of the slices that the step uploads, without those of zeroes.
func (s *Selection) ownBytes(ctx context.Context, st *step) (uint64, error) {
	f := s.archive.log.format
	zeroes := f.sum(make([]byte, f.sliceSize()))
	var slices atomic.Uint64
	err := each(ctx, st.objects(), func(id sheep.ObjectID) error {
		if id.Kind() == sheep.KindData && st.inherits(id.Index()) {
			return nil
		}
		list, err := s.archive.slicesOf(ctx, s.trunk[id])
		for _, g := range list {
			if g != zeroes {
				slices.Add(1)
			}
		}
		return err
	})
	return slices.Load() * uint64(f.sliceSize()), err
}
