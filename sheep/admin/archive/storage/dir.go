package storage

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"syscall"
)

// A dir keeps an archive in a local directory, laid out as C Sheepdog does.
type dir struct {
	root *os.Root
	self *os.File // the directory, which carries the lock
}

// OpenDir opens a directory, which may be read-only. With create it first makes a missing
// one; otherwise the error matches fs.ErrNotExist. Readers share a directory, but a writer
// needs it alone: whoever comes second gets ErrBusy.
func OpenDir(path string, create bool) (Storage, error) {
	if create {
		if err := makeDir(path); err != nil && !errors.Is(err, fs.ErrExist) {
			return nil, err
		}
	}
	root, err := os.OpenRoot(path)
	if err != nil {
		return nil, err
	}
	self, err := root.Open(".")
	if err != nil {
		return nil, errors.Join(err, root.Close())
	}
	d := &dir{root: root, self: self}
	if err := flock(self, syscall.LOCK_SH); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

func makeDir(path string) error {
	if err := os.Mkdir(path, dirMode); err != nil {
		return err
	}
	return syncAndClose(os.Open(filepath.Join(path, "..")))
}

// syncAndClose takes the results of an Open.
func syncAndClose(f *os.File, err error) error {
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// flock takes or converts the lock of f. A conversion is not atomic.
func flock(f *os.File, how int) error {
	switch err := syscall.Flock(int(f.Fd()), how|syscall.LOCK_NB); {
	case errors.Is(err, syscall.EWOULDBLOCK):
		return ErrBusy
	case err != nil:
		return fmt.Errorf("lock %s: %w", f.Name(), err)
	}
	return nil
}

func (d *dir) Read(_ context.Context, name string, use func(io.Reader, int64) error) error {
	f, err := d.root.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	return use(f, info.Size())
}

func (d *dir) HasBlobs(context.Context) (found bool, err error) {
	err = fs.WalkDir(d.root.FS(), blobDir, func(name string, _ fs.DirEntry, err error) error {
		if found = isBlob(name); found || name == blobDir && errors.Is(err, fs.ErrNotExist) {
			return fs.SkipAll
		}
		return err
	})
	return found, err
}

// Lock also creates the subdirectories. A copy of an archive may lack the empty ones.
func (d *dir) Lock(context.Context) error {
	if err := flock(d.self, syscall.LOCK_EX); err != nil {
		return err
	}
	return eachBlobDir(func(name string) error { return d.root.MkdirAll(name, dirMode) })
}

// eachBlobDir calls f for each subdirectory of blobDir, until f fails.
func eachBlobDir(f func(name string) error) error {
	for i := range 256 {
		if err := f(fmt.Sprintf("%s/%02x", blobDir, i)); err != nil {
			return err
		}
	}
	return nil
}

func (d *dir) Put(_ context.Context, name string, b []byte) error {
	temp := name + "." + rand.Text() // two objects may store the same slice at once
	f, err := d.root.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, fileMode)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return errors.Join(err, d.root.Remove(temp))
	}
	return d.root.Rename(temp, name)
}

// Commit syncs all subdirectories, because the log may name blobs that a failed writer
// has left.
//
// On a full file system it removes the blobs first, to make room for the log. A crash
// between the two damages only the saves that the new log does not have.
func (d *dir) Commit(ctx context.Context, log []byte, keep func(string) bool) error {
	sync := func(name string) error { return syncAndClose(d.root.Open(name)) }
	if err := errors.Join(eachBlobDir(sync), sync(blobDir), d.self.Sync()); err != nil {
		return err
	}
	err := d.Put(ctx, LogName, log)
	if keep != nil && (errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)) {
		// Some file systems give the space back only when the removals are durable.
		if err = errors.Join(d.sweepAll(context.WithoutCancel(ctx), keep), eachBlobDir(sync)); err == nil {
			err = d.Put(ctx, LogName, log)
		}
		if err != nil {
			return stillListed(err)
		}
	}
	if err != nil {
		return err
	}
	if err := d.self.Sync(); err != nil || keep == nil {
		return err
	}
	return d.sweepAll(ctx, keep)
}

func (d *dir) sweepAll(ctx context.Context, keep func(string) bool) error {
	return eachBlobDir(func(sub string) error { return errors.Join(d.sweep(sub, keep), context.Cause(ctx)) })
}

// sweep removes the garbage from one subdirectory.
func (d *dir) sweep(sub string, keep func(string) bool) error {
	files, err := fs.ReadDir(d.root.FS(), sub)
	if err != nil {
		return err
	}
	for _, f := range files {
		if name := path.Join(sub, f.Name()); garbage(name, keep) {
			if err := d.root.Remove(name); err != nil {
				return err
			}
		}
	}
	return nil
}

func (d *dir) Close() error { return errors.Join(d.self.Close(), d.root.Close()) }
