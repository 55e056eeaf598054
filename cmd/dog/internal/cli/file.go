package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"sheepdog/sheep/base/atomicfile"
)

// WriteFile is ReplaceFile for content in memory.
func WriteFile(path string, b []byte) error {
	return ReplaceFile(path, func(out io.Writer) error {
		_, err := out.Write(b)
		return OutputFailed(err)
	})
}

// ReplaceFile atomically replaces the file at path by the output of write. The old
// content stays until the new one is complete and durable. It refuses a device or a
// pipe, which the rename would destroy.
func ReplaceFile(path string, write func(io.Writer) error) error {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return Fail(ExitSystem, "%s is no regular file: redirect standard output to it", path)
	}
	f, err := createPartial(path)
	if err != nil {
		return OutputFailed(err)
	}
	defer f.Close() // last, because it holds the lock; Sync has reported the errors of writes
	if err := write(f); err != nil {
		os.Remove(f.Name()) // or the next run does
		return err
	}
	return OutputFailed(atomicfile.Replace(f, path))
}

// createPartial creates and locks the file that will replace path. Its name is fixed, so it
// takes the place of one that a killed dog has left.
func createPartial(path string) (*os.File, error) {
	name := path + ".partial"
	lock := func(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) }
	if old, err := os.OpenFile(name, os.O_WRONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0); err == nil {
		defer old.Close()
		if errors.Is(lock(old), syscall.EWOULDBLOCK) {
			return nil, fmt.Errorf("%s: another command is writing it", path)
		}
		os.Remove(name) // if the file stays, the next line reports it
	}
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", filepath.Dir(path), errors.Unwrap(err)) // hides the temporary name
	}
	_ = lock(f) // not every file system has locks
	return f, nil
}
