package command

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

// writeFile is replaceFile for content in memory.
func writeFile(path string, b []byte) error {
	return replaceFile(path, func(out *bufio.Writer) error {
		out.Write(b) // an error stays with the writer
		return outputFailed(out.Flush())
	})
}

// replaceFile atomically replaces the file at path by the output of write. The old
// content stays until the new one is complete and durable. It refuses a device or a
// pipe, which the rename would destroy.
func replaceFile(path string, write func(*bufio.Writer) error) error {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return fail(ExitSystem, "%s is no regular file: redirect standard output to it", path)
	}
	dir := filepath.Dir(path)
	f, err := createPartial(path)
	if err != nil {
		return outputFailed(err)
	}
	defer f.Close() // last, because it holds the lock; Sync has reported the errors of writes
	if err = write(bufio.NewWriterSize(f, outputBuffer)); err == nil {
		err = outputFailed(f.Sync())
	}
	if err == nil {
		err = outputFailed(os.Rename(f.Name(), path))
	}
	if err != nil {
		os.Remove(f.Name()) // or the next run does
		return err
	}
	return outputFailed(syncFolder(dir))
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

func syncFolder(path string) error {
	d, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
