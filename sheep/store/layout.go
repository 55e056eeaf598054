package store

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path"
	"strconv"
	"strings"
	"syscall"

	"sheepdog/sheep"
	"sheepdog/sheep/store/vfs"
)

// The names in a store directory. C Sheepdog defines the first group, and ignores the
// second.
const (
	configFile = "config"
	lockFile   = "lock"
	epochDir   = "epoch"
	objectDir  = "obj"
	staleDir   = ".stale" // in each object directory

	journalDir   = "journal"
	identityFile = "identity"
	completeFile = "complete"
	badFile      = "damaged.list"
	namesFile    = "objects.list" // only of the previous release; see names.go
	intentsFile  = "intents.list" // only between a clean stop and the next start
	disksFile    = "disks"        // see disklist.go
	catalogFile  = "catalog"      // see package catalog
	damagedDir   = "damaged"
	spareDir     = "spare"  // see spare.go
	spillDir     = "staged" // see spill.go
	trashDir     = "trash"  // see trash.go
)

// tempSuffix marks files that are being made. C deletes them when it starts,
// as we do.
const tempSuffix = ".tmp"

// epochAttr is the extended attribute of an object's file that holds the epoch
// of the latest write, four bytes little-endian.
const epochAttr = "user.sheep.epoch"

// tempPath returns a name under which to make the file of an object.
func (d *Disks) tempPath(k *disk, id sheep.ObjectID) string {
	return d.pathOn(k, id, wholeCopy) + "." + strconv.FormatUint(d.temps.Add(1), 16) + tempSuffix
}

// checkLayout makes missing directories, and refuses an unknown layout or a journal of
// C.
func (d *Disks) checkLayout(layout string) error {
	for _, dir := range []string{epochDir, journalDir, spillDir} {
		if err := d.fs.Mkdir(dir); err != nil {
			return err
		}
	}
	if err := errors.Join(d.fs.SyncDir("."), d.setLayout(layout)); err != nil {
		return err
	}
	for _, name := range []string{"journal_file0", "journal_file1"} {
		size, err := fileSize(d.fs, name)
		if err != nil {
			return err
		}
		if size > 0 {
			return fmt.Errorf("the journal %s of C Sheepdog is left: start and stop that once so that it replays it, "+
				"or remove the file if its content may be lost", name)
		}
	}
	return nil
}

func (d *Disks) setLayout(layout string) error {
	if layout != "" && layout != "plain" && layout != "tree" {
		return fmt.Errorf("the store has the unknown layout %q", layout)
	}
	d.tree.Store(layout == "tree")
	return nil
}

// makeDirs durably makes the directories of the layout on k.
func (d *Disks) makeDirs(k *disk) error {
	for _, dir := range append([]string{k.root, path.Join(k.root, staleDir)}, k.objectDirs(d.tree.Load())...) {
		if err := k.fs.Mkdir(dir); err != nil {
			return err
		}
	}
	return errors.Join(k.fs.SyncDir("."), k.fs.SyncDir(k.root))
}

// probeAttr finds out whether the disk can keep extended attributes.
func (k *disk) probeAttr() error {
	name := path.Join(k.root, "xattr"+tempSuffix)
	f, err := k.fs.Open(name, os.O_CREATE|os.O_TRUNC)
	if err != nil {
		return err
	}
	err = f.SetAttr(epochAttr, []byte{1, 0, 0, 0})
	if errors.Is(err, syscall.EOPNOTSUPP) {
		err = fmt.Errorf("the file system does not keep user extended attributes: mount it with user_xattr or use another one: %w", err)
	}
	return errors.Join(err, f.Close(), k.fs.Remove(name))
}

// sweep removes the temporary files of the last run from the store directory.
func (d *Disks) sweep() (err error) {
	for _, dir := range []string{".", epochDir, spillDir} {
		err = errors.Join(err, removeMatching(d.fs, dir, isTemp))
	}
	return err
}

// sweepDisk is sweep for the object directories of k. It also makes the names durable that
// a killed process has left unsynced.
func (d *Disks) sweepDisk(k *disk) (err error) {
	for _, dir := range append(k.objectDirs(d.tree.Load()), path.Join(k.root, staleDir)) {
		err = cmp.Or(err, removeMatching(k.fs, dir, func(name string) bool { return isTemp(name) && beginsWithID(name) }))
	}
	return err
}

func isTemp(name string) bool { return strings.HasSuffix(name, tempSuffix) }

// beginsWithID reports whether name is that of an object's file, with or without a suffix.
func beginsWithID(name string) bool {
	name, _, _ = strings.Cut(name, ".")
	_, _, ok := parseName(name)
	return ok
}

// sweepEmpty removes object files of size 0. A crash leaves them during a creation, before
// the answer. A bad object may have missed an answered creation, and stays.
func (d *Disks) sweepEmpty() error {
	for _, k := range d.working() {
		for _, dir := range k.objectDirs(d.tree.Load()) {
			names, err := k.fs.Empty(dir)
			for _, name := range names {
				err = errors.Join(err, d.removeEmpty(k, name))
			}
			if err != nil && !errors.Is(err, errDisk) {
				return err
			}
		}
	}
	return nil
}

// removeEmpty removes the object whose file on k has that name, if there is one.
func (d *Disks) removeEmpty(k *disk, name string) error {
	id, p, ok := parseName(name)
	if holder, _ := d.locate(id); !ok || holder != k || p != d.partOf(id) || d.Bad(id) {
		return nil
	}
	defer d.catalog.Delete(id)
	return d.takeAway(&object{id: id}, d.unlink)
}

// failure wraps a disk error in the matching error of package sheep.
func failure(op string, id sheep.ObjectID, err error) error {
	return fmt.Errorf("%s %v: %w", op, id, diskError(err))
}

// diskError classifies an error of the file system. Callers take sheep.ErrIO for a damaged
// copy, so a lack of space, descriptors or memory must map to another error.
func diskError(err error) error {
	switch {
	case errors.Is(err, sheep.ErrIO), errors.Is(err, sheep.ErrNoSpace):
		return err
	case isMissing(err):
		return fmt.Errorf("%w: %w", sheep.ErrNoObject, err)
	case isShort(err):
		return fmt.Errorf("%w: %w", sheep.ErrAgain, err)
	case vfs.IsFull(err):
		return fmt.Errorf("%w: %w", sheep.ErrNoSpace, err)
	}
	return fmt.Errorf("%w: %w", sheep.ErrIO, err)
}
