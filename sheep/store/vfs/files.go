package vfs

import (
	"errors"
	"fmt"
	"os"
	"path"
	"strings"
)

// TempSuffix marks files that are being made. C deletes them when it starts,
// as we do.
const TempSuffix = ".tmp"

// IsTemp reports whether name is that of a file that is being made.
func IsTemp(name string) bool { return strings.HasSuffix(name, TempSuffix) }

// ReplaceFile opens a temporary file with flag, has fill write it, and durably renames it
// to name.
func ReplaceFile(fs FS, name string, flag int, fill func(File) error) error {
	temp := name + TempSuffix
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

// ReadFile returns the content of a file of at most limit bytes.
func ReadFile(fs FS, name string, limit int64) ([]byte, error) {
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

// FileSize returns the size of a file, 0 if it does not exist.
func FileSize(fs FS, name string) (int64, error) {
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

// EmptyDir durably removes all files of a directory, if it exists.
func EmptyDir(fs FS, dir string) error {
	return RemoveMatching(fs, dir, func(string) bool { return true })
}

// RemoveMatching durably removes the matching files of a directory, if it exists.
func RemoveMatching(fs FS, dir string, match func(name string) bool) error {
	names, err := fs.List(dir)
	if IsMissing(err) {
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

// WriteSynced durably writes b at off into the file name, which it opens with flag.
func WriteSynced(fs FS, name string, flag int, b []byte, off int64) error {
	f, err := fs.Open(name, flag)
	if err != nil {
		return err
	}
	if _, err = f.WriteAt(b, off); err == nil {
		err = f.DataSync()
	}
	return errors.Join(err, f.Close())
}
