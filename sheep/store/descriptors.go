package store

import (
	"errors"
	"io"
	"syscall"
	"time"

	"sheepdog/sheep/store/vfs"
)

// Almost every call of the disk needs a file descriptor for a moment. That there is
// none left, or no memory, says nothing about an object or the disk. The store then
// closes files of objects and calls again.

// relentless is how long a call is repeated. It is less than the time after which a
// member counts as dead whose store does not answer.
const relentless = 10 * time.Second

// isShort reports whether err says that the process or the machine lacks
// descriptors or memory.
func isShort(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ENOMEM)
}

// A frugalFS is an FS that waits for descriptors.
type frugalFS struct {
	vfs.FS
	relieve func() // closes files, now or soon
}

func (f frugalFS) again(call func() error) error {
	err := call()
	for pause, waited := time.Millisecond, time.Duration(0); isShort(err) && waited < relentless; pause = min(2*pause, time.Second/4) {
		f.relieve()
		time.Sleep(pause)
		waited += pause
		err = call()
	}
	return err
}

func (f frugalFS) Open(name string, flag int) (file vfs.File, err error) {
	err = f.again(func() error { file, err = f.FS.Open(name, flag); return err })
	return file, err
}

func (f frugalFS) Mkdir(name string) error {
	return f.again(func() error { return f.FS.Mkdir(name) })
}

func (f frugalFS) Remove(name string) error {
	return f.again(func() error { return f.FS.Remove(name) })
}

func (f frugalFS) Rename(from, to string) error {
	return f.again(func() error { return f.FS.Rename(from, to) })
}

func (f frugalFS) Exists(name string) (ok bool, err error) {
	err = f.again(func() error { ok, err = f.FS.Exists(name); return err })
	return ok, err
}

func (f frugalFS) List(name string) (names []string, err error) {
	err = f.again(func() error { names, err = f.FS.List(name); return err })
	return names, err
}

func (f frugalFS) SyncDir(name string) error {
	return f.again(func() error { return f.FS.SyncDir(name) })
}

func (f frugalFS) Space() (total, free uint64, err error) {
	err = f.again(func() error { total, free, err = f.FS.Space(); return err })
	return total, free, err
}

func (f frugalFS) Used(name string) (used uint64, err error) {
	err = f.again(func() error { used, err = f.FS.Used(name); return err })
	return used, err
}

func (f frugalFS) Lock(name string) (lock io.Closer, err error) {
	err = f.again(func() error { lock, err = f.FS.Lock(name); return err })
	return lock, err
}

// relieve halves the number of files that are kept open. Those that need a sync
// before they can be closed are left to the flusher.
func (s *Store) relieve() {
	if !s.started {
		return // what is open is being replayed
	}
	t := &s.table
	t.mu.Lock()
	t.handles.Store(max(minHandles, min(t.handles.Load(), t.open.Load())/2))
	t.mu.Unlock()
	if !t.evict() {
		s.wakeFlusher()
	}
}

// allowMore lets the store keep more files open again, step by step.
func (t *table) allowMore(limit int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.handles.Store(min(2*t.handles.Load(), int64(limit)))
}
