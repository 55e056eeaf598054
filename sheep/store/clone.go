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
// bytes, if it can after its answer (lazyclone.go).
//
// This is a shortcut for the usual case. In every other the answer is
// sheep.ErrNotSupported, and the gateway sends the whole object.

// clone makes the whole copy c from w.From, with w laid over it.
func (d *Disks) clone(c Copy, w sheep.Write) (commit Commit, err error) {
	from, redundant := w.From.ID, w.From.Policy.Width() > 1
	w.From = nil
	pinned, _ := d.table.acquire(from) // keeps the file open
	defer d.table.release(pinned)
	var source *objectFile
	if err = d.withFile(from, func(f *objectFile) error { source = f; return nil }); err == nil {
		commit, err = d.cloneFile(c, pinned, source, &w, redundant)
	}
	if err != nil { // a damaged source must not make the new copy bad
		return Commit{}, fmt.Errorf("%w: create %v from %v: %v", sheep.ErrNotSupported, c.ID, from, err)
	}
	return commit, nil
}

// cloneFile is clone with the open file of the object from.
func (d *Disks) cloneFile(c Copy, from *object, source *objectFile, w *sheep.Write, redundant bool) (Commit, error) {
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
	// The caller holds another object's mutex, so it must not wait for that of from.
	nearby := k == source.disk && from.mu.TryLock()
	if nearby {
		defer from.mu.Unlock()
		nearby = from.file == source && !d.isLazy(from)
	}
	if nearby && redundant && d.admitLazy(from, w) {
		return d.cloneLazily(o, c, from, w)
	}
	f, temp, err := d.makeClone(k, c, w, func(f *objectFile, temp string) error {
		if nearby {
			if err := d.reflink(f, temp, from); !errors.Is(err, errors.ErrUnsupported) {
				return err
			}
		}
		return copySparse(f, source, int64(c.Size))
	})
	if err != nil {
		return Commit{}, err
	}
	return d.publishUnsynced(o, c, f, temp, &journal.Record{Kind: journal.Touched, ID: c.ID, Epoch: c.Epoch})
}

// makeClone is makeFile for a file that gets its content from inherit, with w laid over it.
func (d *Disks) makeClone(k *disk, c Copy, w *sheep.Write, inherit func(f *objectFile, temp string) error) (*objectFile, string, error) {
	f, temp, err := d.makeFile(k, c, func(vfs.File) error { return nil })
	if err != nil {
		return nil, "", err
	}
	if err = inherit(f, temp); err == nil {
		err = apply(f, w)
	}
	if err != nil {
		return nil, "", d.abandon(f, temp, err)
	}
	return f, temp, nil
}

// reflink makes the empty file f share the extents of from, whose mutex the caller holds. It
// reads nothing, so f takes the checksums over, and damage in the source stays detectable.
func (d *Disks) reflink(f *objectFile, name string, from *object) error {
	err := from.file.overlay.WriteOut()
	if err == nil {
		err = f.disk.fs.Reflink(d.pathOn(f.disk, from.id, wholeCopy), name)
	}
	if err == nil {
		f.shared = true
		f.CopySums(from.file.File)
	}
	return err
}
