// Package copies tracks which copies of one node are up to date.
//
// A copy is up to date if the node knew it to be so in some epoch, and has been a
// holder of the object in every epoch since: then the copy has taken every write. The
// node learns this for one copy by verifying it, and for all by completing recovery.
// So a healthy node needs no entry for any object. The Table keeps one Record for each
// exception.
//
//	UpToDate   ── restart, gap as a holder, MarkIntents, MarkUnverified ─► Unverified
//	any        ── MarkBad ─► Bad ── MarkReadable ─► Unverified
//	Unverified, Bad ── StartResync ─► Missing ── AbortResync, NewEpoch ─► as before
//	any        ── MarkVerified ─► UpToDate
//
// The Table is pure: it has no clock, no disk and no lock. A Tracker adds the lock, so that
// the replica and recovery can share it. Recovery compares and fetches the copies.
package copies

import (
	"cmp"
	"fmt"
	"time"

	"sheepdog/sheep"
)

// A State says whether a node may serve its copy of an object. The absence of a copy has
// a state too: it is up to date if the object does not exist.
type State uint8

// The states. The first that applies counts.
const (
	UpToDate   State = iota + 1 // the copy has every answered write
	Missing                     // the node fetches the object, and takes writes as dirty ranges meanwhile
	Bad                         // the node could not read or write the copy
	Unverified                  // the node must compare the copy with the others before it serves it
)

// A Record is what a node knows against one of its copies. These facts are independent:
// a bad copy may miss writes while it is fetched. Verification clears all of them.
type Record struct {
	Revoked   bool // the copy is not up to date, whatever is known of the node as a whole
	Bad       bool // a read or a write has failed
	Stale     bool // the copy has missed a write since the process started
	MayDiffer bool // a write may have reached some copies only
	OwnIntent bool // MayDiffer because of a write that this node has seen
	Answered  bool // the copy may have answered a write of this epoch that others lack yet
	Patched   bool // the copy may have a part of a patch
	Aligned   bool // the copy is equal to the authoritative one of this epoch, and others may not be

	asOf   sheep.Epoch // if Revoked, the last epoch in which it was; 0 if unknown
	found  bool        // if Revoked, this process had verified the copy before
	reread time.Time   // when the node last tried to read the bad copy
	resync *resync     // of this epoch, or nil
}

// A Table holds the states of all copies of a node. It is not safe for concurrent use.
//
// Invariants: no object is both verified and revoked, and no Record is zero.
type Table struct {
	holds func(sheep.ObjectID, sheep.Epoch) bool

	epoch    sheep.Epoch // 0 before the first
	complete sheep.Epoch // this process has completed recovery for it; 0 if for none
	recorded sheep.Epoch // the store is complete for it, perhaps since before a restart
	departed sheep.Epoch // a member left after it, and MarkIntents is due; else 0

	verified map[sheep.ObjectID]sheep.Epoch // one by one, since complete
	records  map[sheep.ObjectID]Record
	revoked  int // how many of the records are
}

// NewTable returns the table of a node that has just started: all copies are unverified.
// The function holds reports whether placement gave the node an object in an epoch. The
// store was last complete for the epoch recorded, and its write-intent log names intents.
func NewTable(holds func(sheep.ObjectID, sheep.Epoch) bool, recorded sheep.Epoch, intents []sheep.ObjectID) *Table {
	t := &Table{
		holds: holds, recorded: recorded,
		verified: make(map[sheep.ObjectID]sheep.Epoch), records: make(map[sheep.ObjectID]Record),
	}
	for _, id := range intents {
		t.records[id] = Record{MayDiffer: true, OwnIntent: true}
	}
	return t
}

// State returns the state of the copy of id.
func (t *Table) State(id sheep.ObjectID) State {
	switch r := t.records[id]; {
	case t.knows(t.epoch) && !r.Revoked && t.heldUntil(id) == t.epoch:
		return UpToDate
	case r.resync.open():
		return Missing
	case r.Bad:
		return Bad
	}
	return Unverified
}

// knows reports whether e is the current epoch, and no departure keeps all copies unverified.
func (t *Table) knows(e sheep.Epoch) bool { return e != 0 && e == t.epoch && t.departed == 0 }

// since returns the epoch in which this process found the copy of id up to date, or 0.
func (t *Table) since(id sheep.ObjectID) sheep.Epoch { return cmp.Or(t.verified[id], t.complete) }

// heldUntil returns the last epoch up to which the node has held id without a gap since
// it found the copy up to date, or 0.
func (t *Table) heldUntil(id sheep.ObjectID) (last sheep.Epoch) {
	for e := t.since(id); e != 0 && e <= t.epoch && t.holds(id, e); e++ {
		last = e
	}
	return last
}

// AsOf returns the last epoch in which the copy of id is known to have been up to date, or 0.
func (t *Table) AsOf(id sheep.ObjectID) sheep.Epoch {
	switch r := t.records[id]; {
	case r.Revoked:
		return r.asOf
	case t.since(id) != 0:
		return min(t.heldUntil(id), cmp.Or(t.departed, t.epoch))
	case t.recorded != 0 && t.holds(id, t.recorded):
		return t.recorded
	}
	return 0
}

// Found reports whether this process has ever found the copy of id up to date. If not, it has served
// nothing from that copy.
func (t *Table) Found(id sheep.ObjectID) bool { return t.since(id) != 0 || t.records[id].found }

// Record returns what is known against the copy of id. It is zero for most copies.
func (t *Table) Record(id sheep.ObjectID) Record { return t.records[id] }

// Complete returns the last epoch for which this process has completed recovery, or 0.
func (t *Table) Complete() sheep.Epoch { return t.complete }

// Recorded returns the last epoch for which the store was complete, or 0.
func (t *Table) Recorded() sheep.Epoch { return t.recorded }

// Departed returns the epoch of the first departure since the last MarkIntents, or 0.
func (t *Table) Departed() sheep.Epoch { return t.departed }

// AllUpToDate reports whether every copy that the node should hold is up to date.
func (t *Table) AllUpToDate() bool { return t.knows(t.complete) && t.revoked == 0 }

// Revoked lists the objects whose copies were marked unverified or bad one by one.
func (t *Table) Revoked() []sheep.ObjectID {
	return t.list(func(_ sheep.ObjectID, r Record) bool { return r.Revoked })
}

// OwnIntents lists the objects of vdi whose copies may differ because of a write that this
// node has seen. The write-intent log may have evicted them since.
func (t *Table) OwnIntents(vdi sheep.VDIID) []sheep.ObjectID {
	return t.list(func(id sheep.ObjectID, r Record) bool { return r.OwnIntent && id.VDI() == vdi })
}

func (t *Table) list(match func(sheep.ObjectID, Record) bool) (ids []sheep.ObjectID) {
	for id, r := range t.records {
		if match(id, r) {
			ids = append(ids, id)
		}
	}
	return ids
}

// CheckPass returns nil if nothing has spoiled a pass that verified all copies in epoch e
// except the deferred ones. Otherwise the error is sheep.ErrAgain.
func (t *Table) CheckPass(e sheep.Epoch, deferred map[sheep.ObjectID]bool) error {
	if !t.knows(e) {
		return sheep.ErrAgain
	}
	for id, r := range t.records {
		if (r.Revoked || r.resync != nil) && !deferred[id] && t.holds(id, e) {
			return fmt.Errorf("the copy of object %v is not up to date: %w", id, sheep.ErrAgain)
		}
	}
	return nil
}
