package store

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/store/drives"
	"sheepdog/sheep/store/objfile"
	"sheepdog/sheep/store/space"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/trash"
	"sheepdog/sheep/store/vfs"
	"sheepdog/sheep/store/work"
)

// A trasher moves objects into the trash and reads them there. See package trash.
type trasher struct {
	log     *slog.Logger
	dir     *storedir.Dir
	jobs    *work.Group
	drives  *drives.Set
	files   *objfile.Factory
	trash   *trash.Bin
	space   *space.Budget
	table   *table
	bad     *badList
	syncer  *syncer
	objects *objects
}

// Trash is Remove, but moves the file to the trash of the family if it can. current is the
// last epoch in which the copy was up to date; 0 stands for its write epoch.
func (tr *trasher) Trash(id sheep.ObjectID, epoch sheep.Epoch, family sheep.FamilyID, current sheep.Epoch) (Commit, error) {
	return tr.objects.remove(id, epoch, func(o *object) error {
		if err := tr.moveToTrash(o, family, current); err != nil {
			tr.log.Debug("a removed object is not kept in the trash", "oid", id, "err", err)
			return tr.objects.unlink(o)
		}
		return nil
	})
}

// errNotKept says that the trash does not take an object.
var errNotKept = errors.New("the trash has the object, keeps nothing, or has no room")

// moveToTrash moves the file of o, whose mutex the caller holds, to the trash. After an
// error it is where it was.
func (tr *trasher) moveToTrash(o *object, family sheep.FamilyID, current sheep.Epoch) error {
	key := TrashKey{Family: family, ID: o.id}
	// The trash keeps its first copy. A second one has come back through a crash, and may
	// differ.
	if _, held := tr.trash.Find(key); held || tr.trash.KeptFor() == 0 {
		return errNotKept
	}
	if tr.table.isBad(o.id) {
		return errBad
	}
	if d, _ := tr.drives.Locate(o.id); d.Works() && tr.space.Exhausted(d) {
		return errNotKept
	}
	if current == 0 || tr.table.isOutdated(o.id) {
		if _, err := tr.objects.open(o); err != nil {
			return err
		}
		current = cmp.Or(current, o.epoch)
	}
	fresh, err := tr.prepareForTrash(o)
	if err != nil {
		return err
	}
	d, from := tr.drives.Locate(o.id)
	e := Trashed{Key: key, Epoch: current, Removed: time.Now().UnixNano(), Drive: d, Part: tr.drives.PartOf(o.id)}
	return tr.trash.Take(e, from, fresh)
}

// prepareForTrash writes the attributes of o's file, and reports whether its content still
// needs a sync. A file with durable content is synced here, so that a crash keeps it.
func (tr *trasher) prepareForTrash(o *object) (fresh bool, err error) {
	unsynced, _, err := tr.syncer.snapshot(o)
	if fresh = unsynced != nil; err != nil || !fresh && !o.checksumsDirty() {
		return false, err
	}
	if err = errors.Join(o.file.Overlay.WriteOut(), tr.syncer.saveAttrs(o.file)); err == nil && !fresh {
		err = o.file.Sync()
	}
	if err != nil {
		tr.bad.mark(o, o.file, err)
	}
	return fresh, err
}

// Keep puts a copy of the first size bytes of the object into the trash of the family. It
// is durable when Keep returns nil; the object itself does not change. The error is
// sheep.ErrNotSupported if the trash is switched off.
func (tr *trasher) Keep(id sheep.ObjectID, size uint32, family sheep.FamilyID, current sheep.Epoch) error {
	o, err := tr.objects.lock(id)
	if err != nil {
		return err
	}
	defer tr.objects.unlock(o)
	if tr.trash.KeptFor() == 0 {
		return fmt.Errorf("keep %v: %w: this node has no trash", id, sheep.ErrNotSupported)
	}
	f, err := tr.objects.openWhole(o)
	if err != nil {
		return failure("keep", id, err)
	}
	if err := tr.space.AdmitNew(f.Drive, id, 0); err != nil {
		return fmt.Errorf("keep %v: %w", id, err)
	}
	e := Trashed{Key: TrashKey{Family: family, ID: id}, Epoch: current, Removed: time.Now().UnixNano(), Drive: f.Drive}
	old, twice := tr.trash.Find(e.Key)
	if err := tr.copyToTrash(e, Copy{ID: id, Size: size, Epoch: current}, f, min(size, o.size)); err != nil {
		return failure("keep", id, err)
	}
	if twice && old != e { // left by a failed deletion
		return old.Drive.FS.Remove(old.Path())
	}
	return nil
}

// copyToTrash durably makes the file c for the entry e, with the first n bytes of from.
func (tr *trasher) copyToTrash(e Trashed, c Copy, from vfs.File, n uint32) error {
	d := e.Drive
	f, temp, err := tr.files.MakeSynced(d, c, func(to vfs.File) error { return vfs.CopySparse(to, from, int64(n)) })
	if err != nil {
		return err
	}
	if err := tr.trash.Take(e, temp, false); vfs.IsMissing(err) { // of the trash directory, not of the object
		return f.Abandon(temp, fmt.Errorf("%w: %v", sheep.ErrIO, err))
	} else if err != nil {
		return f.Abandon(temp, err)
	}
	return errors.Join(f.Close(), d.FS.SyncDir(d.Private(storedir.TrashDir)))
}

// Trashed lists at most limit objects in the trash, ascending from the key from. With
// inodes it lists only inodes. Without, it expects a restore and protects the family of
// from for a minute.
func (tr *trasher) Trashed(from TrashKey, inodes bool, limit int) []Trashed {
	return tr.trash.List(from, inodes, limit)
}

// KeptFor returns how long the trash keeps an object at most.
func (tr *trasher) KeptFor() time.Duration { return tr.trash.KeptFor() }

// ReadTrash fills p from offset off of a copy or strip in the trash. Bytes past its end
// read as zero. The error is sheep.ErrNoObject if the trash does not have it.
func (tr *trasher) ReadTrash(key TrashKey, p []byte, off uint32) error {
	if err := tr.dir.Enter(); err != nil {
		return err
	}
	defer tr.dir.Leave()
	e, ok := tr.trash.Find(key)
	if !ok {
		return fmt.Errorf("object %v is not in the trash: %w", key.ID, sheep.ErrNoObject)
	}
	if key.ID.Kind() == sheep.KindData {
		tr.trash.Protect(key.Family)
	}
	f, _, err := tr.openTrashed(e)
	if err != nil {
		return failure("read from the trash", key.ID, err)
	}
	defer f.Close()
	n, err := f.ReadAt(p, int64(off))
	if err != nil && !errors.Is(err, io.EOF) {
		return failure("read from the trash", key.ID, err)
	}
	clear(p[n:])
	return nil
}

// openTrashed returns the file of e, which verifies its checksums, and its size.
func (tr *trasher) openTrashed(e Trashed) (f vfs.File, size uint32, err error) {
	if f, err = tr.trash.Open(e); err != nil {
		return nil, 0, err
	}
	return tr.files.Verified(f)
}

// TrashedStrip returns the label and the size in bytes of a strip in the trash. The error is
// sheep.ErrNoObject if the trash has nothing or a whole copy under the key.
func (tr *trasher) TrashedStrip(key TrashKey) (label sheep.StripLabel, size uint32, err error) {
	if err := tr.dir.Enter(); err != nil {
		return label, 0, err
	}
	defer tr.dir.Leave()
	e, ok := tr.trash.Find(key)
	if !ok || e.Part == drives.WholeCopy {
		return label, 0, fmt.Errorf("no strip of %v is in the trash: %w", key.ID, sheep.ErrNoObject)
	}
	f, size, err := tr.openTrashed(e)
	if err != nil {
		return label, 0, failure("read from the trash", key.ID, err)
	}
	defer f.Close()
	label, _, err = tr.files.ReadLabel(f, e.Part)
	if err != nil {
		return label, 0, failure("read from the trash", key.ID, err)
	}
	return label, size, nil
}

// PurgeTrash removes objects from the trash for good. It ignores unknown keys.
func (tr *trasher) PurgeTrash(keys []TrashKey) error {
	if err := tr.dir.Enter(); err != nil {
		return err
	}
	defer tr.dir.Leave()
	for _, key := range keys {
		e, ok := tr.trash.Find(key)
		if !ok {
			continue
		}
		if err := tr.trash.Drop(e); err != nil {
			return failure("purge", key.ID, err)
		}
	}
	return nil
}

// drainTrash moves the trash off d while d is draining. It drops what it cannot move,
// because the trash always yields to a lack of space.
func (tr *trasher) drainTrash(d *drives.Drive) {
	for _, e := range tr.trash.On(d) {
		if !d.Draining() || tr.jobs.Stopped() || tr.dir.Enter() != nil {
			return
		}
		if err := errors.Join(tr.copyTrashed(e), tr.trash.Drop(e)); err != nil {
			tr.log.Warn("an object in the trash is lost with its drive", "oid", e.ID, "disk", d.Path, "err", err)
		}
		tr.dir.Leave()
	}
}

// copyTrashed copies the file of e to another drive, and points the index at the copy.
func (tr *trasher) copyTrashed(e Trashed) error {
	old, size, err := tr.openTrashed(e)
	if err != nil {
		return err
	}
	defer old.Close()
	c := Copy{ID: e.ID, Size: size, Epoch: e.Epoch}
	if e.Part != drives.WholeCopy {
		c.Strip = new(sheep.StripLabel)
		if *c.Strip, _, err = tr.files.ReadLabel(old, e.Part); err != nil {
			return err
		}
	}
	if e.Drive, err = tr.drives.Choose(e.ID, func(d *drives.Drive) error { return tr.space.AdmitNew(d, e.ID, int(size)) }); err != nil {
		return err
	}
	return tr.copyToTrash(e, c, old, size)
}
