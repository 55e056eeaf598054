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

// The intent log names the objects that were written lately: after a crash
// these are the ones whose copies may differ. It is kept in the journal. Every
// record of a change names its object; the write that makes an object hot is
// answered when its record is durable, and later ones, deferred or not, need
// no record of their own. Each segment of the journal begins with the whole
// set, so that the set survives the segments that go.

// touch makes id the hottest object and reports whether it was cold. The
// caller holds mu.
func (t *table) touch(id sheep.ObjectID) (newIntent bool) {
	if e := t.intents[id]; e != nil {
		t.intentOrder.MoveToFront(e)
		return false
	}
	t.intents[id] = t.intentOrder.PushFront(id)
	if len(t.intents) > t.maxIntents {
		t.evictIntents()
	}
	t.intentsFull.Store(len(t.intents) >= 2*t.maxIntents)
	return true
}

// addIntent is touch for a change whose record follows in any case.
func (t *table) addIntent(id sheep.ObjectID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.touch(id)
}

// evictIntents drops the coldest objects from the set, but none with writes that are
// not durable.
func (t *table) evictIntents() {
	durable := t.journal.Durable()
	for e, tries := t.intentOrder.Back(), 16; e != nil && len(t.intents) > t.maxIntents && tries > 0; tries-- {
		id := e.Value.(sheep.ObjectID)
		last := e
		e = e.Prev()
		if o := t.objects[id]; o != nil && (o.writers.Load() > 0 || o.direct || o.touched.Load() > durable) {
			continue
		}
		t.intentOrder.Remove(last)
		delete(t.intents, id)
		t.unsealed[id] = true
	}
}

// Intents returns the objects that the intent log names, the latest first:
// at least all whose writes might have been lost or not have reached every
// copy if this node or a gateway died. Some may not exist any more.
func (d *Disk) Intents() []sheep.ObjectID {
	t := &d.table
	t.mu.Lock()
	defer t.mu.Unlock()
	ids := make([]sheep.ObjectID, 0, len(t.intents))
	for e := t.intentOrder.Front(); e != nil; e = e.Next() {
		ids = append(ids, e.Value.(sheep.ObjectID))
	}
	return ids
}

// InIntentLog reports whether the intent log names id.
func (d *Disk) InIntentLog(id sheep.ObjectID) bool {
	t := &d.table
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.intents[id] != nil
}

// intentRecords yields the records that the intent log needs at the head of a
// segment, the coldest object first, so that a replay restores the order.
func (d *Disk) intentRecords(yield func(journal.Record) bool) {
	ids := d.Intents()
	slices.Reverse(ids)
	journal.IntentRecords(ids)(yield)
}

// A clean stop empties the journal, and with it the intent log. What the log names may
// differ from other copies all the same: a gateway may have died, or given up, with a
// write on its way. So the log outlives the stop in a file that begins with the epoch
// and has a line for each object, the coldest first.

// saveIntents writes that file. The caller holds meta.
func (d *Disk) saveIntents(latest sheep.Epoch) error {
	var list strings.Builder
	fmt.Fprintf(&list, "epoch %d\n", latest)
	for _, id := range slices.Backward(d.Intents()) {
		fmt.Fprintln(&list, id)
	}
	return d.replaceFile(intentsFile, []byte(list.String()))
}

// loadIntents heats the objects of that file, unless the epoch has moved on:
// then C has run on the store, for which all its copies are current.
func (d *Disk) loadIntents(latest sheep.Epoch) error {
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
