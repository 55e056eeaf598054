// Package nofollow opens the files that a daemon writes by name, such as its log.
//
// Another user may be able to create files in their directory. A link there would let
// that user choose which file the daemon overwrites, and a FIFO would hang the daemon.
// The package refuses both.
package nofollow

import (
	"errors"
	"io/fs"
	"os"
	"syscall"
)

// errNotPlain says that a path names a link, or no regular file.
var errNotPlain = errors.New("is a link or a special file: remove it, or choose another path")

// OpenFile is os.OpenFile for a regular file with one name. It follows links only in the
// directories of path. flag must not have os.O_TRUNC.
func OpenFile(path string, flag int, perm fs.FileMode) (*os.File, error) {
	refusal := &fs.PathError{Op: "open", Path: path, Err: errNotPlain}
	f, err := os.OpenFile(path, flag|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, perm)
	if errors.Is(err, syscall.ELOOP) || errors.Is(err, syscall.ENXIO) {
		return nil, refusal
	}
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err == nil && (!info.Mode().IsRegular() || info.Sys().(*syscall.Stat_t).Nlink > 1) {
		err = refusal
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}
