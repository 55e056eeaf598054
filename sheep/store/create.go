package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"

	"sheepdog/sheep"
	"sheepdog/sheep/base/delta"
	"sheepdog/sheep/store/drives"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/objfile"
	"sheepdog/sheep/store/vfs"
)

// The store builds each new file under a temporary name and then renames it. So a reader
// finds the old object or the whole new one. The next start deletes the temporary files
// that a crash has left.

// create makes the file c with the content w, in place of any other. The caller holds o.mu.
func (ob *objects) create(o *object, c Copy, w *sheep.Write) (commit Commit, err error) {
	if err = checkRange(w, c.Size); err == nil {
		err = ob.drives.OnAny(o.id, func(d *drives.Drive) error {
			if err := ob.space.AdmitNew(d, o.id, len(w.Data)); err != nil {
				return err
			}
			if was, _ := ob.drives.Locate(o.id); c.Strip != nil || ob.drives.PartOf(o.id) != drives.WholeCopy || was != d && ob.drives.Has(o.id) {
				commit, err = ob.createSynced(d, o, c, w)
			} else {
				commit, err = ob.createLogged(d, o, c, w)
			}
			return err
		})
	}
	if err != nil {
		return Commit{}, fmt.Errorf("create %v: %w", o.id, err)
	}
	return commit, nil
}

// createSynced makes the file as Install does: it is durable before it gets its name.
// Only the entry in the intent log is left to the Commit.
func (ob *objects) createSynced(d *drives.Drive, o *object, c Copy, w *sheep.Write) (Commit, error) {
	f, temp, err := ob.files.MakeSynced(d, c, func(f vfs.File) error {
		return vfs.WriteSparse(f, w.Data, int64(w.Off))
	})
	if err != nil {
		return Commit{}, drives.Classify(err)
	}
	if err := ob.publish(context.Background(), o, c, f, temp); err != nil {
		return Commit{}, err
	}
	ob.table.begin(o, false)
	return ob.record(o, &journal.Record{Kind: journal.Touched, ID: o.id, Epoch: c.Epoch}, true, false, true)
}

// createLogged makes a whole copy. Little data goes into a record, from which a replay
// makes the file again. With more data the Commit syncs the file and its name.
func (ob *objects) createLogged(d *drives.Drive, o *object, c Copy, w *sheep.Write) (Commit, error) {
	data, off := vfs.TrimZeroes(w.Data, w.Off)
	_, err := ob.open(o)
	fresh := vfs.IsMissing(err)
	f, temp, err := ob.files.Make(d, c, func(f vfs.File) error {
		if err := vfs.WriteSparse(f, data, int64(off)); err != nil || fresh {
			return err
		}
		// The new name may reach the drive before the record does. An empty file must
		// not replace the old object then.
		return cmp.Or(f.Sync(), ob.bad.markReplacement(o.id, f))
	})
	if err != nil {
		return Commit{}, drives.Classify(err)
	}
	r := journal.Record{Kind: journal.Create, ID: o.id, Epoch: c.Epoch, Off: off, Arg: uint64(c.Size), Data: data}
	if len(data) > journal.MaxData {
		r = journal.Record{Kind: journal.Touched, ID: o.id, Epoch: c.Epoch}
	}
	commit, err := ob.publishUnsynced(o, c, f, temp, &r)
	if err == nil && fresh { // every copy begins with zeroes
		ob.table.noteNewFile(o, delta.ChunksOf(c.Size, w.Off, w.Len()))
	}
	return commit, err
}

// publishUnsynced makes f, a file of makeFile, the whole copy of o, and logs r. If r is a
// Touched record, the Commit syncs the file and its name.
func (ob *objects) publishUnsynced(o *object, c Copy, f *objfile.File, temp string, r *journal.Record) (Commit, error) {
	d, direct := f.Drive, r.Kind == journal.Touched
	if err := d.Rename(temp, ob.drives.PathOn(d, o.id, drives.WholeCopy)); err != nil {
		return Commit{}, f.Abandon(temp, drives.Classify(d.NotMissing(err)))
	}
	f.CreatedBy.Store(math.MaxUint64) // until the record exists
	ob.swap(o, f, c.Size, c.Epoch, direct)
	ob.table.addIntent(o.id)
	commit, err := ob.record(o, r, true, direct, true)
	if err == nil {
		f.CreatedBy.Store(commit.seq)
	}
	if !direct {
		o.footprint = footprint{creation: commit.seq}
	}
	return commit, err
}

// swap makes f the file of o, and drops the old file with its staged writes. f has its
// final name already, or is nil after a removal. The caller holds o.mu and ends the
// change, as after table.begin.
func (ob *objects) swap(o *object, f *objfile.File, size uint32, epoch sheep.Epoch, direct bool) {
	if f != nil {
		ob.drives.Catalog.Set(o.id, f.Drive.Entry(f.Part, epoch))
	} else {
		ob.drives.Catalog.Delete(o.id)
	}
	ob.staging.DropObject(o.id)
	if old := ob.table.replace(o, f, size, epoch, direct); old != nil {
		_ = old.Close() // its content no longer matters
	}
}

// publish durably makes f, a synced file of makeFile, the file of o. The caller holds o.mu.
//
// A replay must not apply the old file's records to the new one, so retireRecords comes first.
func (ob *objects) publish(ctx context.Context, o *object, c Copy, f *objfile.File, temp string) error {
	err := ob.retireRecords(ctx, o)
	if err == nil {
		err = ob.bad.markReplacement(o.id, f)
	}
	if err != nil {
		return f.Abandon(temp, err)
	}
	if err := ob.switchFile(o, f, temp, c.Epoch); err != nil {
		return err
	}
	ob.swap(o, f, c.Size, c.Epoch, false)
	ob.table.installed(o)
	ob.drives.Catalog.MarkDurable(o.id)
	ob.bad.unlistInstalled(o.id)
	return nil
}

// switchFile durably gives the synced file f its name, then enters it into the catalog, and
// then removes an old file of o under another name. A crash may leave both files: see
// reconcile and dropDuplicate. After an error f is closed.
func (ob *objects) switchFile(o *object, f *objfile.File, temp string, epoch sheep.Epoch) error {
	d, name := f.Drive, ob.drives.PathOn(f.Drive, o.id, f.Part)
	was, oldName := ob.drives.Locate(o.id)
	if err := d.Rename(temp, name); err != nil {
		return f.Abandon(temp, drives.Classify(d.NotMissing(err)))
	}
	err := cmp.Or(ob.drives.SyncNames(), d.Tripped())
	if err == nil {
		ob.drives.Catalog.Set(o.id, d.Entry(f.Part, epoch))
		if ob.drives.Several() {
			err = ob.drives.SyncNames()
		}
	}
	if err == nil && (was != d || oldName != name) {
		err = ob.drives.RemoveReplaced(was, oldName)
	}
	if err != nil {
		return errors.Join(err, f.Close())
	}
	return nil
}

// retireRecords keeps a replay from applying the present records of o. It makes the file,
// or its absence, durable and then commits a Synced record. The caller holds o.mu.
func (ob *objects) retireRecords(ctx context.Context, o *object) error {
	if err := ob.lazy.finish(o, true); err != nil {
		return err
	}
	f, err := ob.open(o)
	missing := vfs.IsMissing(err)
	ob.table.mu.Lock()
	if err != nil && !missing && !o.bad.Load() && !sheep.IsAny(err, objfile.ErrLabel, drives.ErrFault) {
		ob.table.mu.Unlock()
		return failure("open", o.id, err)
	}
	live := o.touched.Load() >= ob.journal.Tail() && o.touched.Load() > 0
	upTo := ob.journal.Last()
	ob.table.mu.Unlock()
	if !live {
		return nil
	}
	if f != nil {
		if err := f.Sync(); err != nil {
			ob.bad.mark(o, f, err) // it is about to be replaced
		}
	}
	if err := ob.drives.SyncNames(); err != nil {
		return err
	}
	seq, err := ob.syncer.logSynced(o, upTo)
	if err != nil {
		return err
	}
	return ob.journal.Wait(ctx, seq)
}
