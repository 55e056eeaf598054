package store

import (
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/store/journal"
)

// The table guards the intent log (package intent), because an object may leave the log only
// while its writes are durable.

// releaseIntent reports whether an object may leave the intent log. The caller holds mu.
func (t *table) releaseIntent(id sheep.ObjectID) bool {
	if o := t.objects[id]; o != nil && (o.writers.Load() > 0 || o.direct || o.touched.Load() > t.journal.Durable()) {
		return false
	}
	t.unsealed[id] = true
	return true
}

func (t *table) inIntentLog(id sheep.ObjectID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.intents.Has(id)
}

func (t *table) intentIDs() []sheep.ObjectID {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.intents.IDs()
}

// beginStamp is begin for a change that leaves the content alone.
func (t *table) beginStamp(o *object) {
	t.beginLogged(o)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.intents.Renew(o.id)
}

// addIntent enters an object into the intent log for a change whose record follows in any case.
func (t *table) addIntent(id sheep.ObjectID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.intents.Touch(id)
}

// intentRecords yields the intent log for the head of a segment. The oldest entry comes
// first, so a replay restores the order.
func (t *table) intentRecords(yield func(journal.Record) bool) {
	ids := t.intentIDs()
	slices.Reverse(ids)
	journal.IntentRecords(ids)(yield)
}

// Tick returns a time that is later than all writes that have begun, and no later than any other.
func (s *Store) Tick() Tick {
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	return s.table.intents.Tick()
}

// AgeIntents drops the entries of the intent log that had no write since the last call,
// but keeps the latest 4096. The caller must know that no node has yet to compare their
// copies.
func (s *Store) AgeIntents() {
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	s.table.intents.Age()
	s.table.period.Add(1)
}

// Intents returns the objects in the intent log, the latest first. They include every
// object whose copies may differ if this node or a gateway dies. Some may no longer exist.
func (s *Store) Intents() []sheep.ObjectID { return s.table.intentIDs() }

// InIntentLog reports whether the intent log names id.
func (s *Store) InIntentLog(id sheep.ObjectID) bool { return s.table.inIntentLog(id) }

// WrittenSince reports whether the intent log names id, and if so, whether the last write
// came at since or later. An entry that AgeIntents could have dropped counts as older.
func (s *Store) WrittenSince(id sheep.ObjectID, since Tick) (logged, written bool) {
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	return s.table.intents.Has(id), s.table.intents.WrittenSince(id, since)
}
