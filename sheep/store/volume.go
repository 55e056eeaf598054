package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/store/vfs"
)

// A volume is the directory that Records and Disks keep their files in.
type volume struct {
	fs     vfs.FS       // set once
	log    *slog.Logger // set once
	spares spares

	gate   sync.RWMutex // every call holds it for reading; Format and Close hold it for writing
	closed bool         // guarded by gate
}

// enter begins a call; leave ends it. After Close it returns sheep.ErrShutdown.
func (v *volume) enter() error {
	v.gate.RLock()
	if v.closed {
		v.gate.RUnlock()
		return sheep.ErrShutdown
	}
	return nil
}

func (v *volume) leave() { v.gate.RUnlock() }

// exclusively runs fn while no other call runs. After Close it returns sheep.ErrShutdown.
func (v *volume) exclusively(fn func() error) error {
	v.gate.Lock()
	defer v.gate.Unlock()
	if v.closed {
		return sheep.ErrShutdown
	}
	return fn()
}

// replaceFile atomically and durably gives the file name the content data and the extended
// attributes marks. On a full disk it uses a spare file.
func (v *volume) replaceFile(name string, data []byte, marks ...string) error {
	fill := func(f vfs.File) error {
		if _, err := f.WriteAt(data, 0); err != nil {
			return err
		}
		for _, mark := range marks {
			if err := f.SetAttr(mark, []byte{1}); err != nil {
				return err
			}
		}
		return f.Truncate(int64(len(data)))
	}
	err := replaceFile(v.fs, name, os.O_CREATE|os.O_TRUNC, fill)
	for vfs.IsFull(err) && v.spares.trash(spareSize) {
		err = replaceFile(v.fs, name, os.O_CREATE|os.O_TRUNC, fill)
	}
	for vfs.IsFull(err) && v.spares.take(name+tempSuffix) {
		if err = replaceFile(v.fs, name, 0, fill); vfs.IsFull(err) { // the directory needs room, too
			err = replaceFile(v.fs, name, os.O_CREATE|os.O_TRUNC, fill)
		}
	}
	for vfs.IsFull(err) && v.spares.release() { // a full XFS refuses even the rename of a spare file
		err = replaceFile(v.fs, name, os.O_CREATE|os.O_TRUNC, fill)
	}
	return err
}

// replaceFile opens a temporary file with flag, has fill write it, and durably renames it
// to name.
func replaceFile(fs vfs.FS, name string, flag int, fill func(vfs.File) error) error {
	temp := name + tempSuffix
	f, err := fs.Open(temp, flag)
	if err != nil {
		return err
	}
	err = fill(f)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = fs.Rename(temp, name)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("replace %s: %w", name, err), fs.Remove(temp))
	}
	return fs.SyncDir(path.Dir(name))
}

// readFile returns the content of a file of at most limit bytes.
func readFile(fs vfs.FS, name string, limit int64) ([]byte, error) {
	f, err := fs.Open(name, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	if size > limit {
		return nil, fmt.Errorf("%s has %d bytes, at most %d are expected", name, size, limit)
	}
	b := make([]byte, size)
	if _, err := f.ReadAt(b, 0); err != nil && size > 0 {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	return b, nil
}

// fileSize returns the size of a file, 0 if it does not exist.
func fileSize(fs vfs.FS, name string) (int64, error) {
	f, err := fs.Open(name, 0)
	if errors.Is(err, os.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	defer f.Close()
	return f.Size()
}

// emptyDir durably removes all files of a directory, if it exists.
func emptyDir(fs vfs.FS, dir string) error {
	return removeMatching(fs, dir, func(string) bool { return true })
}

// removeMatching durably removes the matching files of a directory, if it exists.
func removeMatching(fs vfs.FS, dir string, match func(name string) bool) error {
	names, err := fs.List(dir)
	if isMissing(err) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, name := range names {
		if match(name) {
			err = errors.Join(err, fs.Remove(path.Join(dir, name)))
		}
	}
	return errors.Join(err, fs.SyncDir(dir))
}

// writeSynced durably writes b at off into the file name, which it opens with flag.
func writeSynced(fs vfs.FS, name string, flag int, b []byte, off int64) error {
	f, err := fs.Open(name, flag)
	if err != nil {
		return err
	}
	if _, err = f.WriteAt(b, off); err == nil {
		err = f.DataSync()
	}
	return errors.Join(err, f.Close())
}

// appendSum appends the CRC-32C of b in four little-endian bytes.
func appendSum(b []byte) []byte { return binary.LittleEndian.AppendUint32(b, sum(b)) }

// cutSum returns b without its last four bytes, and whether these are its CRC-32C.
func cutSum(b []byte) ([]byte, bool) {
	end := len(b) - 4
	if end < 0 {
		return nil, false
	}
	return b[:end], binary.LittleEndian.Uint32(b[end:]) == sum(b[:end])
}

// removeFiles durably removes, in order, those of the top-level files that exist.
func (v *volume) removeFiles(names ...string) error {
	for _, name := range names {
		if err := v.fs.Remove(name); err != nil && !isMissing(err) {
			return err
		}
	}
	return v.fs.SyncDir(".")
}
