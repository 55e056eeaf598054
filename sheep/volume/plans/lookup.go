package plans

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/base/placement"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// A query names a VDI: the head of Name, or the snapshot of it that has Tag or
// SnapID, whichever matches.
type query struct {
	Name   string
	Tag    string
	SnapID uint32
}

func (q query) wantsSnapshot() bool { return q.Tag != "" || q.SnapID != 0 }

// Lookup returns the head of the name or, with tag or snapID, the newest snapshot that
// matches either. It sees all operations that had ended before the call. It fails with
// sheep.ErrNoVDI, or with sheep.ErrNoTag if only the snapshot is missing.
func (o *Operations) Lookup(ctx context.Context, name, tag string, snapID uint32) (sheep.VDI, error) {
	if err := o.dir.Sync(ctx); err != nil {
		return sheep.VDI{}, err
	}
	s := search{o: o, query: query{name, tag, snapID}}
	v, err := s.run(ctx)
	if len(s.stale) == 0 {
		return v, err
	}
	// An inode contradicts the table, perhaps because a plan is about to end. A lookup
	// that is itself a plan runs after that one.
	var result []byte
	err = o.progress.retryWhileHalted(ctx, func(ctx context.Context) (err error) { // a guest waits
		result, err = o.planner.Plan(ctx, sheep.Scope{Name: name}, planLookup, deletePlan{query: s.query}.encode())
		return err
	})
	if err != nil {
		return sheep.VDI{}, err
	}
	if v, err = o.resultVDI(result); err == nil && v.Snapshot && !s.wantsSnapshot() { // a later plan has frozen the head
		return o.Lookup(ctx, name, tag, snapID)
	}
	return v, err
}

// Settle returns when the plans have ended that the log has for the name, also those of dead nodes.
func (o *Operations) Settle(ctx context.Context, name string) error {
	_, err := o.planner.Plan(ctx, sheep.Scope{Name: name}, planLookup, deletePlan{query: query{Name: name}}.encode())
	if errors.Is(err, sheep.ErrNoVDI) {
		return nil
	}
	return err
}

// find is Lookup within a plan. A VDI that the plan with this time has frozen still
// counts as the head.
func (o *Operations) find(ctx context.Context, q query, time uint64) (sheep.VDI, error) {
	s := search{o: o, query: q, time: time}
	return s.run(ctx)
}

// A search is the state of one lookup.
type search struct {
	o *Operations
	query
	time    uint64
	missing bool        // a VDI without an inode matches
	stale   []sheep.VDI // snapshots by their inodes, heads by the table
}

// run checks the VDIs of the name, newest first. The table has no tags, so a search by
// tag reads one inode for each snapshot.
func (s *search) run(ctx context.Context) (sheep.VDI, error) {
	head := false
	family := s.o.named(s.Name)
	for _, v := range family {
		snapshot, err := s.isSnapshot(ctx, v)
		if !snapshot && err == nil && v.SnapID < lastSnapID(family) {
			// It has a successor: the cluster went down in the very moment
			// between the last two steps of a snapshot.
			snapshot = true
		}
		switch {
		case s.missing && errors.Is(err, sheep.ErrNoObject):
			return v, nil
		case err != nil:
			return sheep.VDI{}, err
		case !snapshot:
			if head = true; !s.wantsSnapshot() {
				return v, nil
			}
			continue
		case !s.wantsSnapshot():
			continue
		case s.SnapID != 0 && v.SnapID == s.SnapID:
			return v, nil
		case s.Tag == "":
			continue
		}
		tag, err := s.o.readField(ctx, v, inode.TagField, proto.LabelSize)
		switch {
		case s.missing && errors.Is(err, sheep.ErrNoObject):
			return v, nil
		case err != nil:
			return sheep.VDI{}, err
		case proto.Text(tag) == s.Tag:
			return v, nil
		}
	}
	if head {
		return sheep.VDI{}, fmt.Errorf("VDI %q tag %q id %d: %w", s.Name, s.Tag, s.SnapID, sheep.ErrNoTag)
	}
	return sheep.VDI{}, fmt.Errorf("VDI %q: %w", s.Name, sheep.ErrNoVDI)
}

// isSnapshot reports whether v is a snapshot. It checks a head against its inode,
// because the restore of a cluster writes inodes without the table.
func (s *search) isSnapshot(ctx context.Context, v sheep.VDI) (bool, error) {
	if v.Snapshot {
		return true, nil
	}
	b, err := s.o.readField(ctx, v, inode.SnapTimeField, 8)
	if err != nil {
		return false, err
	}
	when := binary.LittleEndian.Uint64(b)
	if when == 0 || when == s.time {
		return false, nil
	}
	s.stale = append(s.stale, v)
	return true, nil
}

// named returns the VDIs of the name that are not deleted, the newest first:
// numbers are given upwards from the hash of the name, with a wrap at the end.
func (o *Operations) named(name string) []sheep.VDI {
	list := slices.DeleteFunc(slices.Clone(o.dir.VDIsNamed(name)), func(v sheep.VDI) bool { return v.Deleted })
	start := firstNumber(name)
	age := func(v sheep.VDI) uint32 { return uint32(v.ID-start) & (sheep.MaxVDIs - 1) }
	slices.SortFunc(list, func(a, b sheep.VDI) int { return int(age(b)) - int(age(a)) })
	return list
}

func (o *Operations) readField(ctx context.Context, v sheep.VDI, off uint32, n int) ([]byte, error) {
	b := make([]byte, n)
	if err := o.next.Read(ctx, v.Ref(sheep.InodeObject(v.ID)), b, off); err != nil {
		return nil, fmt.Errorf("read inode of VDI %v: %w", v.ID, err)
	}
	return b, nil
}

// nextSnapID returns the snapshot id of a new head of the name.
func (o *Operations) nextSnapID(name string) uint32 {
	return lastSnapID(o.named(name)) + 1
}

func lastSnapID(list []sheep.VDI) uint32 {
	last := uint32(0)
	for _, v := range list {
		last = max(last, v.SnapID)
	}
	return last
}

// firstNumber returns the number that the first VDI of the name gets if it is free.
func firstNumber(name string) sheep.VDIID { return max(placement.HashName(name), 1) }

// freeNumber returns an unused number for a new VDI of the name. It skips those in taken.
// The plan's freeze reserves the number. A resumed plan keeps the numbers that it has frozen,
// although other plans may have freed lower ones.
func (o *Operations) freeNumber(name string, taken ...sheep.VDIID) (sheep.VDIID, error) {
	used := o.dir.UsedBitmap()
	for _, v := range slices.Concat(taken, o.progress.task.Reserved) {
		used[v/8] |= 1 << (v % 8)
	}
	start := o.searchStart(name)
	own := slices.DeleteFunc(slices.Clone(o.progress.task.Frozen), func(v sheep.VDIID) bool { return used[v/8]&(1<<(v%8)) != 0 })
	if len(own) > 0 {
		return slices.MinFunc(own, func(a, b sheep.VDIID) int { return cmp.Compare(a-start, b-start) }), nil // unsigned, so it wraps
	}
	v := firstClear(used, start, sheep.MaxVDIs)
	if v == 0 {
		v = firstClear(used, 1, start)
	}
	if v == 0 {
		return 0, sheep.ErrFullVDI
	}
	return v, nil
}

// searchStart returns the number at which the search for a free one begins.
func (o *Operations) searchStart(name string) sheep.VDIID {
	if o.dir.Defaults().Recycle {
		return 1
	}
	return firstNumber(name)
}

// firstClear returns the first number in [from, to) whose bit is clear, or 0.
func firstClear(used []byte, from, to sheep.VDIID) sheep.VDIID {
	for v := from; v < to; v++ {
		if v%64 == 0 && v+64 <= to && binary.LittleEndian.Uint64(used[v/8:]) == ^uint64(0) {
			v += 63
			continue
		}
		if used[v/8]&(1<<(v%8)) == 0 {
			return v
		}
	}
	return 0
}

func ignoreMissing(err error) error {
	if errors.Is(err, sheep.ErrNoObject) {
		return nil
	}
	return err
}
