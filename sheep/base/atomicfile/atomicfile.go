// Package atomicfile gives a temporary file its final name, so that a crash leaves either
// the old content or the whole new one.
//
// The caller creates the temporary file in the directory of the target, with the mode and the
// locks that it needs. The store has the same steps over its own file system interface.
package atomicfile

import (
	"errors"
	"os"
	"path/filepath"
)

// Replace syncs f, renames it to path, and syncs the directory. It removes f if f does not
// get the name. f stays open.
func Replace(f *os.File, path string) error { return publish(f, path, os.Rename) }

// Create is Replace for a new file. The error matches fs.ErrExist if path exists.
func Create(f *os.File, path string) error {
	return publish(f, path, func(temp, path string) error {
		if err := os.Link(temp, path); err != nil {
			return err
		}
		return os.Remove(temp)
	})
}

func publish(f *os.File, path string, name func(temp, path string) error) error {
	dir, err := os.Open(filepath.Dir(path))
	if err == nil {
		defer dir.Close()
		err = f.Sync()
	}
	if err == nil {
		err = name(f.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return dir.Sync()
}
