package store

import (
	"errors"
	"path"
	"strconv"
	"strings"
	"sync"

	"sheepdog/sheep"
)

// A part says what a file holds of its object: a whole copy, or the strip with the
// index part-1.
type part uint16

const wholeCopy part = 0

func stripPart(index uint8) part { return part(index) + 1 }

func (p part) index() uint8 { return uint8(p - 1) }

// name returns the name that C Sheepdog gives to this part of the object.
func (p part) name(id sheep.ObjectID) string {
	if p == wholeCopy {
		return id.String()
	}
	return id.String() + "_" + strconv.Itoa(int(p.index()))
}

func (p part) path(id sheep.ObjectID) string { return objectDir + "/" + p.name(id) }

// parseName is the inverse of part.name.
func parseName(name string) (id sheep.ObjectID, p part, ok bool) {
	number, suffix, isStrip := strings.Cut(name, "_")
	id, err := sheep.ParseObjectID(number)
	if err != nil || !isStrip {
		return id, wholeCopy, err == nil
	}
	index, err := strconv.ParseUint(suffix, 10, 8)
	p = stripPart(uint8(index))
	return id, p, err == nil && p.name(id) == name
}

// ignored reports whether the store leaves such a file alone. C Sheepdog erasure-codes
// the attributes of a coded VDI, and this daemon replicates them.
func ignored(id sheep.ObjectID, p part) bool { return p != wholeCopy && id.Kind() == sheep.KindAttr }

// A partIndex remembers which objects are strips, because a file's name does not follow
// from the id alone. An entry changes only under the mutex of its object.
type partIndex struct {
	mu     sync.Mutex
	strips map[sheep.ObjectID]part
}

// of returns wholeCopy also for an object without a file.
func (x *partIndex) of(id sheep.ObjectID) part {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.strips[id]
}

func (x *partIndex) set(id sheep.ObjectID, p part) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if p == wholeCopy {
		delete(x.strips, id)
	} else {
		x.strips[id] = p
	}
}

func (x *partIndex) reset() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.strips = make(map[sheep.ObjectID]part)
}

// objectPath returns the present name of the object's file.
func (d *Disks) objectPath(id sheep.ObjectID) string { return d.parts.of(id).path(id) }

// loadParts fills the index from the object directory, and leaves one file per object.
func (d *Disks) loadParts(clean bool) error {
	names, err := d.fs.List(objectDir)
	if err != nil {
		return err
	}
	d.parts.reset()
	seen := make(map[sheep.ObjectID]bool, len(names))
	attributes := 0
	for _, name := range names {
		switch id, p, ok := parseName(name); {
		case !ok:
		case ignored(id, p):
			attributes++
		case seen[id]:
			err = errors.Join(err, d.dropDuplicate(name, clean), d.fs.SyncDir(objectDir))
		default:
			seen[id] = true
			d.parts.set(id, p)
		}
	}
	if attributes > 0 {
		d.log.Warn("erasure-coded VDI attributes of C Sheepdog are ignored: set them again", "files", attributes)
	}
	return err
}

// dropDuplicate takes an object's second file out of the object directory. After a crash
// the two are the old and the new file of an unanswered replacement: both are complete,
// so either may stay. After a clean stop the file is not ours to delete.
func (d *Disks) dropDuplicate(name string, clean bool) error {
	if !clean {
		return d.fs.Remove(path.Join(objectDir, name))
	}
	d.log.Warn("an object has two files: one moves to "+staleDir, "file", name)
	return d.fs.Rename(path.Join(objectDir, name), path.Join(staleDir, name+".0"))
}
