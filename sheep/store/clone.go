package store

import (
	"errors"
	"fmt"
	"os"

	"sheepdog/sheep"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/vfs"
)

// A creation with Write.From copies another object of the store, which must no longer change.
// XFS and Btrfs share the extents of the two files (reflink); elsewhere the store copies the
// bytes. This is a shortcut for the usual case. In every other the answer is
// sheep.ErrNotSupported, and the gateway sends the whole object.

// clone makes the whole copy c from w.From, with w laid over it.
func (d *Disks) clone(c Copy, w sheep.Write) (commit Commit, err error) {
	from := w.From.ID
	w.From = nil
	pinned, _ := d.table.acquire(from) // keeps the file open
	defer d.table.release(pinned)
	var source *objectFile
	if err = d.withFile(from, func(f *objectFile) error { source = f; return nil }); err == nil {
		commit, err = d.cloneFile(c, pinned, source, &w)
	}
	if err != nil { // a damaged source must not make the new copy bad
		return Commit{}, fmt.Errorf("%w: create %v from %v: %v", sheep.ErrNotSupported, c.ID, from, err)
	}
	return commit, nil
}

// cloneFile is clone with the open file of the object from.
func (d *Disks) cloneFile(c Copy, from *object, source *objectFile, w *sheep.Write) (Commit, error) {
	o, err := d.lockForWrite(c.ID, w)
	if err != nil {
		return Commit{}, err
	}
	defer d.unlockObject(o)
	if _, err := d.openObject(o); !isMissing(err) || d.catalogued(c.ID) {
		return Commit{}, os.ErrExist
	}
	if size, _ := source.Size(); size != int64(c.Size) || source.strip != nil || checkRange(w, c.Size) != nil {
		return Commit{}, sheep.ErrInvalid
	}
	k, err := d.choose(c.ID, func(k *disk) error { return d.admitNew(k, c.ID, int(c.Size)) })
	if err != nil {
		return Commit{}, err
	}
	f, temp, err := d.makeFile(k, c, func(vfs.File) error { return nil })
	if err != nil {
		return Commit{}, err
	}
	if err = d.reflink(f, temp, from, source); errors.Is(err, errors.ErrUnsupported) {
		err = copySparse(f, source, int64(c.Size))
	}
	if err == nil {
		err = apply(f, w)
	}
	if err != nil {
		return Commit{}, d.abandon(f, temp, err)
	}
	return d.publishUnsynced(o, c, f, temp, &journal.Record{Kind: journal.Touched, ID: c.ID, Epoch: c.Epoch})
}

// reflink makes the empty file f share the extents of source, the file of from. It reads
// nothing, so f takes the checksums over, and damage in the source stays detectable. The caller
// holds another object's mutex, so reflink does not wait for that of from.
func (d *Disks) reflink(f *objectFile, name string, from *object, source *objectFile) error {
	if f.disk != source.disk || !from.mu.TryLock() {
		return errors.ErrUnsupported
	}
	defer from.mu.Unlock()
	if from.file != source {
		return os.ErrClosed
	}
	err := source.overlay.WriteOut()
	if err == nil {
		err = f.disk.fs.Reflink(d.pathOn(f.disk, from.id, wholeCopy), name)
	}
	if err == nil {
		f.shared = true
		f.CopySums(source.File)
	}
	return err
}
