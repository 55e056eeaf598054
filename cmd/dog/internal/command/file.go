package command

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"path/filepath"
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
	f, err := os.CreateTemp(dir, filepath.Base(path)+".*")
	if err != nil {
		return outputFailed(fmt.Errorf("%s: %w", dir, errors.Unwrap(err))) // hides the temporary name
	}
	defer os.Remove(f.Name()) // fails harmlessly after the rename
	if err := write(bufio.NewWriterSize(f, outputBuffer)); err != nil {
		f.Close() // the error of the write matters more
		return err
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return outputFailed(err)
	}
	if err := os.Rename(f.Name(), path); err != nil {
		return outputFailed(err)
	}
	return outputFailed(syncFolder(dir))
}

func syncFolder(path string) error {
	d, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
