package store

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/store/journal"
)

// The intent log names the recently written objects. Only their copies may differ after a
// crash. The log lives in the journal, where every record of a change names its object.
// The write that adds an object to the log waits for that record; later writes need not
// wait. Each segment begins with the whole log, so a checkpoint loses no entry.

// idleIntents is how many entries the intent log keeps when the writes pause. A write to an
// object outside the log waits for the journal. But when a node has left, recovery compares
// every object in the log, which takes 10 to 20 ms for each.
const idleIntents = 4096

// An intent is an entry of the intent log.
type intent struct {
	id      sheep.ObjectID
	used    Tick // of the last write or stamp
	written Tick // of the last write
}

// A Tick is a time of the intent log's logical clock. It means nothing after a restart.
type Tick uint64

// Tick returns a time that is later than all writes that have begun, and no later than any other.
func (d *Disks) Tick() Tick {
	d.table.mu.Lock()
	defer d.table.mu.Unlock()
	d.table.now++
	return d.table.now
}

// touch records a write in the intent log, and reports whether the entry is new. The caller
// holds mu.
func (t *table) touch(id sheep.ObjectID) (newIntent bool) {
	entry, newIntent := t.renew(id)
	entry.written = t.now
	return newIntent
}

// renew moves id to the front of the intent log. A new entry counts as written. The caller
// holds mu.
func (t *table) renew(id sheep.ObjectID) (entry *intent, isNew bool) {
	if e := t.intents[id]; e != nil {
		entry = e.Value.(*intent)
		entry.used = t.now
		t.intentOrder.MoveToFront(e)
		return entry, false
	}
	entry = &intent{id, t.now, t.now}
	t.intents[id] = t.intentOrder.PushFront(entry)
	t.evictIntents(t.maxIntents, 16)
	return entry, true
}

// beginStamp is begin for a change that leaves the content alone.
func (t *table) beginStamp(o *object) {
	t.beginLogged(o)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.renew(o.id)
}

// addIntent is touch for a change whose record follows in any case.
func (t *table) addIntent(id sheep.ObjectID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.touch(id)
}

// AgeIntents drops the entries of the intent log that had no write since the last call,
// but keeps the latest 4096. The caller must know that no node has yet to compare their
// copies.
func (d *Disks) AgeIntents() {
	t := &d.table
	t.mu.Lock()
	defer t.mu.Unlock()
	idle := 0
	for e := t.intentOrder.Back(); e != nil && e.Value.(*intent).used < t.aged; e = e.Prev() {
		idle++
	}
	t.evictIntents(idleIntents, idle)
	t.now++
	t.idle, t.aged = t.aged, t.now
}

// evictIntents drops up to tries of the oldest entries while the intent log has more than
// limit. It keeps objects whose writes are not durable yet.
func (t *table) evictIntents(limit, tries int) {
	durable := t.journal.Durable()
	for e := t.intentOrder.Back(); e != nil && len(t.intents) > limit && tries > 0; tries-- {
		id := e.Value.(*intent).id
		last := e
		e = e.Prev()
		if o := t.objects[id]; o != nil && (o.writers.Load() > 0 || o.direct || o.touched.Load() > durable) {
			continue
		}
		t.intentOrder.Remove(last)
		delete(t.intents, id)
		t.unsealed[id] = true
	}
	t.intentsFull.Store(len(t.intents) >= 2*t.maxIntents)
}

// Intents returns the objects in the intent log, the latest first. They include every
// object whose copies may differ if this node or a gateway dies. Some may no longer exist.
func (d *Disks) Intents() []sheep.ObjectID {
	t := &d.table
	t.mu.Lock()
	defer t.mu.Unlock()
	ids := make([]sheep.ObjectID, 0, len(t.intents))
	for e := t.intentOrder.Front(); e != nil; e = e.Next() {
		ids = append(ids, e.Value.(*intent).id)
	}
	return ids
}

// InIntentLog reports whether the intent log names id.
func (d *Disks) InIntentLog(id sheep.ObjectID) bool {
	t := &d.table
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.intents[id] != nil
}

// WrittenSince reports whether the intent log names id, and if so, whether the last write
// came at since or later. An entry that AgeIntents could have dropped counts as older.
func (d *Disks) WrittenSince(id sheep.ObjectID, since Tick) (logged, written bool) {
	t := &d.table
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.intents[id]
	return e != nil, e != nil && e.Value.(*intent).written >= max(since, t.idle)
}

// intentRecords yields the intent log for the head of a segment. The oldest entry comes
// first, so a replay restores the order.
func (d *Disks) intentRecords(yield func(journal.Record) bool) {
	ids := d.Intents()
	slices.Reverse(ids)
	journal.IntentRecords(ids)(yield)
}

// A clean stop empties the journal, but copies may still differ: a gateway may have died
// during a write. So the intent log outlives the stop in "intents.list". That file has a
// line with the epoch, then a line for each object, the oldest first.

// saveIntents writes that file.
func (d *Disks) saveIntents(latest sheep.Epoch) error {
	var list strings.Builder
	fmt.Fprintf(&list, "epoch %d\n", latest)
	for _, id := range slices.Backward(d.Intents()) {
		fmt.Fprintln(&list, id)
	}
	return d.replaceFile(intentsFile, []byte(list.String()))
}

// loadIntents adds the objects of that file to the intent log. If the epoch has changed, C
// has run on the store, and all copies count as up to date.
func (d *Disks) loadIntents(latest sheep.Epoch) error {
	b, err := readFile(d.fs, intentsFile, 64<<20)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	first, list, _ := strings.Cut(string(b), "\n")
	if first != fmt.Sprintf("epoch %d", latest) {
		return nil
	}
	for line := range strings.Lines(list) {
		id, err := sheep.ParseObjectID(strings.TrimSuffix(line, "\n"))
		if err != nil {
			return fmt.Errorf("%s: %w", intentsFile, err)
		}
		d.table.addIntent(id)
	}
	return nil
}
