package store

import (
	"encoding/hex"
	"path"
	"strconv"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/store/catalog"
	"sheepdog/sheep/store/vfs"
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

func isObjectName(name string) bool {
	id, p, ok := parseName(name)
	return ok && !isCodedAttr(id, p)
}

// In the plain layout all files are in the object directory. The tree layout has metaDir
// below it, and one directory for each low byte of a VDI's number.
const metaDir = "meta"

// objectDirs returns the directories that hold the files in a layout.
func (k *disk) objectDirs(tree bool) []string {
	if !tree {
		return []string{k.root}
	}
	dirs := []string{path.Join(k.root, metaDir)}
	for i := range 256 {
		dirs = append(dirs, path.Join(k.root, hexByte(byte(i))))
	}
	return dirs
}

func hexByte(b byte) string { return hex.EncodeToString([]byte{b}) }

// pathOn returns the name of a part of an object on k.
func (d *Disks) pathOn(k *disk, id sheep.ObjectID, p part) string {
	switch kind := id.Kind(); {
	case !d.tree.Load():
		return path.Join(k.root, p.name(id))
	case kind == sheep.KindInode, kind == sheep.KindVMState, kind == sheep.KindAttr:
		return path.Join(k.root, metaDir, p.name(id))
	}
	return path.Join(k.root, hexByte(byte(id.VDI())), p.name(id))
}

// eachFile calls fn for the object files on k, until it returns an error.
func (d *Disks) eachFile(k *disk, fn func(sheep.ObjectID, part) error) error {
	for _, dir := range k.objectDirs(d.tree.Load()) {
		names, err := k.fs.List(dir)
		for _, name := range names {
			if id, p, ok := parseName(name); ok && err == nil {
				err = fn(id, p)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (k *disk) entry(p part, epoch sheep.Epoch) catalog.Entry {
	return catalog.Entry{Disk: k.number, Part: uint16(p), Epoch: epoch}
}

// partOf returns wholeCopy also for an object without a file.
func (d *Disks) partOf(id sheep.ObjectID) part {
	e, _ := d.catalog.Lookup(id)
	return part(e.Part)
}

// locate returns the disk and the name of the object's file. They change only under the
// object's mutex.
func (d *Disks) locate(id sheep.ObjectID) (*disk, string) {
	e, known := d.catalog.Lookup(id)
	if !known {
		return d.nowhere, ""
	}
	k := d.member(e.Disk)
	return k, d.pathOn(k, id, part(e.Part))
}

// openNamed opens the file that has the object's name. A file that the catalog names
// is lost if it is missing.
func (d *Disks) openNamed(id sheep.ObjectID) (vfs.File, *disk, error) {
	k, name := d.locate(id)
	f, err := k.fs.Open(name, 0)
	if isMissing(err) && k != d.nowhere {
		err = diskFault(err)
	}
	return f, k, err
}

// exists reports whether a working disk has a file of the object.
func (d *Disks) exists(id sheep.ObjectID) (bool, error) {
	if k, name := d.locate(id); k.works() {
		return k.fs.Exists(name)
	}
	return false, nil
}

func (d *Disks) objectsOn(k *disk) []sheep.ObjectID {
	return d.catalog.Select(func(_ sheep.ObjectID, e catalog.Entry) bool { return e.Disk == k.number })
}
