package store

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/store/checksum"
	"sheepdog/sheep/store/vfs"
)

// Trashed lists at most limit objects in the trash, ascending from the key from. With
// inodes it lists only inodes. Without, it expects a restore and protects the family of
// from for a minute.
func (d *Disks) Trashed(from TrashKey, inodes bool, limit int) []Trashed {
	t := &d.trash
	var list []Trashed
	t.mu.Lock()
	if !inodes {
		t.asked[from.Family] = time.Now()
	}
	for key, e := range t.held {
		if key.compare(from) >= 0 && (!inodes || key.ID.Kind() == sheep.KindInode) {
			list = append(list, e)
		}
	}
	t.mu.Unlock()
	slices.SortFunc(list, func(a, b Trashed) int { return a.compare(b.TrashKey) })
	return list[:min(len(list), limit)]
}

// KeptFor returns how long the trash keeps an object at most.
func (d *Disks) KeptFor() time.Duration { return d.trash.keep }

// ReadTrash fills p from offset off of a copy or strip in the trash. Bytes past its end
// read as zero. The error is sheep.ErrNoObject if the trash does not have it.
func (d *Disks) ReadTrash(key TrashKey, p []byte, off uint32) error {
	if err := d.enter(); err != nil {
		return err
	}
	defer d.leave()
	e, ok := d.trash.find(key)
	if !ok {
		return fmt.Errorf("object %v is not in the trash: %w", key.ID, sheep.ErrNoObject)
	}
	if key.ID.Kind() == sheep.KindData {
		d.trash.ask(key.Family)
	}
	f, _, err := d.openTrashed(e)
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
func (d *Disks) openTrashed(e Trashed) (f vfs.File, size uint32, err error) {
	d.trash.naming.Lock()
	if now, ok := d.trash.find(e.TrashKey); ok {
		e = now // an unplug may have moved the file
	}
	file, err := e.disk.fs.Open(d.trash.pathOf(e), 0)
	d.trash.naming.Unlock()
	if err != nil {
		return nil, 0, err
	}
	info, err := readInfo(file)
	if err == nil {
		f, err = checksum.Open(file, info.Size, d.era)
	}
	if err != nil {
		return nil, 0, errors.Join(err, file.Close())
	}
	return f, info.Size, nil
}

// TrashedStrip returns the label and the size in bytes of a strip in the trash. The error is
// sheep.ErrNoObject if the trash has nothing or a whole copy under the key.
func (d *Disks) TrashedStrip(key TrashKey) (label sheep.StripLabel, size uint32, err error) {
	if err := d.enter(); err != nil {
		return label, 0, err
	}
	defer d.leave()
	e, ok := d.trash.find(key)
	if !ok || e.part == wholeCopy {
		return label, 0, fmt.Errorf("no strip of %v is in the trash: %w", key.ID, sheep.ErrNoObject)
	}
	f, size, err := d.openTrashed(e)
	if err != nil {
		return label, 0, failure("read from the trash", key.ID, err)
	}
	defer f.Close()
	label, _, err = d.readLabel(f, e.part)
	if err != nil {
		return label, 0, failure("read from the trash", key.ID, err)
	}
	return label, size, nil
}
