package drives

import (
	"cmp"
	"encoding/hex"
	"path"
	"slices"
	"strconv"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/store/catalog"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/vfs"
)

// A Part says what a file holds of its object: a whole copy, or the strip with the
// index part-1.
type Part uint16

// WholeCopy is the part of a replicated object.
const WholeCopy Part = 0

// StripPart returns the part of the strip with that index.
func StripPart(index uint8) Part { return Part(index) + 1 }

// Index is the inverse of StripPart.
func (p Part) Index() uint8 { return uint8(p - 1) }

// Name returns the name that C Sheepdog gives to this part of the object.
func (p Part) Name(id sheep.ObjectID) string {
	if p == WholeCopy {
		return id.String()
	}
	return id.String() + "_" + strconv.Itoa(int(p.Index()))
}

// ParseName is the inverse of part.name.
func ParseName(name string) (id sheep.ObjectID, p Part, ok bool) {
	number, suffix, isStrip := strings.Cut(name, "_")
	id, err := sheep.ParseObjectID(number)
	if err != nil || !isStrip {
		return id, WholeCopy, err == nil
	}
	index, err := strconv.ParseUint(suffix, 10, 8)
	p = StripPart(uint8(index))
	return id, p, err == nil && p.Name(id) == name
}

func isObjectName(name string) bool {
	id, p, ok := ParseName(name)
	return ok && !isCodedAttr(id, p)
}

// In the plain layout all files are in the object directory. The tree layout has metaDir
// below it, and one directory for each low byte of a VDI's number.
const metaDir = "meta"

// objectDirs returns the directories that hold the files in a layout.
func (d *Drive) objectDirs(tree bool) []string {
	if !tree {
		return []string{d.root}
	}
	dirs := []string{path.Join(d.root, metaDir)}
	for i := range 256 {
		dirs = append(dirs, path.Join(d.root, hexByte(byte(i))))
	}
	return dirs
}

func hexByte(b byte) string { return hex.EncodeToString([]byte{b}) }

// PathOn returns the name of a part of an object on d.
func (s *Set) PathOn(d *Drive, id sheep.ObjectID, p Part) string {
	switch kind := id.Kind(); {
	case !s.tree.Load():
		return path.Join(d.root, p.Name(id))
	case kind == sheep.KindInode, kind == sheep.KindVMState, kind == sheep.KindAttr:
		return path.Join(d.root, metaDir, p.Name(id))
	}
	return path.Join(d.root, hexByte(byte(id.VDI())), p.Name(id))
}

// scan calls fn for the object files on d, until it returns an error. It removes the temporary files
// of the last run. It also makes the names durable, which a killed process may have left unsynced.
func (s *Set) scan(d *Drive, fn func(sheep.ObjectID, Part) error) error {
	isLeftover := func(name string) bool { return vfs.IsTemp(name) && beginsWithID(name) }
	for _, dir := range d.objectDirs(s.tree.Load()) {
		names, err := d.FS.List(dir)
		for i := 0; i < len(names) && err == nil; i++ {
			if id, p, ok := ParseName(names[i]); ok {
				err = fn(id, p)
			} else if isLeftover(names[i]) {
				err = d.FS.Remove(path.Join(dir, names[i]))
			}
		}
		if err != nil {
			return err
		}
		d.changed(dir)
	}
	return cmp.Or(vfs.RemoveMatching(d.FS, path.Join(d.root, storedir.StaleDir), isLeftover), d.syncDirs(s.log))
}

// Entry returns the catalog's entry for a file on d.
func (d *Drive) Entry(p Part, epoch sheep.Epoch) catalog.Entry {
	return catalog.Entry{Disk: d.Number, Part: uint16(p), Epoch: epoch}
}

// PartOf returns WholeCopy also for an object without a file.
func (s *Set) PartOf(id sheep.ObjectID) Part {
	e, _ := s.Catalog.Lookup(id)
	return Part(e.Part)
}

// Locate returns the drive and the name of the object's file. They change only under the
// object's mutex.
func (s *Set) Locate(id sheep.ObjectID) (*Drive, string) {
	e, known := s.Catalog.Lookup(id)
	if !known {
		return s.nowhere, ""
	}
	d := s.Member(e.Disk)
	return d, s.PathOn(d, id, Part(e.Part))
}

// OpenNamed opens the file that has the object's name. A file that the catalog names
// is lost if it is missing.
func (s *Set) OpenNamed(id sheep.ObjectID) (vfs.File, *Drive, error) {
	d, name := s.Locate(id)
	f, err := d.FS.Open(name, 0)
	if vfs.IsMissing(err) && d != s.nowhere {
		err = Fault(err)
	}
	return f, d, err
}

// Exists reports whether a working drive has a file of the object.
func (s *Set) Exists(id sheep.ObjectID) (bool, error) {
	if d, name := s.Locate(id); d.Works() {
		return d.FS.Exists(name)
	}
	return false, nil
}

// ObjectsOn returns the objects whose files are on d, in no order.
func (s *Set) ObjectsOn(d *Drive) []sheep.ObjectID {
	return s.Catalog.Select(func(_ sheep.ObjectID, e catalog.Entry) bool { return e.Disk == d.Number })
}

// Has reports whether the catalog names a file of the object, even a lost one.
func (s *Set) Has(id sheep.ObjectID) bool {
	_, ok := s.Catalog.Lookup(id)
	return ok
}

// IDs returns the objects of the catalog that are not below from, ascending.
func (s *Set) IDs(from sheep.ObjectID) []sheep.ObjectID {
	ids := s.Catalog.Select(func(id sheep.ObjectID, _ catalog.Entry) bool { return id >= from })
	slices.Sort(ids)
	return ids
}

// Misplaced returns the objects that are not on their preferred drive, except the lost ones.
func (s *Set) Misplaced() []sheep.ObjectID {
	if !s.Several() {
		return nil
	}
	return slices.DeleteFunc(s.IDs(0), func(id sheep.ObjectID) bool {
		d, _ := s.Locate(id)
		return !d.Works() || d.Active() && slices.Index(s.preferred(id), d) == 0
	})
}

// TempPath returns a name under which to make the file of an object.
func (s *Set) TempPath(d *Drive, id sheep.ObjectID) string {
	return s.PathOn(d, id, WholeCopy) + "." + strconv.FormatUint(s.temps.Add(1), 16) + vfs.TempSuffix
}
