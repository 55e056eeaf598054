package drives

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/vfs"
)

// C Sheepdog erasure-codes the attributes of a coded VDI, and this daemon replicates them. The
// strips of attributes are therefore no objects of the store. It only keeps their files, until
// the node has converted them. Before a stop the node leaves such strips for C.

// isCodedAttr reports whether a file is the strip of an attribute.
func isCodedAttr(id sheep.ObjectID, p Part) bool {
	return p != WholeCopy && id.Kind() == sheep.KindAttr
}

// Coded has the strips of attributes that the start has found.
type Coded struct {
	drives *Set // set once

	mu    sync.Mutex
	files map[sheep.ObjectID]codedFile // guarded by mu
}

type codedFile struct {
	drive *Drive
	part  Part
}

func (c *Coded) add(id sheep.ObjectID, f codedFile) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.files == nil {
		c.files = make(map[sheep.ObjectID]codedFile)
	}
	c.files[id] = f
}

func (c *Coded) all() map[sheep.ObjectID]codedFile {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.files)
}

func (c *Coded) forget() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.files = nil
}

// settle removes the older file of each attribute that has a copy and a strip. The strip
// is the newer one if C has used the store.
func (c *Coded) settle(last storedir.LastUse) error {
	for id := range c.all() {
		var err error
		switch d, name := c.drives.Locate(id); {
		case d == c.drives.nowhere:
		case last == storedir.UsedByC:
			err = d.Remove(name)
			c.drives.Catalog.Delete(id)
		default:
			err = c.DropCodedAttr(id)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// CodedAttrs returns the attributes of which C Sheepdog has left a strip, ascending.
func (c *Coded) CodedAttrs() []sheep.ObjectID { return slices.Sorted(maps.Keys(c.all())) }

// ReadCodedAttr fills p from the start of such a strip, and returns its index.
func (c *Coded) ReadCodedAttr(id sheep.ObjectID, p []byte) (index uint8, err error) {
	c.mu.Lock()
	file, ok := c.files[id]
	c.mu.Unlock()
	if !ok {
		return 0, fmt.Errorf("strip of attribute %v: %w", id, sheep.ErrNoObject)
	}
	f, err := file.drive.FS.Open(c.drives.PathOn(file.drive, id, file.part), 0)
	if err == nil {
		_, err = f.ReadAt(p, 0)
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		return 0, fmt.Errorf("read the strip of attribute %v: %w", id, Classify(err))
	}
	return file.part.Index(), nil
}

// DropCodedAttr removes such a strip, if there is one.
func (c *Coded) DropCodedAttr(id sheep.ObjectID) error {
	c.mu.Lock()
	f, ok := c.files[id]
	delete(c.files, id)
	c.mu.Unlock()
	if !ok {
		return nil
	}
	return vfs.IgnoreMissing(f.drive.Remove(c.drives.PathOn(f.drive, id, f.part)))
}

// LeaveCodedAttr durably writes a strip of size bytes, which begins with data, beside the copy of
// an attribute. The next start removes it, unless C Sheepdog has used the store.
func (c *Coded) LeaveCodedAttr(id sheep.ObjectID, index uint8, data []byte, size uint32) error {
	d, _ := c.drives.Locate(id)
	return vfs.ReplaceFile(d.FS, c.drives.PathOn(d, id, StripPart(index)), os.O_CREATE|os.O_TRUNC, func(f vfs.File) error {
		return cmp.Or(f.Truncate(int64(size)), vfs.WriteSparse(f, data, 0))
	})
}
