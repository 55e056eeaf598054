package store

import (
	"errors"
	"fmt"
	"os"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/store/backing"
	"sheepdog/sheep/store/drives"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/objfile"
	"sheepdog/sheep/store/space"
	"sheepdog/sheep/store/vfs"
)

// A creation with Write.From copies another object of the store, which must no longer change.
// XFS and Btrfs share the extents of the two files (reflink); elsewhere the store copies the
// bytes, if it can after its answer (lazyclone.go).
//
// This is a shortcut for the usual case. In every other the answer is
// sheep.ErrNotSupported, and the gateway sends the whole object.

// A cloner makes whole copies from other ones.
type cloner struct {
	drives  *drives.Set
	files   *objfile.Factory
	space   *space.Budget
	table   *table
	lazy    *lazyClones
	objects *objects
}

// clone makes the whole copy c from w.From, with w laid over it.
func (cl *cloner) clone(c Copy, w sheep.Write) (commit Commit, err error) {
	from, redundant := w.From.ID, w.From.Policy.Width() > 1
	w.From = nil
	pinned, _ := cl.table.acquire(from) // keeps the file open
	defer cl.table.release(pinned)
	var source *objfile.File
	if err = cl.objects.withFile(from, func(f *objfile.File) error { source = f; return nil }); err == nil {
		commit, err = cl.cloneFile(c, pinned, source, &w, redundant)
	}
	if err != nil { // a damaged source must not make the new copy bad
		return Commit{}, fmt.Errorf("%w: create %v from %v: %v", sheep.ErrNotSupported, c.ID, from, err)
	}
	return commit, nil
}

// cloneFile is clone with the open file of the object from.
func (cl *cloner) cloneFile(c Copy, from *object, source *objfile.File, w *sheep.Write, redundant bool) (Commit, error) {
	o, err := cl.objects.lockForWrite(c.ID, w)
	if err != nil {
		return Commit{}, err
	}
	defer cl.objects.unlock(o)
	if _, err := cl.objects.open(o); !vfs.IsMissing(err) || cl.drives.Has(c.ID) {
		return Commit{}, os.ErrExist
	}
	if size, _ := source.Size(); size != int64(c.Size) || source.Strip != nil || checkRange(w, c.Size) != nil {
		return Commit{}, sheep.ErrInvalid
	}
	d, err := cl.drives.Choose(c.ID, func(d *drives.Drive) error { return cl.space.AdmitNew(d, c.ID, int(c.Size)) })
	if err != nil {
		return Commit{}, err
	}
	// The caller holds another object's mutex, so it must not wait for that of from.
	nearby := d == source.Drive && from.mu.TryLock()
	if nearby {
		defer from.mu.Unlock()
		nearby = from.file == source && !cl.lazy.has(from)
	}
	if nearby && redundant && cl.admitLazy(from, w) {
		return cl.cloneLazily(o, c, from, w)
	}
	f, temp, err := cl.makeClone(d, c, w, func(f *objfile.File, temp string) error {
		if nearby {
			if err := cl.reflink(f, temp, from); !errors.Is(err, errors.ErrUnsupported) {
				return err
			}
		}
		return vfs.CopySparse(f, source, int64(c.Size))
	})
	if err != nil {
		return Commit{}, err
	}
	return cl.objects.publishUnsynced(o, c, f, temp, &journal.Record{Kind: journal.Touched, ID: c.ID, Epoch: c.Epoch})
}

// makeClone is makeFile for a file that gets its content from inherit, with w laid over it.
func (cl *cloner) makeClone(d *drives.Drive, c Copy, w *sheep.Write, inherit func(f *objfile.File, temp string) error) (*objfile.File, string, error) {
	f, temp, err := cl.files.Make(d, c, func(vfs.File) error { return nil })
	if err != nil {
		return nil, "", err
	}
	if err = inherit(f, temp); err == nil {
		err = apply(f, w)
	}
	if err != nil {
		return nil, "", f.Abandon(temp, err)
	}
	return f, temp, nil
}

// reflink makes the empty file f share the extents of from, whose mutex the caller holds. It
// reads nothing, so f takes the checksums over, and damage in the source stays detectable.
func (cl *cloner) reflink(f *objfile.File, name string, from *object) error {
	err := from.file.Overlay.WriteOut()
	if err == nil {
		err = f.Drive.FS.Reflink(cl.drives.PathOn(f.Drive, from.id, drives.WholeCopy), name)
	}
	if err == nil {
		f.Reflinked = true
		f.CopySums(from.file.File)
	}
	return err
}

// admitLazy reports whether a clone of from may be lazy; the caller must then call cloneLazily.
// A replay must find the source's content, and space for all lazy clones. The spare files
// cover them.
func (cl *cloner) admitLazy(from *object, w *sheep.Write) bool {
	cl.table.mu.Lock()
	_, wasBad := cl.table.bad[from.id] // and is so again after a crash
	replayable := !wasBad && !from.direct && w.Zero == 0 && len(w.Data) <= journal.MaxData
	cl.table.mu.Unlock()
	if !replayable {
		return false
	}
	if !cl.space.AdmitLazy(from.file.Drive, cl.lazy.bytes.Add(int64(from.size))) {
		cl.lazy.bytes.Add(-int64(from.size))
		return false
	}
	return true
}

// cloneLazily makes o a lazy clone of from. The caller holds both mutexes.
func (cl *cloner) cloneLazily(o *object, c Copy, from *object, w *sheep.Write) (commit Commit, err error) {
	f, temp, err := cl.makeLazyFile(c, from, w)
	if err == nil {
		r := journal.Record{Kind: journal.Clone, ID: c.ID, Epoch: c.Epoch, Off: w.Off, Arg: uint64(from.id), Data: w.Data}
		commit, err = cl.objects.publishUnsynced(o, c, f, temp, &r)
	}
	if o.file == nil { // a published file needs its source even after an error
		cl.lazy.bytes.Add(-int64(c.Size))
		return Commit{}, err
	}
	lazy := new(lazyClone)
	lazy.clone, _ = cl.table.acquire(o.id)
	lazy.source, _ = cl.table.acquire(from.id)
	lazy.finish = sync.OnceValue(func() error {
		if err := cl.lazy.retire(o, commit.seq); err != nil {
			return err // the journal has failed, and the next start needs the source
		}
		cl.lazy.remove(lazy)
		cl.lazy.bytes.Add(-int64(c.Size))
		cl.table.release(o)
		cl.table.release(from)
		return nil
	})
	cl.lazy.add(lazy)
	return commit, err
}

// makeLazyFile is makeClone on the drive of from, without copying.
func (cl *cloner) makeLazyFile(c Copy, from *object, w *sheep.Write) (*objfile.File, string, error) {
	return cl.makeClone(from.file.Drive, c, w, func(f *objfile.File, temp string) error {
		if err := cl.reflink(f, temp, from); !errors.Is(err, errors.ErrUnsupported) {
			return err
		}
		backed, err := backing.New(f.Overlay.File, int64(c.Size), from.file.File)
		if err == nil {
			f.Overlay.File = backed
			f.CopySums(from.file.File)
		}
		return err
	})
}
