package logging

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"sheepdog/cmd/internal/nofollow"
)

// FileName returns the name of a program's log in its directory.
func FileName(program string) string { return program + ".log" }

// maxFile is the size in bytes at which the log is rotated.
const maxFile = 500 << 20

// A File is a log file that rotates when it is full, or on request. The old file gets
// the time appended to its name and is never deleted. A File is safe for concurrent
// use.
type File struct {
	path string
	max  int64
	now  func() time.Time
	open func(*os.File) // called with each new file; may be nil

	mu   sync.Mutex
	f    *os.File // guarded by mu; nil after Close
	size int64    // guarded by mu
}

var _ Sink = (*File)(nil)

// OpenFile opens the program's log in dir for appending. Unless opened is nil, the
// File calls it with the first file and after each rotation. opened must not close the
// file.
func OpenFile(dir, program string, opened func(*os.File)) (*File, error) {
	return openFile(filepath.Join(dir, FileName(program)), maxFile, time.Now, opened)
}

func openFile(path string, max int64, now func() time.Time, opened func(*os.File)) (*File, error) {
	f := &File{path: path, max: max, now: now, open: opened}
	if err := f.reopen(); err != nil {
		return nil, err
	}
	return f, nil
}

// Emit appends a line. It writes the line even if a due rotation fails. After Close it
// returns fs.ErrClosed.
func (f *File) Emit(_ Severity, line []byte) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.f == nil {
		return fs.ErrClosed
	}
	var rotated error
	if f.size > 0 && f.size+int64(len(line)) > f.max {
		rotated = f.rotate()
	}
	n, err := f.f.Write(line)
	f.size += int64(n)
	return errors.Join(rotated, err)
}

// Rotate renames the log and opens a new one. If a tool like logrotate has moved the
// log already, Rotate only opens the new one.
func (f *File) Rotate() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.f == nil {
		return fs.ErrClosed
	}
	return f.rotate()
}

// Close closes the log.
func (f *File) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.f == nil {
		return nil
	}
	err := f.f.Close()
	f.f = nil
	return err
}

// rotate is Rotate with mu held. After an error the log continues in the open file.
func (f *File) rotate() error {
	if f.current() {
		name, err := f.freeName()
		if err != nil {
			return fmt.Errorf("rotate %s: %w", f.path, err)
		}
		if err := os.Rename(f.path, name); err != nil {
			return fmt.Errorf("rotate the log: %w", err)
		}
	}
	return f.reopen()
}

// current reports whether the path still leads to the open file.
func (f *File) current() bool {
	open, err := f.f.Stat()
	if err != nil {
		return false
	}
	named, err := os.Lstat(f.path)
	return err == nil && os.SameFile(open, named)
}

// freeName returns an unused name for the full file. The name has the time, and a
// counter for further rotations in the same minute.
func (f *File) freeName() (string, error) {
	base := f.path + f.now().Format(".2006-01-02-15-04")
	name := base
	for i := 1; ; i++ {
		_, err := os.Lstat(name)
		if errors.Is(err, fs.ErrNotExist) {
			return name, nil
		}
		if err != nil {
			return "", err
		}
		name = base + "." + strconv.Itoa(i)
	}
}

// reopen opens the path, and closes the previous file only after that has worked.
func (f *File) reopen() error {
	next, err := nofollow.OpenFile(f.path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return fmt.Errorf("open the log: %w", err)
	}
	info, err := next.Stat()
	if err != nil {
		return errors.Join(fmt.Errorf("open the log: %w", err), next.Close())
	}
	if f.open != nil {
		f.open(next)
	}
	if f.f != nil {
		f.f.Close() // nothing was buffered; there is nothing to be done about an error
	}
	f.f, f.size = next, info.Size()
	return nil
}
