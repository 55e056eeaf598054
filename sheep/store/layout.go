package store

import (
	"errors"
	"fmt"
	"os"
	"path"
	"strconv"
	"strings"
	"syscall"

	"sheepdog/sheep"
)

// The names in a store directory. C Sheepdog defines the first group, and ignores the
// second.
const (
	configFile = "config"
	lockFile   = "lock"
	epochDir   = "epoch"
	objectDir  = "obj"
	staleDir   = "obj/.stale"

	journalDir   = "journal"
	identityFile = "identity"
	completeFile = "complete"
	badFile      = "damaged.list"
	namesFile    = "objects.list" // see names.go
	intentsFile  = "intents.list" // only between a clean stop and the next start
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
func (d *Disks) tempPath(id sheep.ObjectID) string {
	return wholeCopy.path(id) + "." + strconv.FormatUint(d.temps.Add(1), 16) + tempSuffix
}

// checkLayout makes missing directories, and refuses an unsupported layout or a journal of
// C.
func (d *Disks) checkLayout(layout string) error {
	for _, dir := range []string{epochDir, objectDir, staleDir, journalDir, spillDir} {
		if err := d.fs.Mkdir(dir); err != nil {
			return err
		}
	}
	if err := errors.Join(d.fs.SyncDir("."), d.fs.SyncDir(objectDir)); err != nil {
		return err
	}
	switch layout {
	case "", "plain":
	case "tree":
		return errors.New("the store has the tree layout, which is not supported yet")
	default:
		return fmt.Errorf("the store has the unknown layout %q", layout)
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
	return d.spares.retryIfFull(d.probeAttr)
}

// probeAttr finds out whether the disk can keep extended attributes.
func (d *Disks) probeAttr() error {
	name := path.Join(objectDir, "xattr"+tempSuffix)
	f, err := d.fs.Open(name, os.O_CREATE|os.O_TRUNC)
	if err != nil {
		return err
	}
	err = f.SetAttr(epochAttr, []byte{1, 0, 0, 0})
	if errors.Is(err, syscall.EOPNOTSUPP) {
		err = fmt.Errorf("the file system does not keep user extended attributes: mount it with user_xattr or use another one: %w", err)
	}
	return errors.Join(err, f.Close(), d.fs.Remove(name))
}

// sweep removes the temporary files of the last run.
func (d *Disks) sweep() error {
	for _, dir := range []string{".", epochDir, objectDir, staleDir, spillDir} {
		names, err := d.fs.List(dir)
		if err != nil {
			return err
		}
		for _, name := range names {
			if strings.HasSuffix(name, tempSuffix) {
				if err := d.fs.Remove(path.Join(dir, name)); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// sweepEmpty removes object files of size 0. A crash leaves them during a creation, before
// the answer.
func (d *Disks) sweepEmpty() error {
	ids, err := d.ids(0)
	if err != nil {
		return err
	}
	for _, id := range ids {
		size, err := fileSize(d.fs, d.objectPath(id))
		if err == nil && size == 0 {
			err = d.fs.Remove(d.objectPath(id))
		}
		if err != nil {
			return err
		}
	}
	return nil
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
	case isFull(err):
		return fmt.Errorf("%w: %w", sheep.ErrNoSpace, err)
	}
	return fmt.Errorf("%w: %w", sheep.ErrIO, err)
}
