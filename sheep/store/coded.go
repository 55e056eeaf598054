package store

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/store/vfs"
)

// C Sheepdog erasure-codes the attributes of a coded VDI, and this daemon replicates them. The
// strips of attributes are therefore no objects of the store. It only keeps their files, until
// the node has converted them. Before a stop the node leaves such strips for C.

// isCodedAttr reports whether a file is the strip of an attribute.
func isCodedAttr(id sheep.ObjectID, p part) bool {
	return p != wholeCopy && id.Kind() == sheep.KindAttr
}

// codedAttrs has the strips of attributes that the start has found.
type codedAttrs struct {
	mu    sync.Mutex
	files map[sheep.ObjectID]codedFile // guarded by mu
}

type codedFile struct {
	disk *disk
	part part
}

func (c *codedAttrs) add(id sheep.ObjectID, f codedFile) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.files == nil {
		c.files = make(map[sheep.ObjectID]codedFile)
	}
	c.files[id] = f
}

func (c *codedAttrs) all() map[sheep.ObjectID]codedFile {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.files)
}

func (c *codedAttrs) forget() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.files = nil
}

// settleCodedAttrs removes the older file of each attribute that has a copy and a strip. The strip
// is the newer one if C has used the store.
func (d *Disks) settleCodedAttrs(last lastUse) error {
	for id := range d.coded.all() {
		var err error
		switch k, name := d.locate(id); {
		case k == d.nowhere:
		case last == usedByC:
			err = k.remove(name)
			d.catalog.Delete(id)
		default:
			err = d.DropCodedAttr(id)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// CodedAttrs returns the attributes of which C Sheepdog has left a strip, ascending.
func (d *Disks) CodedAttrs() []sheep.ObjectID { return slices.Sorted(maps.Keys(d.coded.all())) }

// ReadCodedAttr fills p from the start of such a strip, and returns its index.
func (d *Disks) ReadCodedAttr(id sheep.ObjectID, p []byte) (index uint8, err error) {
	d.coded.mu.Lock()
	file, ok := d.coded.files[id]
	d.coded.mu.Unlock()
	if !ok {
		return 0, fmt.Errorf("strip of attribute %v: %w", id, sheep.ErrNoObject)
	}
	f, err := file.disk.fs.Open(d.pathOn(file.disk, id, file.part), 0)
	if err == nil {
		_, err = f.ReadAt(p, 0)
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		return 0, failure("read the strip of attribute", id, err)
	}
	return file.part.index(), nil
}

// DropCodedAttr removes such a strip, if there is one.
func (d *Disks) DropCodedAttr(id sheep.ObjectID) error {
	d.coded.mu.Lock()
	f, ok := d.coded.files[id]
	delete(d.coded.files, id)
	d.coded.mu.Unlock()
	if !ok {
		return nil
	}
	return ignoreMissing(f.disk.remove(d.pathOn(f.disk, id, f.part)))
}

// LeaveCodedAttr durably writes a strip of size bytes, which begins with data, beside the copy of
// an attribute. The next start removes it, unless C Sheepdog has used the store.
func (d *Disks) LeaveCodedAttr(id sheep.ObjectID, index uint8, data []byte, size uint32) error {
	k, _ := d.locate(id)
	return replaceFile(k.fs, d.pathOn(k, id, stripPart(index)), os.O_CREATE|os.O_TRUNC, func(f vfs.File) error {
		return cmp.Or(f.Truncate(int64(size)), writeSparse(f, data, 0))
	})
}
