package copies

import (
	"cmp"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/base/delta"
)

// maxDirty bounds the dirty ranges of one object.
const maxDirty = 64

// A resync is the fetch of an object that the other holders go on writing.
type resync struct {
	dirty   []delta.Range // written by the others, and not yet read from them
	written bool          // there have been dirty ranges
	closed  bool          // the copy is about to be up to date, and writes wait for that
}

func (s *resync) open() bool { return s != nil && !s.closed }

// StartResync makes the copy of id Missing in epoch e. It returns false if e is over. It
// also does so if an old copy exists and the store is complete for e: after a crash that
// copy would pass for one that has the dirty ranges.
func (t *Table) StartResync(id sheep.ObjectID, e sheep.Epoch, exists bool) bool {
	if e != t.epoch || exists && t.recorded >= e {
		return false
	}
	t.update(id, func(r *Record) { r.resync = cmp.Or(r.resync, new(resync)) })
	return true
}

// MarkDirty records a write that the other holders have taken in epoch e. It returns false
// unless the copy is Missing in that epoch. The write must then wait for the copy.
func (t *Table) MarkDirty(id sheep.ObjectID, e sheep.Epoch, written delta.Range) bool {
	s := t.records[id].resync
	if e != t.epoch || !s.open() {
		return false
	}
	if s.dirty = append(s.dirty, written); len(s.dirty) > maxDirty {
		s.dirty = merged(s.dirty)
	}
	s.written = true
	t.update(id, func(r *Record) { r.Stale = true })
	return true
}

// WasDirty reports whether the running resync of id has had any dirty range.
func (t *Table) WasDirty(id sheep.ObjectID) bool {
	s := t.records[id].resync
	return s != nil && s.written
}

// ClearDirty forgets the dirty ranges of id. The caller is about to read the object from
// an up-to-date copy, or to compare it with one.
func (t *Table) ClearDirty(id sheep.ObjectID) {
	if s := t.records[id].resync; s != nil {
		s.dirty = nil
	}
}

// TakeDirty returns the dirty ranges of id in order, and forgets them. If there are none, or
// if last is set, MarkDirty takes no more. If epoch e is over, the ranges are lost and the
// error is a *sheep.StaleEpochError.
func (t *Table) TakeDirty(id sheep.ObjectID, e sheep.Epoch, last bool) ([]delta.Range, error) {
	if e != t.epoch {
		return nil, &sheep.StaleEpochError{Sent: e, Current: t.epoch}
	}
	s := t.records[id].resync
	if s == nil {
		return nil, nil
	}
	dirty := s.dirty
	s.dirty, s.closed = nil, last || len(dirty) == 0
	return merged(dirty), nil
}

// AbortResync ends a resync that has failed. The next one starts from the beginning.
func (t *Table) AbortResync(id sheep.ObjectID) {
	t.update(id, func(r *Record) { r.resync = nil })
}

// merged returns the same bytes in fewer ranges, in order; in one if they would
// still be too many.
func merged(all []delta.Range) []delta.Range {
	if len(all) == 0 {
		return nil
	}
	slices.SortFunc(all, func(a, b delta.Range) int { return cmp.Compare(a.Off, b.Off) })
	kept := all[:1]
	for _, x := range all[1:] {
		if last := &kept[len(kept)-1]; x.Off <= last.End {
			last.End = max(last.End, x.End)
		} else {
			kept = append(kept, x)
		}
	}
	if len(kept) > maxDirty/2 {
		return []delta.Range{{Off: kept[0].Off, End: kept[len(kept)-1].End}}
	}
	return kept
}
