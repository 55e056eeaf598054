package vfs

import (
	"io"
	"time"
)

// Almost every file system call needs a descriptor for a moment. A shortage of descriptors
// or memory says nothing about an object or the drive. So the store closes object files and
// repeats the call.

// shortageTimeout is how long the store repeats such a call. The node gives up a hanging drive later.
const shortageTimeout = 10 * time.Second

// Retry returns fs with calls that wait for descriptors. shedFiles closes files, now or soon.
func Retry(fs FS, shedFiles func()) FS { return retryingFS{fs, shedFiles} }

// A retryingFS is an FS that waits for descriptors.
type retryingFS struct {
	FS
	shedFiles func() // closes files, now or soon
}

func (f retryingFS) retry(call func() error) error {
	err := call()
	for pause, waited := time.Millisecond, time.Duration(0); IsShort(err) && waited < shortageTimeout; pause = min(2*pause, time.Second/4) {
		f.shedFiles()
		time.Sleep(pause)
		waited += pause
		err = call()
	}
	return err
}

func (f retryingFS) Open(name string, flag int) (file File, err error) {
	err = f.retry(func() error { file, err = f.FS.Open(name, flag); return err })
	return file, err
}

func (f retryingFS) Mkdir(name string) error {
	return f.retry(func() error { return f.FS.Mkdir(name) })
}

func (f retryingFS) Remove(name string) error {
	return f.retry(func() error { return f.FS.Remove(name) })
}

func (f retryingFS) Rename(from, to string) error {
	return f.retry(func() error { return f.FS.Rename(from, to) })
}

func (f retryingFS) Exists(name string) (ok bool, err error) {
	err = f.retry(func() error { ok, err = f.FS.Exists(name); return err })
	return ok, err
}

func (f retryingFS) List(name string) (names []string, err error) {
	err = f.retry(func() error { names, err = f.FS.List(name); return err })
	return names, err
}

func (f retryingFS) SyncDir(name string) error {
	return f.retry(func() error { return f.FS.SyncDir(name) })
}

func (f retryingFS) Space() (total, free uint64, err error) {
	err = f.retry(func() error { total, free, err = f.FS.Space(); return err })
	return total, free, err
}

func (f retryingFS) Used(name string) (used uint64, err error) {
	err = f.retry(func() error { used, err = f.FS.Used(name); return err })
	return used, err
}

func (f retryingFS) Lock(name string) (lock io.Closer, err error) {
	err = f.retry(func() error { lock, err = f.FS.Lock(name); return err })
	return lock, err
}
