package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"sheepdog/sheep"
	"sheepdog/sheep/store/vfs"
)

// ErrSuperseded means that the object changed during an Install.
var ErrSuperseded = errors.New("the object has changed meanwhile")

// A Copy describes the file that Install makes.
type Copy struct {
	ID    sheep.ObjectID
	Size  uint32            // of the file, in bytes
	Epoch sheep.Epoch       // the write epoch
	Strip *sheep.StripLabel // nil for a whole copy

	Dense bool // zeroes take their space too

	// LowPriority says that no client waits for the copy. A nearly full disk refuses it.
	LowPriority bool
}

// Install replaces the object's file, or makes one, with the bytes that fill writes. All
// other bytes are zero. The new file is durable when Install returns nil, and a crash
// leaves the old file or the new one. If any other call changes the object meanwhile,
// Install changes nothing and returns ErrSuperseded. After a fault of one of several disks the
// error is sheep.ErrAgain.
//
// fill runs without any lock of the store, so it may wait for the network. It may write
// ranges in any order and more than once, but not concurrently.
func (d *Disks) Install(ctx context.Context, c Copy, fill func(io.WriterAt) error) error {
	err := d.install(ctx, c, fill)
	if errors.Is(err, errDisk) && d.journal.Err() == nil {
		err = fmt.Errorf("%w: %v", sheep.ErrAgain, err)
	}
	if err != nil {
		return fmt.Errorf("install %v: %w", c.ID, err)
	}
	return nil
}

func (d *Disks) install(ctx context.Context, c Copy, fill func(io.WriterAt) error) error {
	if err := d.enter(); err != nil {
		return err
	}
	o, _ := d.table.acquire(c.ID)
	d.table.mu.Lock()
	changes := o.changes
	d.table.mu.Unlock()
	d.leave() // filling may take long, and must not hold up Format
	d.copying.Add(int64(c.Size))
	defer d.copying.Add(-int64(c.Size))

	f, temp, err := d.prepare(c, fill)
	if err == nil {
		err = d.publishUnchanged(ctx, o, changes, c, f, temp)
	}
	d.table.release(o)
	return err
}

// prepare makes the file of an object under a temporary name, filled and
// durable.
func (d *Disks) prepare(c Copy, fill func(io.WriterAt) error) (*objectFile, string, error) {
	if c.Size == 0 {
		return nil, "", fmt.Errorf("%w: no size", sheep.ErrInvalid)
	}
	k, err := d.choose(c.ID, func(k *disk) error { return d.admitCopy(k, c) })
	if err != nil {
		return nil, "", err
	}
	var foreign error
	f, temp, err := d.makeSyncedFile(k, c, func(f vfs.File) error {
		if foreign = fill(&sparseWriter{f: f, size: int64(c.Size)}); foreign != nil || !c.Dense {
			return foreign
		}
		return f.Reserve(0, int64(c.Size))
	})
	if err != nil && foreign == nil {
		err = failure("prepare", c.ID, err)
	}
	return f, temp, err
}

// A sparseWriter fills a new file. It leaves holes for zeroes, except where it may have
// written before.
type sparseWriter struct {
	f    vfs.File
	size int64
	end  int64 // the highest offset written so far
}

func (w *sparseWriter) WriteAt(p []byte, off int64) (int, error) {
	end := off + int64(len(p))
	if off < 0 || end > w.size {
		return 0, fmt.Errorf("%w: %d bytes at %d of %d", sheep.ErrInvalid, len(p), off, w.size)
	}
	var err error
	if off < w.end {
		err = vfs.WritePieces(w.f, p, off)
	} else {
		err = writeSparse(w.f, p, off)
	}
	if err != nil {
		return 0, diskError(err)
	}
	w.end = max(w.end, end)
	return len(p), nil
}

// publishUnchanged calls publish if the object's count of changes is still changes.
func (d *Disks) publishUnchanged(ctx context.Context, o *object, changes uint64, c Copy, f *objectFile, temp string) error {
	if err := d.enter(); err != nil {
		return d.abandon(f, temp, err)
	}
	defer d.leave()
	o.mu.Lock()
	defer o.mu.Unlock()
	d.table.mu.Lock()
	superseded := o.changes != changes
	d.table.mu.Unlock()
	if superseded {
		return d.abandon(f, temp, ErrSuperseded)
	}
	return d.publish(ctx, o, c, f, temp)
}

// publish durably makes f, a synced file of makeFile, the file of o. The caller holds o.mu.
//
// A replay must not apply the old file's records to the new one, so retireRecords comes first.
func (d *Disks) publish(ctx context.Context, o *object, c Copy, f *objectFile, temp string) error {
	err := d.retireRecords(ctx, o)
	if err == nil {
		err = d.markReplacement(o.id, f)
	}
	if err != nil {
		return d.abandon(f, temp, err)
	}
	if err := d.switchFile(o, f, temp, c.Epoch); err != nil {
		return err
	}
	d.swap(o, f, c.Size, c.Epoch, false)
	d.table.installed(o)
	d.unlistInstalled(o.id)
	return nil
}

// switchFile durably gives the synced file f its name, then enters it into the catalog, and
// then removes an old file of o under another name. A crash may leave both files: see
// reconcile and dropDuplicate. After an error f is closed.
func (d *Disks) switchFile(o *object, f *objectFile, temp string, epoch sheep.Epoch) error {
	k, name := f.disk, d.pathOn(f.disk, o.id, f.part)
	was, oldName := d.locate(o.id)
	if err := k.rename(temp, name); err != nil {
		return d.abandon(f, temp, diskError(k.notMissing(err)))
	}
	err := cmp.Or(d.syncNames(), k.Tripped())
	if err == nil {
		d.catalog.Set(o.id, k.entry(f.part, epoch))
		if d.several.Load() {
			err = d.syncNames()
		}
	}
	if err == nil && (was != k || oldName != name) {
		err = d.removeReplaced(was, oldName)
	}
	if err != nil {
		return errors.Join(err, f.Close())
	}
	return nil
}

// removeReplaced durably removes an old file, if there is one. Its disk fails if the file
// stays, because a later start might take it for the object.
func (d *Disks) removeReplaced(k *disk, name string) error {
	err := k.remove(name)
	if isMissing(err) {
		return nil
	}
	return cmp.Or(d.orFail(d.giveUp(k, err)), d.syncNames())
}

// retireRecords keeps a replay from applying the present records of o. It makes the file,
// or its absence, durable and then commits a Synced record. The caller holds o.mu.
func (d *Disks) retireRecords(ctx context.Context, o *object) error {
	if err := d.finishClones(o, true); err != nil {
		return err
	}
	f, err := d.openObject(o)
	missing := isMissing(err)
	d.table.mu.Lock()
	if err != nil && !missing && !o.bad.Load() && !sheep.IsAny(err, errLabel, errDisk) {
		d.table.mu.Unlock()
		return failure("open", o.id, err)
	}
	live := o.touched.Load() >= d.journal.Tail() && o.touched.Load() > 0
	upTo := d.journal.Last()
	d.table.mu.Unlock()
	if !live {
		return nil
	}
	if f != nil {
		if err := f.Sync(); err != nil {
			d.markBad(o, f, err) // it is about to be replaced
		}
	}
	if err := d.syncNames(); err != nil {
		return err
	}
	seq, err := d.logSynced(o, upTo)
	if err != nil {
		return err
	}
	return d.journal.Wait(ctx, seq)
}

// installed ends the change of an Install: file and name are durable.
func (t *table) installed(o *object) {
	t.mu.Lock()
	defer t.mu.Unlock()
	o.writers.Add(-1)
	t.clean(o)
}

// unlistInstalled takes an installed object off the list of bad ones.
func (d *Disks) unlistInstalled(id sheep.ObjectID) {
	d.table.mu.Lock()
	_, listed := d.table.bad[id]
	d.table.unlist(id)
	d.table.mu.Unlock()
	if listed {
		d.saveBadOrFail()
	}
}
