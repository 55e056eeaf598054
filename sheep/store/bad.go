package store

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/store/checksum"
	"sheepdog/sheep/store/drives"
	"sheepdog/sheep/store/objfile"
	"sheepdog/sheep/store/staging"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/vfs"
)

// An object is bad when a sync of its file, or an apply to it, has failed. Its content on
// the drive is then unknown. It answers sheep.ErrIO until recovery or a client replaces it,
// or until the store reinstates it (reinstate.go).
//
// The file "damaged.list" names the bad objects, one per line, so they stay bad after a
// restart.
//
// table.bad mirrors that file. The value is 0 while the object is bad. A replacement or
// removal sets it to a lower bound of its record, and the checkpoint of that record
// unlists the object. A crash before that checkpoint makes the object bad again, which is
// safe.

// errBad is what a bad object answers.
var errBad = fmt.Errorf("%w: a write or sync of the object failed before", sheep.ErrIO)

// isBad reports whether the object is bad.
func (t *table) isBad(id sheep.ObjectID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	replaced, listed := t.bad[id]
	return listed && replaced == 0
}

// A badList keeps the files about bad objects in step with the table. It implements
// drives.Objects.
type badList struct {
	log     *slog.Logger
	dir     *storedir.Dir
	drives  *drives.Set
	staging *staging.Area
	spills  *staging.Spills
	table   *table

	saving     sync.Mutex // serialises changes of the files
	unreadable idQueue    // for recovery
}

// mark makes o bad because its file f has failed. The staged writes go only after the
// list is durable. A lasting lack of space, descriptors or memory fails the store instead.
// The journal then keeps the writes for the next start.
func (bl *badList) mark(o *object, f *objfile.File, cause error) {
	if errors.Is(cause, vfs.ErrOvercommitted) || vfs.IsShort(cause) {
		_ = bl.OrFail(cause) // every later change returns the error
		return
	}
	bl.list(o, f, cause)
	bl.staging.Drop(f.Strip)
}

// list durably puts o on the list of bad objects, if f is still its file.
func (bl *badList) list(o *object, f *objfile.File, cause error) {
	t := bl.table
	t.mu.Lock()
	first := !o.bad.Load() && o.file == f
	if first {
		t.condemnLocked(o.id, 0) // no checkpoint ends before the list is durable
	}
	t.mu.Unlock()
	if first {
		bl.log.Error("a write or sync failed: the object must be recovered from other copies", "oid", o.id, "err", cause)
		bl.saveOrFail()
	}
}

// condemnLocked makes an object of a faulty drive bad. A drive takes many objects with it, so
// the list becomes durable only with the next SyncNames. The chunks in doubt are those that
// direct writes have changed, and those of doubt. The caller holds mu.
func (t *table) condemnLocked(id sheep.ObjectID, doubt uint64) {
	if t.failures == nil {
		t.failures = make(map[sheep.VDIID]uint64)
	}
	t.failures[id.VDI()]++
	if o := t.objects[id]; o != nil {
		o.bad.Store(true) // first: a change that has not seen this has its record by now
		doubt |= o.unlogged.Load()
		t.clean(o)
	}
	t.noteMissed(id, doubt)
	t.bad[id] = 0
}

// condemn is condemnLocked for a caller that does not hold mu.
func (t *table) condemn(id sheep.ObjectID, doubt uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.condemnLocked(id, doubt)
}

// Condemn implements drives.Objects.
func (bl *badList) Condemn(d *drives.Drive) drives.Backlog {
	b := make(drives.Backlog)
	bl.table.eachOpenOn(d, func(o *object) {
		if o.lostWithDrive() {
			bl.table.condemnLocked(o.id, 0)
		} else if o.checksumsDirty() {
			b[o.id] = 0
		}
	})
	return b
}

// OrFail implements drives.Objects.
func (bl *badList) OrFail(err error) error { return bl.table.journal.OrFail(err) }

// SaveCondemned saves the list if condemnLocked has changed it.
func (bl *badList) SaveCondemned() error {
	if !bl.table.badUnsaved.Swap(false) {
		return nil
	}
	return bl.save()
}

// unlistReplaced unlists the bad objects whose replacement the checkpoint of UpTo has made
// durable.
func (bl *badList) unlistReplaced(upTo uint64) {
	t := bl.table
	changed := false
	t.mu.Lock()
	for id, replaced := range t.bad {
		if replaced != 0 && replaced <= upTo {
			t.unlist(id)
			changed = true
		}
	}
	t.mu.Unlock()
	if changed {
		bl.saveOrFail()
	}
}

// unlist takes an object off the list in memory. The caller holds mu.
func (t *table) unlist(id sheep.ObjectID) {
	delete(t.bad, id)
	delete(t.missed, id)
}

// saveOrFail saves the list, or fails the store. Otherwise a bad object would look good
// after a restart.
func (bl *badList) saveOrFail() {
	_ = bl.OrFail(bl.save()) // every later change returns the error
}

// save replaces the list of bad objects.
func (bl *badList) save() error {
	bl.saving.Lock()
	defer bl.saving.Unlock()
	bl.table.mu.Lock()
	ids := make([]sheep.ObjectID, 0, len(bl.table.bad))
	for id := range bl.table.bad {
		ids = append(ids, id)
	}
	missed := bl.table.changedMissed()
	bl.table.mu.Unlock()
	if missed != nil {
		if err := bl.dir.SaveJSON(missedFile, missed); err != nil {
			return err
		}
	}
	slices.Sort(ids)
	var list strings.Builder
	for _, id := range ids {
		fmt.Fprintln(&list, id)
	}
	return bl.dir.ReplaceFile(storedir.BadFile, []byte(list.String()), missedAttr)
}

// load reads the list of bad objects. It moves quarantined files back, because a
// missing file would look like a removal. If the object has a file again, C has recreated
// it, and it is no longer bad.
func (bl *badList) load(last storedir.LastUse) error {
	b, err := vfs.ReadFile(bl.dir.FS, storedir.BadFile, 64<<20)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	quarantined, err := bl.drives.Quarantined()
	if err != nil {
		return err
	}
	recreated := false
	for line := range strings.Lines(string(b)) {
		id, err := sheep.ParseObjectID(strings.TrimSuffix(line, "\n"))
		if err != nil {
			return fmt.Errorf("%s: %w", storedir.BadFile, err)
		}
		there, err := bl.drives.Exists(id)
		if err != nil && !errors.Is(err, drives.ErrFault) {
			return err
		}
		e, aside := quarantined[id]
		if last != storedir.Crashed && there && aside {
			recreated = true
			continue
		}
		bl.table.bad[id] = 0
		if aside && !there {
			if err := bl.drives.Unquarantine(id, e); err != nil {
				return err
			}
		}
	}
	if err := bl.loadMissed(last); err != nil || !recreated {
		return err
	}
	return bl.save()
}

// unlistInstalled takes an installed object off the list of bad ones.
func (bl *badList) unlistInstalled(id sheep.ObjectID) {
	bl.table.mu.Lock()
	_, listed := bl.table.bad[id]
	bl.table.unlist(id)
	bl.table.mu.Unlock()
	if listed {
		bl.saveOrFail()
	}
}

// An idQueue passes objects to one consumer.
type idQueue struct {
	ready chan struct{} // buffered

	mu  sync.Mutex
	ids []sheep.ObjectID // guarded by mu
}

func (q *idQueue) add(ids ...sheep.ObjectID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.ids = append(q.ids, ids...); len(q.ids) > 0 {
		wait.Signal(q.ready)
	}
}

// noteUnreadable asks recovery for a new copy if err is an I/O error. It returns err.
func (bl *badList) noteUnreadable(id sheep.ObjectID, err error) error {
	if sheep.IsAny(err, sheep.ErrIO, checksum.ErrMismatch, io.ErrUnexpectedEOF) {
		bl.unreadable.add(id)
	}
	return err
}
