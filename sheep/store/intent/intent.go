// Package intent keeps the list of recently written objects, the intent log.
//
// Only the copies of these objects may differ after a crash. The log lives in the journal, where
// every record of a change names its object. The write that adds an object to the log waits for
// that record; later writes need not wait. Each segment begins with the whole log, so a checkpoint
// loses no entry.
//
// The package holds the log in memory, and its file between a clean stop and the next start.
package intent

import (
	"container/list"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"sheepdog/sheep"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/vfs"
)

// idleEntries is how many entries the log keeps when the writes pause. A write to an
// object outside the log waits for the journal. But when a node has left, recovery compares
// every object in the log.
const idleEntries = 4096

// A Tick is a time of the log's logical clock. It means nothing after a restart.
type Tick uint64

type entry struct {
	id      sheep.ObjectID
	used    Tick // of the last write or stamp
	written Tick // of the last write
}

// A Log is the intent log of a store. It has no lock: a write enters the log and marks its object
// dirty in one step, so the caller's lock guards both. Only Full may be called without that lock.
type Log struct {
	limit   int // set once, like release
	release func(sheep.ObjectID) bool

	full       atomic.Bool
	entries    map[sheep.ObjectID]*list.Element
	order      list.List // of *entry, the latest first
	now        Tick
	aged, idle Tick // the last call of Age, and the one before
}

// New returns an empty log for limit objects. An object leaves the log only if release returns
// true for it.
func New(limit int, release func(sheep.ObjectID) bool) *Log {
	return &Log{limit: limit, release: release, entries: make(map[sheep.ObjectID]*list.Element)}
}

// Touch records a write, and reports whether the entry is new.
func (l *Log) Touch(id sheep.ObjectID) (isNew bool) {
	e, isNew := l.renew(id)
	e.written = l.now
	return isNew
}

// Renew is Touch for a change that leaves the content alone. A new entry counts as written.
func (l *Log) Renew(id sheep.ObjectID) { l.renew(id) }

func (l *Log) renew(id sheep.ObjectID) (e *entry, isNew bool) {
	if element := l.entries[id]; element != nil {
		e = element.Value.(*entry)
		e.used = l.now
		l.order.MoveToFront(element)
		return e, false
	}
	e = &entry{id, l.now, l.now}
	l.entries[id] = l.order.PushFront(e)
	l.evict(l.limit, 16)
	return e, true
}

// evict drops up to tries of the oldest entries while the log has more than limit.
func (l *Log) evict(limit, tries int) {
	for e := l.order.Back(); e != nil && len(l.entries) > limit && tries > 0; tries-- {
		last := e
		e = e.Prev()
		if id := last.Value.(*entry).id; l.release(id) {
			l.order.Remove(last)
			delete(l.entries, id)
		}
	}
	l.full.Store(len(l.entries) >= 2*l.limit)
}

// Full reports whether the log has twice its size, because it could evict nothing.
func (l *Log) Full() bool { return l.full.Load() }

// Tick returns a time that is later than all writes so far, and no later than any other.
func (l *Log) Tick() Tick {
	l.now++
	return l.now
}

// Age drops the entries that had no write since the last call, but keeps the latest 4096.
func (l *Log) Age() {
	idle := 0
	for e := l.order.Back(); e != nil && e.Value.(*entry).used < l.aged; e = e.Prev() {
		idle++
	}
	l.evict(idleEntries, idle)
	l.now++
	l.idle, l.aged = l.aged, l.now
}

// IDs returns the objects in the log, the latest first.
func (l *Log) IDs() []sheep.ObjectID {
	ids := make([]sheep.ObjectID, 0, len(l.entries))
	for e := l.order.Front(); e != nil; e = e.Next() {
		ids = append(ids, e.Value.(*entry).id)
	}
	return ids
}

// Has reports whether the log names id.
func (l *Log) Has(id sheep.ObjectID) bool { return l.entries[id] != nil }

// WrittenSince reports whether the log names id with a last write at since or later. An entry
// that Age could have dropped counts as older.
func (l *Log) WrittenSince(id sheep.ObjectID, since Tick) bool {
	e := l.entries[id]
	return e != nil && e.Value.(*entry).written >= max(since, l.idle)
}

// Clear drops all entries.
func (l *Log) Clear() {
	clear(l.entries)
	l.order.Init()
	l.full.Store(false)
}

// A clean stop empties the journal, but copies may still differ: a gateway may have died
// during a write. So the log outlives the stop in "intents.list". That file has a
// line with the epoch, then a line for each object, the oldest first.

// Save writes that file with the result of Log.IDs. latest is the node's newest epoch.
func Save(dir *storedir.Dir, ids []sheep.ObjectID, latest sheep.Epoch) error {
	var lines strings.Builder
	fmt.Fprintf(&lines, "epoch %d\n", latest)
	for _, id := range slices.Backward(ids) {
		fmt.Fprintln(&lines, id)
	}
	return dir.ReplaceFile(storedir.IntentsFile, []byte(lines.String()))
}

// Load calls add for the objects of that file, the oldest first. If the epoch has changed, C
// has run on the store, and all copies count as up to date.
func Load(dir *storedir.Dir, latest sheep.Epoch, add func(sheep.ObjectID)) error {
	b, err := vfs.ReadFile(dir.FS, storedir.IntentsFile, 64<<20)
	if err != nil {
		return vfs.IgnoreMissing(err)
	}
	first, lines, _ := strings.Cut(string(b), "\n")
	if first != fmt.Sprintf("epoch %d", latest) {
		return nil
	}
	for line := range strings.Lines(lines) {
		id, err := sheep.ParseObjectID(strings.TrimSuffix(line, "\n"))
		if err != nil {
			return fmt.Errorf("%s: %w", storedir.IntentsFile, err)
		}
		add(id)
	}
	return nil
}
