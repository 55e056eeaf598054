package drives

import (
	"errors"
	"fmt"
	"os"
	"path"
	"strings"
	"syscall"

	"sheepdog/sheep"
	"sheepdog/sheep/store/catalog"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/vfs"
)

// SetLayout chooses the layout by the name that it has in the config file.
func (s *Set) SetLayout(layout string) error {
	if layout != "" && layout != "plain" && layout != "tree" {
		return fmt.Errorf("the store has the unknown layout %q", layout)
	}
	s.tree.Store(layout == "tree")
	return nil
}

// makeDirs durably makes the directories of the layout on d.
func (s *Set) makeDirs(d *Drive) error {
	for _, dir := range append([]string{d.root, path.Join(d.root, storedir.StaleDir)}, d.objectDirs(s.tree.Load())...) {
		if err := d.FS.Mkdir(dir); err != nil {
			return err
		}
	}
	return errors.Join(d.FS.SyncDir("."), d.FS.SyncDir(d.root))
}

// probeAttr finds out whether the drive can keep extended attributes.
func (d *Drive) probeAttr() error {
	name := path.Join(d.root, "xattr"+vfs.TempSuffix)
	f, err := d.FS.Open(name, os.O_CREATE|os.O_TRUNC)
	if err != nil {
		return err
	}
	err = f.SetAttr("user.sheep.probe", []byte{1, 0, 0, 0})
	if errors.Is(err, syscall.EOPNOTSUPP) {
		err = fmt.Errorf("the file system does not keep user extended attributes: mount it with user_xattr or use another one: %w", err)
	}
	return errors.Join(err, f.Close(), d.FS.Remove(name))
}

// beginsWithID reports whether name is that of an object's file, with or without a suffix.
func beginsWithID(name string) bool {
	name, _, _ = strings.Cut(name, ".")
	_, _, ok := ParseName(name)
	return ok
}

// Wipe removes all files of objects, and changes to layout. The catalog is empty already.
func (s *Set) Wipe(layout string) error {
	s.coded.forget()
	if err := s.SetLayout(layout); err != nil {
		return err
	}
	for _, d := range s.Working() {
		if err := s.GiveUp(d, s.wipeDrive(d)); err != nil {
			return err
		}
	}
	return nil
}

// wipeDrive removes the objects of both layouts, and makes the directories of the present
// one. It leaves other files alone, because a drive may be any directory.
func (s *Set) wipeDrive(d *Drive) error {
	err := vfs.RemoveMatching(d.FS, d.root, beginsWithID)
	for _, dir := range d.objectDirs(true) {
		if there, _ := d.FS.Exists(dir); there {
			err = errors.Join(err, vfs.RemoveMatching(d.FS, dir, beginsWithID))
			_ = d.FS.Remove(dir) // it stays if it has other files
		}
	}
	for _, dir := range []string{path.Join(d.root, storedir.StaleDir), d.Private(storedir.DamagedDir)} {
		err = errors.Join(err, vfs.EmptyDir(d.FS, dir))
	}
	return errors.Join(err, s.cfg.Trash.Empty(d), s.makeDirs(d))
}

// VitalName returns a name in the store directory without which the store cannot go on.
func (s *Set) VitalName() string {
	if s.Several() {
		return storedir.CatalogFile
	}
	return storedir.ObjectDir
}

// damagedPath returns where a clean stop puts the file of a bad object.
func (d *Drive) damagedPath(id sheep.ObjectID, p Part) string {
	return d.Private(storedir.DamagedDir) + "/" + p.Name(id)
}

// Quarantined returns the files that quarantine has moved.
func (s *Set) Quarantined() (map[sheep.ObjectID]catalog.Entry, error) {
	entries := make(map[sheep.ObjectID]catalog.Entry)
	for _, d := range s.Working() {
		names, err := d.FS.List(d.Private(storedir.DamagedDir))
		if err := s.GiveUp(d, vfs.IgnoreMissing(err)); err != nil {
			return nil, err
		}
		for _, name := range names {
			if id, p, ok := ParseName(name); ok {
				entries[id] = d.Entry(p, 0)
			}
		}
	}
	return entries, nil
}

// Unquarantine moves the quarantined file e back into the object directory.
func (s *Set) Unquarantine(id sheep.ObjectID, e catalog.Entry) error {
	was, _ := s.Catalog.Lookup(id)
	d, p := s.Member(e.Disk), Part(e.Part)
	s.Catalog.Set(id, d.Entry(p, was.Epoch))
	return s.GiveUp(d, d.Rename(d.damagedPath(id, p), s.PathOn(d, id, p)))
}

// Quarantine moves the files of bad objects out of the object directory. C cannot read our
// list, but it recovers missing copies. The list stays. The caller syncs the names.
func (s *Set) Quarantine(bad []sheep.ObjectID) error {
	for _, id := range bad {
		d, name := s.Locate(id)
		err := d.FS.Mkdir(d.Private(storedir.DamagedDir))
		if err == nil {
			d.changed(".")
			err = d.Rename(name, d.damagedPath(id, s.PartOf(id)))
		}
		if err := s.GiveUp(d, vfs.IgnoreMissing(err)); err != nil {
			return err
		}
	}
	return nil
}
