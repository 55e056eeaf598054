package vfs

import (
	"errors"
	"os"
	"path/filepath"
)

// OS returns the directory dir of the operating system. It makes it, but not
// its parents, if it is missing.
func OS(dir string) (FS, error) {
	if err := os.Mkdir(dir, dirMode); err != nil && !errors.Is(err, os.ErrExist) {
		return nil, err
	}
	return openDir(dir)
}

// Drive is OS for a further directory of the store in storeDir. It makes a missing one only
// directly in storeDir. Any other is mistyped, or its file system is not mounted.
func Drive(dir, storeDir string) (FS, error) {
	if filepath.Dir(dir) == filepath.Clean(storeDir) {
		return OS(dir)
	}
	if _, err := os.Stat(dir); errors.Is(err, os.ErrNotExist) {
		return nil, missingDirError{}
	}
	return openDir(dir)
}

type missingDirError struct{}

func (missingDirError) Error() string {
	return "the directory does not exist: correct the path, mount its file system, or make the directory"
}

func (missingDirError) Unwrap() error { return os.ErrNotExist }

func openDir(dir string) (FS, error) {
	if err := syncDir(filepath.Dir(dir)); err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	top, err := root.Open(".")
	if err != nil {
		return nil, errors.Join(err, root.Close())
	}
	return osFS{root, newFileSystem(osFile{top})}, nil
}

// syncDir makes the names in a directory durable. The creator of the store's directory may
// not have synced its parent.
func syncDir(name string) error {
	d, err := os.Open(name)
	if err != nil {
		return err
	}
	defer d.Close()
	return d.Sync()
}
