package store

import (
	"crypto/sha1"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/store/catalog"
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
// is sheep.ErrNoObject if there is no file. It is sheep.ErrIO if the file was lost with its
// disk, and an upper bound of the write epoch comes with it.
func (d *Disks) Stat(id sheep.ObjectID) (Info, error) {
	if err := d.enter(); err != nil {
		return Info{}, err
	}
	defer d.leave()
	info, err := d.stat(id)
	if errors.Is(err, errDisk) {
		e, _ := d.catalog.Lookup(id)
		info.WriteEpoch = e.Epoch
	}
	return info, err
}

// stat does not keep the file open, or a listing would evict the files in use.
func (d *Disks) stat(id sheep.ObjectID) (Info, error) {
	o, f := d.table.acquire(id)
	defer d.release(o)
	if f != nil && f.disk.works() {
		d.table.mu.Lock()
		info, open := Info{Size: o.size, WriteEpoch: o.epoch}, o.file != nil
		d.table.mu.Unlock()
		if open {
			return info, nil
		}
	}
	o.mu.Lock() // keeps the name of the file
	defer o.mu.Unlock()
	file, _, err := d.openNamed(id)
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

// checkPresent returns sheep.ErrNoObject if the directory has no file of the object, and
// sheep.ErrIO if the file is lost.
func (d *Disks) checkPresent(id sheep.ObjectID) error {
	switch ok, err := d.exists(id); {
	case err != nil:
		return failure("look for", id, err)
	case !ok && d.catalogued(id):
		return diskFault(fmt.Errorf("the file of %v is lost", id))
	case !ok:
		return fmt.Errorf("the file of %v is gone: %w", id, sheep.ErrNoObject)
	}
	return nil
}

func (d *Disks) catalogued(id sheep.ObjectID) bool {
	_, ok := d.catalog.Lookup(id)
	return ok
}

// checkSameFile returns sheep.ErrIO if the object's name belongs to another file than the
// open one. The next start would use that other file.
func (d *Disks) checkSameFile(id sheep.ObjectID) error {
	o, err := d.lockObject(id)
	if err != nil {
		return err
	}
	defer d.unlockObject(o)
	return d.checkSameFileLocked(o)
}

func (d *Disks) checkSameFileLocked(o *object) error {
	if o.file == nil {
		return nil
	}
	named, _, err := d.openNamed(o.id)
	if err != nil {
		return failure("open", o.id, err)
	}
	defer named.Close()
	want, err1 := o.file.Inode()
	got, err2 := named.Inode()
	if err = errors.Join(err1, err2); err == nil && got != want {
		err = errors.New("somebody has replaced its file")
	}
	if err != nil {
		return failure("look at", o.id, err)
	}
	return nil
}

// Vanished reports whether the disk of an object works, and its file is gone.
func (d *Disks) Vanished(id sheep.ObjectID) bool {
	if d.enter() != nil {
		return false
	}
	defer d.leave()
	k, _ := d.locate(id)
	ok, err := d.exists(id)
	return err == nil && !ok && k.works()
}

// IDs returns the ids of all copies and strips that are not below from, ascending, the
// lost ones included. Each call sorts all objects, so
// it does not belong on the path of a client's request.
func (d *Disks) IDs(from sheep.ObjectID) ([]sheep.ObjectID, error) {
	if err := d.enter(); err != nil {
		return nil, err
	}
	defer d.leave()
	return d.ids(from), nil
}

func (d *Disks) ids(from sheep.ObjectID) []sheep.ObjectID {
	ids := d.catalog.Select(func(id sheep.ObjectID, _ catalog.Entry) bool { return id >= from })
	slices.Sort(ids)
	return ids
}

// Digest returns the SHA-1 of the object's file, without staged writes. It bypasses the
// page cache unless the object is in the intent log. The error is sheep.ErrIO if a
// checksum does not match, or if somebody has replaced the file while it is open.
func (d *Disks) Digest(id sheep.ObjectID) ([sha1.Size]byte, error) {
	info, err := d.present(id)
	if err == nil {
		err = d.checkSameFile(id)
	}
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
