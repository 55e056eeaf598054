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
		commit, err = d.cloneFile(c, from, source, &w)
	}
	if err != nil { // a damaged source must not make the new copy bad
		return Commit{}, fmt.Errorf("%w: create %v from %v: %v", sheep.ErrNotSupported, c.ID, from, err)
	}
	return commit, nil
}

// cloneFile is clone with the open file of the object from.
func (d *Disks) cloneFile(c Copy, from sheep.ObjectID, source *objectFile, w *sheep.Write) (Commit, error) {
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
	if err = source.overlay.WriteOut(); err == nil {
		err = f.fillFrom(source, temp, d.pathOn(source.disk, from, wholeCopy), c.Size)
	}
	if err == nil {
		err = apply(f, w)
	}
	if err != nil {
		return Commit{}, d.abandon(f, temp, err)
	}
	return d.publishUnsynced(o, c, f, temp, &journal.Record{Kind: journal.Touched, ID: c.ID, Epoch: c.Epoch})
}

// fillFrom gives the empty file f the content of source. A reflink reads nothing, so f takes
// the checksums over, and damage in the source stays detectable.
func (f *objectFile) fillFrom(source *objectFile, name, sourceName string, size uint32) error {
	err := errors.ErrUnsupported
	if f.disk == source.disk {
		err = f.disk.fs.Reflink(sourceName, name)
	}
	if errors.Is(err, errors.ErrUnsupported) {
		return copySparse(f, source, int64(size))
	}
	f.CopySums(source.File)
	return err
}
