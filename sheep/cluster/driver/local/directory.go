package local

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"sheepdog/sheep"
)

// directoryOf returns the shared directory of the cluster at path. It avoids path itself,
// where C Sheepdog keeps a file. The name includes the user id, so one user's leftovers in
// /tmp cannot block another user's daemons.
func directoryOf(path string) string { return fmt.Sprintf("%s.%d", path, os.Geteuid()) }

// openDir opens the shared directory, and makes it first if it does not exist.
// Nobody but this user may own it or write to it.
func openDir(path string) (*os.Root, string, error) {
	path = directoryOf(path)
	if err := os.Mkdir(path, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, path, fmt.Errorf("local cluster: %w", err)
	}
	fi, err := os.Lstat(path)
	if err != nil {
		return nil, path, fmt.Errorf("local cluster: %w", err)
	}
	var st unix.Stat_t
	if err := unix.Lstat(path, &st); err != nil {
		return nil, path, fmt.Errorf("local cluster: %w", &fs.PathError{Op: "lstat", Path: path, Err: err})
	}
	switch {
	case !fi.IsDir():
		return nil, path, fmt.Errorf("local cluster: %w: %s is not a directory", sheep.ErrInvalid, path)
	case int(st.Uid) != os.Geteuid():
		return nil, path, fmt.Errorf("local cluster: %w: %s belongs to user %d; give this cluster another path (-c local:PATH)",
			sheep.ErrInvalid, path, st.Uid)
	case fi.Mode().Perm()&0o022 != 0:
		return nil, path, fmt.Errorf("local cluster: %w: others may write to %s; its mode should be 0700", sheep.ErrInvalid, path)
	}
	root, err := os.OpenRoot(path)
	if err != nil {
		return nil, path, fmt.Errorf("local cluster: %w", err)
	}
	return root, path, nil
}

// Running reports whether this user runs a cluster at the default path.
func Running() bool {
	dir, err := os.OpenRoot(directoryOf(defaultPath))
	if err != nil {
		return false
	}
	defer dir.Close()
	alive, err := othersAlive(dir, 0)
	return alive && err == nil
}
