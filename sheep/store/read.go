package store

import (
	"crypto/sha1"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"sheepdog/sheep"
)

// Info is what the store knows of an object without reading it.
type Info struct {
	Size       uint32
	WriteEpoch sheep.Epoch // of the latest write; 0 if C wrote it
}

// Read fills p from offset off of a whole copy of size bytes. Bytes past that size read as
// zero. The error is sheep.ErrIO for a strip and for a damaged copy. It is
// sheep.ErrNoObject if there is no file. Read does not order itself against a concurrent
// write to the same bytes; the gateway does that.
func (d *Disks) Read(id sheep.ObjectID, size uint32, p []byte, off uint32) error {
	return d.withFile(id, func(f *objectFile) error {
		if f.strip != nil {
			return errIsStrip
		}
		return f.read(size, p, off)
	})
}

// withFile calls read with the object's file, without the object's mutex. If read returns
// os.ErrClosed, the file was replaced or removed meanwhile, and withFile starts over.
func (d *Disks) withFile(id sheep.ObjectID, read func(*objectFile) error) error {
	if err := d.enter(); err != nil {
		return err
	}
	defer d.leave()
	o, f := d.table.acquire(id)
	defer d.release(o)
	for ; ; f = nil {
		var err error
		if f == nil {
			o.mu.Lock()
			f, err = d.openObject(o)
			o.mu.Unlock()
		}
		if err == nil {
			err = read(f)
		}
		if err == nil {
			return nil
		}
		if f == nil || !errors.Is(err, os.ErrClosed) {
			return failure("read", id, err)
		}
	}
}

// read fills p from offset off. Files have their whole size from the start, so a file that
// ends before size is damaged.
func (f *objectFile) read(size uint32, p []byte, off uint32) error {
	n, err := f.ReadAt(p, int64(off))
	if err != io.EOF {
		return err
	}
	if end := uint64(off) + uint64(n); n < len(p) && end < uint64(size) {
		return fmt.Errorf("its file ends at %d of %d bytes", end, size)
	}
	clear(p[n:])
	return nil
}

// Stat returns the size and write epoch of the object's file, even of a bad one. The error
// is sheep.ErrNoObject if there is no file.
func (d *Disks) Stat(id sheep.ObjectID) (Info, error) {
	if err := d.enter(); err != nil {
		return Info{}, err
	}
	defer d.leave()
	return d.stat(id)
}

// stat does not keep the file open, or a listing would evict the files in use.
func (d *Disks) stat(id sheep.ObjectID) (Info, error) {
	o, f := d.table.acquire(id)
	defer d.release(o)
	if f != nil {
		d.table.mu.Lock()
		defer d.table.mu.Unlock()
		if o.file != nil {
			return Info{Size: o.size, WriteEpoch: o.epoch}, nil
		}
		return Info{}, fmt.Errorf("stat %v: %w", id, sheep.ErrNoObject)
	}
	o.mu.Lock() // keeps the name of the file
	defer o.mu.Unlock()
	file, err := d.fs.Open(d.objectPath(id), 0)
	if err != nil {
		return Info{}, failure("stat", id, err)
	}
	defer file.Close()
	info, err := readInfo(file)
	if err != nil {
		return Info{}, failure("stat", id, err)
	}
	return info, nil
}

// Has reports whether the object directory has a file of the object.
func (d *Disks) Has(id sheep.ObjectID) bool {
	_, err := d.present(id)
	return err == nil
}

// present is Stat that also notices an open file without a name.
func (d *Disks) present(id sheep.ObjectID) (Info, error) {
	info, err := d.Stat(id)
	if err != nil || d.checkPresent(id) == nil {
		return info, err
	}
	o, err := d.lockObject(id) // a replacement may just be changing the name
	if err != nil {
		return Info{}, err
	}
	defer d.unlockObject(o)
	return info, d.checkPresent(id)
}

// checkPresent returns sheep.ErrNoObject if the directory has no file of the object.
func (d *Disks) checkPresent(id sheep.ObjectID) error {
	switch ok, err := d.fs.Exists(d.objectPath(id)); {
	case err != nil:
		return failure("look for", id, err)
	case !ok:
		return fmt.Errorf("the file of %v is gone: %w", id, sheep.ErrNoObject)
	}
	return nil
}

// Vanished reports whether somebody else has removed a file that the store has open.
func (d *Disks) Vanished(id sheep.ObjectID) bool {
	o, err := d.lockObject(id)
	if err != nil {
		return false
	}
	defer d.unlockObject(o)
	return o.file != nil && errors.Is(d.checkPresent(id), sheep.ErrNoObject)
}

// IDs returns the ids of all copies and strips that are not below from, ascending. It may
// miss objects that come or go meanwhile. Each call lists and sorts the directory, so it
// does not belong on the path of a client's request.
func (d *Disks) IDs(from sheep.ObjectID) ([]sheep.ObjectID, error) {
	if err := d.enter(); err != nil {
		return nil, err
	}
	defer d.leave()
	return d.ids(from)
}

func (d *Disks) ids(from sheep.ObjectID) ([]sheep.ObjectID, error) {
	names, err := d.fs.List(objectDir)
	if err != nil {
		return nil, fmt.Errorf("list the objects: %w: %w", sheep.ErrIO, err)
	}
	ids := make([]sheep.ObjectID, 0, len(names))
	for _, name := range names {
		if id, p, ok := parseName(name); ok && !ignored(id, p) && id >= from {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids), nil // a replacement has two files for a moment
}

// Space returns the bytes that objects may take in total, and the free part of them. The
// trash counts as free. Space looks at every file, so it is slow.
func (d *Disks) Space() (total, free uint64) {
	if d.enter() != nil {
		return 0, 0
	}
	defer d.leave()
	_, free, err := d.fs.Space()
	used, usedErr := d.fs.Used(objectDir)
	if err := errors.Join(err, usedErr); err != nil {
		d.log.Error("the space that is used and free is not known", "err", err)
	}
	free += d.trashed()
	return used + free, free
}

// Digest returns the SHA-1 of the object's file, without staged writes. It bypasses the
// page cache unless the object is in the intent log. The error is sheep.ErrIO if a
// checksum does not match.
func (d *Disks) Digest(id sheep.ObjectID) ([sha1.Size]byte, error) {
	info, err := d.present(id)
	if err != nil {
		return [sha1.Size]byte{}, err
	}
	if !d.InIntentLog(id) {
		d.forgetCached(id)
	}
	h := sha1.New()
	buf := make([]byte, min(info.Size, 256<<10))
	for off := uint32(0); off < info.Size; {
		n := min(uint32(len(buf)), info.Size-off)
		if err := d.withFile(id, func(f *objectFile) error { return f.read(info.Size, buf[:n], off) }); err != nil {
			return [sha1.Size]byte{}, fmt.Errorf("digest: %w", err)
		}
		h.Write(buf[:n])
		off += n
	}
	return [sha1.Size]byte(h.Sum(nil)), nil
}

// forgetCached drops the object from the page cache, if the kernel allows it.
func (d *Disks) forgetCached(id sheep.ObjectID) {
	if err := d.withFile(id, (*objectFile).Forget); err != nil {
		d.log.Debug("an object is compared as it is in memory", "oid", id, "err", err)
	}
}
