package farm

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
)

// The conditions that callers tell apart.
var (
	ErrDamaged     = errors.New("damaged directory")
	ErrBusy        = errors.New("another command uses the directory")
	ErrNoSave      = errors.New("no save has this index or tag")
	ErrTagUsed     = errors.New("another save has this tag")
	ErrNoSnapshots = errors.New("no snapshot")
)

const (
	logName = "user_snap"
	blobDir = "objects" // has one subdirectory for each first byte of a digest

	dirMode  = 0o750
	fileMode = 0o640
)

// A Dir is an open directory of saves. It is not safe for concurrent use.
type Dir struct {
	root *os.Root
	self *os.File // the directory, which carries the lock
	log  saveLog
}

// Open opens an existing directory, which may be read-only. Readers share a directory,
// but Save and Prune need it alone: whoever comes second gets ErrBusy. The error matches
// fs.ErrNotExist if there is no directory. The caller closes the Dir.
func Open(path string) (*Dir, error) {
	root, err := os.OpenRoot(path)
	if err != nil {
		return nil, err
	}
	self, err := root.Open(".")
	if err != nil {
		return nil, errors.Join(err, root.Close())
	}
	d := &Dir{root: root, self: self}
	if err := d.lock(syscall.LOCK_SH); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

// Create is Open, but first makes the directory if it is missing.
func Create(path string) (*Dir, error) {
	switch err := os.Mkdir(path, dirMode); {
	case errors.Is(err, fs.ErrExist):
		return Open(path)
	case err != nil:
		return nil, err
	}
	if err := syncAndClose(os.Open(filepath.Join(path, ".."))); err != nil {
		return nil, err
	}
	return Open(path)
}

// Close releases the directory.
func (d *Dir) Close() error { return errors.Join(d.self.Close(), d.root.Close()) }

// lock takes or converts the lock. It then reads the log, because a conversion is not
// atomic.
func (d *Dir) lock(how int) error {
	switch err := syscall.Flock(int(d.self.Fd()), how|syscall.LOCK_NB); {
	case errors.Is(err, syscall.EWOULDBLOCK):
		return ErrBusy
	case err != nil:
		return fmt.Errorf("lock %s: %w", d.root.Name(), err)
	}
	b, err := d.root.ReadFile(logName)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil || len(b) == 0: // C's dog creates an empty log first
		return err
	}
	d.log, err = decodeLog(b)
	return err
}

// Saves returns the saves, oldest first.
func (d *Dir) Saves() []Save { return slices.Clone(d.log.saves) }

// Defaults returns the default layout of the cluster that was saved last.
func (d *Dir) Defaults() Layout { return d.log.defaults }

// find returns the position in the log of the save with this tag or decimal index.
func (d *Dir) find(key string) (int, error) {
	for i, s := range d.log.saves {
		if key == s.Tag || key == strconv.FormatUint(uint64(s.Index), 10) {
			return i, nil
		}
	}
	return 0, fmt.Errorf("%q: %w", key, ErrNoSave)
}

// commit durably replaces the log. All blobs that l refers to must be durable.
func (d *Dir) commit(l saveLog) error {
	if err := d.replace(logName, l.encode()); err != nil {
		return err
	}
	d.log = l
	return d.self.Sync()
}
