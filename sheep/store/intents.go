package store

import (
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/versions"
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
	s.table.versions.Healed(s.table.intents.Has)
}

// AgeVersions forgets the versions of the objects that have left the intent log, and had no change
// since the last call. The lineage of the cluster must cover all changes before that call.
func (s *Store) AgeVersions() {
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	s.table.versions.Age(s.table.intents.Has)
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

// Number gives a copy the version that follows from the change of ref, which has returned c. The
// change is w, or a removal if w is nil. The caller waits for the result instead of c.
//
// The version shares the commit of a logged change. After a direct write it needs a commit of its
// own, because it must not be durable before the file is.
func (s *Store) Number(ref sheep.Ref, w *sheep.Write, c Commit) (Commit, error) {
	if ref.Number == (sheep.WriteNumber{}) {
		return c, nil
	}
	durable := w == nil || w.Durable || w.Create || ref.ID.Metadata() || s.objects.through.Load()
	e, mustLog := s.table.versions.Take(ref, w == nil, durable)
	if !mustLog {
		return c, nil
	}
	c.syncer, c.id = s.syncer, ref.ID
	if c.direct = c.direct || s.table.hasDirect(ref.ID); c.direct {
		c.version = []versions.Entry{e}
		return c, nil
	}
	var err error
	c.seq, err = s.syncer.logVersions(e)
	return c, err
}

// hasDirect reports whether id has direct writes that are not durable.
func (t *table) hasDirect(id sheep.ObjectID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	o := t.objects[id]
	return o != nil && o.direct
}

// logVersions appends the entries, whose direct writes must be durable, and returns the last record.
func (sy *syncer) logVersions(entries ...versions.Entry) (seq uint64, err error) {
	const perRecord = journal.MaxData / versions.EntrySize
	var room [versions.EntrySize]byte
	for ; len(entries) > 0 && err == nil; entries = entries[min(perRecord, len(entries)):] {
		some := entries[:min(perRecord, len(entries))]
		err = sy.table.versions.Log(some, func() (err error) {
			seq, err = sy.journal.Append(&journal.Record{Kind: journal.Versions, Data: versions.Append(room[:0], some)})
			return err
		})
	}
	return seq, err
}

// Version returns the durable version of the copy of id, or of its removal. It is the zero Entry
// unless the object has changed lately.
func (s *Store) Version(id sheep.ObjectID) versions.Entry { return s.table.versions.Of(id) }

// startVersions ends the replay for the versions. No record tells that an installed file has
// replaced a removal.
func (s *Store) startVersions() {
	for _, e := range s.table.versions.All() {
		if e.Removed && s.drives.Has(e.ID) {
			s.table.versions.Forget(e.ID)
		}
	}
	s.table.versions.Start(s.journal)
}

// InDoubt returns the objects that have a version, but neither a file nor an entry in the catalog.
// A crash has interrupted the removal of each, or its new file has vanished before the catalog had it.
func (s *Store) InDoubt() (ids []sheep.ObjectID) {
	for _, e := range s.table.versions.All() {
		if !e.Removed && !s.drives.Has(e.ID) {
			ids = append(ids, e.ID)
		}
	}
	return ids
}

// SetComplete is Records.SetComplete. It first makes the catalog durable, because a complete store
// takes a file that the catalog lacks for a removal.
func (s *Store) SetComplete(e sheep.Epoch) error {
	if err := s.dir.Enter(); err != nil {
		return err
	}
	var err error
	if s.drives.Catalog.Changed() {
		err = s.drives.SyncCatalog()
	}
	s.dir.Leave()
	if err != nil {
		return err
	}
	return s.Records.SetComplete(e)
}
