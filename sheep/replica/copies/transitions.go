package copies

import (
	"slices"
	"time"

	"sheepdog/sheep"
)

// update changes the record of id and keeps the invariants of the Table.
func (t *Table) update(id sheep.ObjectID, change func(*Record)) {
	r := t.records[id]
	if r.Revoked {
		t.revoked--
	}
	change(&r)
	r.found = r.Revoked && (r.found || t.verified[id] != 0)
	if r.Revoked {
		t.revoked++
		delete(t.verified, id)
	}
	if r == (Record{}) {
		delete(t.records, id)
	} else {
		t.records[id] = r
	}
}

// NewEpoch moves the table to epoch e, unless it is there. Every resync ends. No answer of
// the old epoch needs a recall: gateways repeat unfinished writes in the new one.
//
// If a member has left, one of its writes may have reached some copies only. No copy is up
// to date then until MarkIntents says which objects that may concern.
func (t *Table) NewEpoch(e sheep.Epoch, memberLeft bool) {
	if e == t.epoch {
		return
	}
	if memberLeft && t.departed == 0 {
		t.departed = t.epoch
	}
	t.epoch = e
	for id := range t.records {
		t.update(id, func(r *Record) { r.resync, r.Answered, r.Aligned = nil, false, false })
	}
}

// MarkIntents takes the write-intent logs of this node and of the other members, as read
// in epoch e after a departure. The copies that they name stay unverified, and the others
// regain their state. It reports whether it was waiting for these logs.
func (t *Table) MarkIntents(e sheep.Epoch, own, others []sheep.ObjectID) bool {
	if e != t.epoch || t.departed == 0 {
		return false
	}
	for i, id := range slices.Concat(own, others) {
		asOf := min(t.AsOf(id), t.departed)
		t.update(id, func(r *Record) {
			if asOf > 0 {
				r.Revoked, r.asOf = true, asOf
			}
			if asOf > 0 || t.holds(id, e) {
				r.MayDiffer, r.OwnIntent = true, r.OwnIntent || i < len(own)
			}
		})
	}
	t.departed = 0
	return true
}

// MarkUnverified records that the copy of id may lack a write of this epoch. From now on
// it counts as one of the epoch before at best.
func (t *Table) MarkUnverified(id sheep.ObjectID) {
	if t.epoch == 0 {
		return
	}
	asOf := min(t.AsOf(id), t.epoch-1)
	t.update(id, func(r *Record) {
		r.Revoked, r.asOf, r.Aligned = true, asOf, false
		r.MayDiffer, r.OwnIntent, r.Answered = true, true, true
	})
}

// MarkBad records that the copy of id is gone, or that a read or a write of it has failed.
func (t *Table) MarkBad(id sheep.ObjectID) {
	t.MarkUnverified(id)
	t.update(id, func(r *Record) { r.Bad = true })
}

// rereadInterval is the least time between two attempts to read a bad copy.
const rereadInterval = 10 * time.Second

// TryReread reports whether the copy of id is bad and due for another attempt to read it.
// If so, it records the attempt.
func (t *Table) TryReread(id sheep.ObjectID, now time.Time) (due bool) {
	t.update(id, func(r *Record) {
		if due = r.Bad && now.Sub(r.reread) >= rereadInterval; due {
			r.reread = now
		}
	})
	return due
}

// MarkReadable records that a bad copy could be read after all. It stays unverified.
func (t *Table) MarkReadable(id sheep.ObjectID) {
	t.update(id, func(r *Record) { r.Bad, r.reread = false, time.Time{} })
}

// SetAnswered sets Record.Answered after a write, or clears it after a recall.
func (t *Table) SetAnswered(id sheep.ObjectID, answered bool) {
	t.update(id, func(r *Record) { r.Answered = answered })
}

// MarkPatched records that recovery is about to change a part of the unverified copy of id.
func (t *Table) MarkPatched(id sheep.ObjectID) {
	t.update(id, func(r *Record) { r.Patched, r.MayDiffer = true, true })
}

// MarkAligned sets Record.Aligned, unless epoch e is over. The copy stays unverified.
func (t *Table) MarkAligned(id sheep.ObjectID, e sheep.Epoch) {
	if t.knows(e) {
		t.update(id, func(r *Record) { r.Aligned, r.Bad = true, false })
	}
}

// MarkVerified records that the copy of id was equal to the authoritative one in epoch e. It returns
// false and records nothing if e is over or MarkIntents is due.
func (t *Table) MarkVerified(id sheep.ObjectID, e sheep.Epoch) bool {
	if !t.knows(e) {
		return false
	}
	t.update(id, func(r *Record) { *r = Record{} })
	t.verified[id] = e
	return true
}

// MarkComplete records that a pass has verified every copy that the node should hold in
// epoch e. After an error, which is that of CheckPass, nothing has changed.
func (t *Table) MarkComplete(e sheep.Epoch) error {
	if err := t.CheckPass(e, nil); err != nil {
		return err
	}
	t.complete, t.recorded = e, e
	clear(t.verified)
	for id := range t.records {
		t.update(id, func(r *Record) {
			r.Revoked, r.asOf = false, 0
			if t.holds(id, e) {
				r.MayDiffer, r.OwnIntent = false, false
			}
		})
	}
	return nil
}

// MarkPurged records that the node has removed its surplus copy of id.
func (t *Table) MarkPurged(id sheep.ObjectID) {
	t.update(id, func(r *Record) { r.Stale, r.MayDiffer, r.OwnIntent, r.Patched = false, false, false, false })
}
