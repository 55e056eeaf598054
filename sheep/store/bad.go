package store

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/store/catalog"
	"sheepdog/sheep/store/vfs"
)

// An object is bad when a sync of its file, or an apply to it, has failed. Its content on
// the disk is then unknown. It answers sheep.ErrIO until recovery or a client replaces it,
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

// Bad reports whether the object answers sheep.ErrIO until it is replaced.
func (d *Disks) Bad(id sheep.ObjectID) bool { return d.table.isBad(id) }

// BadObjects returns all bad objects, in no order.
func (d *Disks) BadObjects() []sheep.ObjectID {
	t := &d.table
	t.mu.Lock()
	defer t.mu.Unlock()
	var ids []sheep.ObjectID
	for id, replaced := range t.bad {
		if replaced == 0 {
			ids = append(ids, id)
		}
	}
	return ids
}

// markBad makes o bad because its file f has failed. The staged writes go only after the
// list is durable. A lasting lack of space, descriptors or memory fails the store instead.
// The journal then keeps the writes for the next start.
func (d *Disks) markBad(o *object, f *objectFile, cause error) {
	if errors.Is(cause, vfs.ErrOvercommitted) || isShort(cause) {
		_ = d.orFail(cause) // every later change returns the error
		return
	}
	d.listBad(o, f, cause)
	d.staging.drop(f.strip)
}

// listBad durably puts o on the list of bad objects, if f is still its file.
func (d *Disks) listBad(o *object, f *objectFile, cause error) {
	t := &d.table
	t.mu.Lock()
	first := !o.bad.Load() && o.file == f
	if first {
		t.condemnLocked(o.id, 0) // no checkpoint ends before the list is durable
	}
	t.mu.Unlock()
	if first {
		d.log.Error("a write or sync failed: the object must be recovered from other copies", "oid", o.id, "err", cause)
		d.saveBadOrFail()
	}
}

// condemnLocked makes an object of a faulty disk bad. A disk takes many objects with it, so
// the list becomes durable only with the next syncNames. The chunks in doubt are those that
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

// Failures counts the objects of a VDI that have become bad since the store was opened. Each may
// have taken deferred writes with it.
func (d *Disks) Failures(vdi sheep.VDIID) uint64 {
	d.table.mu.Lock()
	defer d.table.mu.Unlock()
	return d.table.failures[vdi]
}

// condemn is condemnLocked for a caller that does not hold mu.
func (t *table) condemn(id sheep.ObjectID, doubt uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.condemnLocked(id, doubt)
}

// saveCondemned saves the list if condemnLocked has changed it.
func (d *Disks) saveCondemned() error {
	if !d.table.badUnsaved.Swap(false) {
		return nil
	}
	return d.saveBad()
}

// unlistReplaced unlists the bad objects whose replacement the checkpoint of upTo has made
// durable.
func (d *Disks) unlistReplaced(upTo uint64) {
	t := &d.table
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
		d.saveBadOrFail()
	}
}

// unlist takes an object off the list in memory. The caller holds mu.
func (t *table) unlist(id sheep.ObjectID) {
	delete(t.bad, id)
	delete(t.missed, id)
}

// saveBadOrFail saves the list, or fails the store. Otherwise a bad object would look good
// after a restart.
func (d *Disks) saveBadOrFail() {
	_ = d.orFail(d.saveBad()) // every later change returns the error
}

// saveBad replaces the list of bad objects.
func (d *Disks) saveBad() error {
	d.badFile.Lock()
	defer d.badFile.Unlock()
	d.table.mu.Lock()
	ids := make([]sheep.ObjectID, 0, len(d.table.bad))
	for id := range d.table.bad {
		ids = append(ids, id)
	}
	missed := d.table.changedMissed()
	d.table.mu.Unlock()
	if missed != nil {
		if err := d.saveJSON(missedFile, missed); err != nil {
			return err
		}
	}
	slices.Sort(ids)
	var list strings.Builder
	for _, id := range ids {
		fmt.Fprintln(&list, id)
	}
	return d.replaceFile(badFile, []byte(list.String()), missedAttr)
}

// loadBad reads the list of bad objects. It moves quarantined files back, because a
// missing file would look like a removal. If the object has a file again, C has recreated
// it, and it is no longer bad.
func (d *Disks) loadBad(last lastUse) error {
	b, err := readFile(d.fs, badFile, 64<<20)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	quarantined, err := d.quarantined()
	if err != nil {
		return err
	}
	recreated := false
	for line := range strings.Lines(string(b)) {
		id, err := sheep.ParseObjectID(strings.TrimSuffix(line, "\n"))
		if err != nil {
			return fmt.Errorf("%s: %w", badFile, err)
		}
		there, err := d.exists(id)
		if err != nil && !errors.Is(err, errDisk) {
			return err
		}
		e, aside := quarantined[id]
		if last != crashed && there && aside {
			recreated = true
			continue
		}
		d.table.bad[id] = 0
		if aside && !there {
			if err := d.unquarantine(id, e); err != nil {
				return err
			}
		}
	}
	if err := d.loadMissed(last); err != nil || !recreated {
		return err
	}
	return d.saveBad()
}

// damagedPath returns where a clean stop puts the file of a bad object.
func (k *disk) damagedPath(id sheep.ObjectID, p part) string {
	return k.private(damagedDir) + "/" + p.name(id)
}

// quarantined returns the files that quarantine has moved.
func (d *Disks) quarantined() (map[sheep.ObjectID]catalog.Entry, error) {
	entries := make(map[sheep.ObjectID]catalog.Entry)
	for _, k := range d.working() {
		names, err := k.fs.List(k.private(damagedDir))
		if err := d.giveUp(k, ignoreMissing(err)); err != nil {
			return nil, err
		}
		for _, name := range names {
			if id, p, ok := parseName(name); ok {
				entries[id] = k.entry(p, 0)
			}
		}
	}
	return entries, nil
}

// unquarantine moves the quarantined file e back into the object directory.
func (d *Disks) unquarantine(id sheep.ObjectID, e catalog.Entry) error {
	was, _ := d.catalog.Lookup(id)
	k, p := d.member(e.Disk), part(e.Part)
	d.catalog.Set(id, k.entry(p, was.Epoch))
	return d.giveUp(k, k.rename(k.damagedPath(id, p), d.pathOn(k, id, p)))
}

// quarantine moves the files of bad objects out of the object directory. C cannot read our
// list, but it recovers missing copies. The list stays. The caller syncs the names.
func (d *Disks) quarantine() error {
	for id := range d.table.bad {
		k, name := d.locate(id)
		err := k.fs.Mkdir(k.private(damagedDir))
		if err == nil {
			k.changed(".")
			err = k.rename(name, k.damagedPath(id, d.partOf(id)))
		}
		if err := d.giveUp(k, ignoreMissing(err)); err != nil {
			return err
		}
	}
	return nil
}
