package storage

import (
	"archive/zip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"sheepdog/sheep/base/atomicfile"
)

// A zipFile keeps an archive in one file. Put collects new blobs in a spool file. Commit
// writes a new ZIP file and renames it, so a crash never damages the old one.
type zipFile struct {
	path    string
	file    *os.File // carries the lock
	members map[string]*zip.File
	spool   *os.File // has no name; nil before Lock

	mu      sync.Mutex
	spooled map[string]extent // guarded by mu
	end     int64             // guarded by mu; size of the spool
}

// An extent is a range of bytes in the spool.
type extent struct{ off, size int64 }

// OpenZip opens a ZIP file, which may be read-only. With create it first makes a missing
// one; otherwise the error matches fs.ErrNotExist. Readers need no lock, because they keep
// the file that they have opened.
func OpenZip(path string, create bool) (Storage, error) {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	flags := os.O_RDONLY
	if create {
		flags = os.O_RDWR | os.O_CREATE
	}
	f, err := os.OpenFile(path, flags, fileMode)
	if err != nil {
		return nil, err
	}
	z := &zipFile{path: path}
	if err := z.load(f); err != nil {
		return nil, errors.Join(fmt.Errorf("open %s: %w", path, err), f.Close())
	}
	return z, nil
}

// load makes f the current file. An empty file is an empty archive.
func (z *zipFile) load(f *os.File) error {
	z.file, z.members, z.spooled = f, make(map[string]*zip.File), make(map[string]extent)
	info, err := f.Stat()
	switch {
	case err != nil:
		return err
	case !info.Mode().IsRegular():
		return errors.New("not a regular file")
	case info.Size() == 0:
		return nil
	}
	r, err := zip.NewReader(f, info.Size())
	if err != nil {
		return err
	}
	for _, m := range r.File {
		z.members[m.Name] = m
	}
	return nil
}

func (z *zipFile) Read(_ context.Context, name string, use func(io.Reader, int64) error) error {
	z.mu.Lock()
	e, ok := z.spooled[name]
	z.mu.Unlock()
	if ok {
		return use(io.NewSectionReader(z.spool, e.off, e.size), e.size)
	}
	m, ok := z.members[name]
	if !ok {
		return fmt.Errorf("%s: %w", name, fs.ErrNotExist)
	}
	r, err := m.Open()
	if err != nil {
		return fmt.Errorf("read %s: %w", name, err)
	}
	defer r.Close()
	return use(r, int64(m.UncompressedSize64))
}

func (z *zipFile) HasBlobs(context.Context) (bool, error) {
	return slices.ContainsFunc(slices.Collect(maps.Keys(z.members)), isBlob), nil
}

func (z *zipFile) Lock(context.Context) error {
	if err := flock(z.file, syscall.LOCK_EX); err != nil || z.spool != nil {
		return err
	}
	opened, err := z.file.Stat()
	if err != nil {
		return err
	}
	if current, err := os.Stat(z.path); err != nil || !os.SameFile(opened, current) {
		return ErrBusy // another writer has replaced the file since OpenZip
	}
	if z.spool, err = z.createTemp(); err != nil {
		return err
	}
	return os.Remove(z.spool.Name())
}

// createTemp always uses the same name, so killed writers leave at most one file behind.
func (z *zipFile) createTemp() (*os.File, error) {
	info, err := z.file.Stat()
	if err != nil {
		return nil, err
	}
	name := z.path + ".partial"
	os.Remove(name) // if the file stays, the next line reports it
	return os.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL, info.Mode().Perm())
}

func (z *zipFile) Put(_ context.Context, name string, b []byte) error {
	z.mu.Lock()
	e := extent{z.end, int64(len(b))}
	z.end += e.size
	z.mu.Unlock()
	if _, err := z.spool.WriteAt(b, e.off); err != nil {
		return err
	}
	z.mu.Lock()
	defer z.mu.Unlock()
	z.spooled[name] = e
	return nil
}

func (z *zipFile) Commit(ctx context.Context, log []byte, keep func(string) bool) error {
	if err := z.Put(ctx, LogName, log); err != nil {
		return err
	}
	f, err := z.createTemp()
	if err != nil {
		return err
	}
	if err := errors.Join(flock(f, syscall.LOCK_EX), z.write(ctx, f, keep)); err != nil {
		return errors.Join(err, f.Close(), os.Remove(f.Name()))
	}
	if err := atomicfile.Replace(f, z.path); err != nil {
		return errors.Join(err, f.Close())
	}
	return errors.Join(z.file.Close(), z.load(f))
}

// write writes a ZIP file with the old and the new files, without the garbage.
func (z *zipFile) write(ctx context.Context, to io.Writer, keep func(string) bool) error {
	names := slices.AppendSeq(slices.Collect(maps.Keys(z.members)), maps.Keys(z.spooled))
	slices.Sort(names)
	w := zip.NewWriter(to)
	for _, name := range slices.Compact(names) {
		if garbage(name, keep) {
			continue
		}
		if err := errors.Join(z.copyFile(w, name), context.Cause(ctx)); err != nil {
			return err
		}
	}
	return w.Close()
}

func (z *zipFile) copyFile(w *zip.Writer, name string) error {
	e, ok := z.spooled[name]
	if !ok {
		return w.Copy(z.members[name])
	}
	h := &zip.FileHeader{Name: name, Method: zip.Store, Modified: time.Now()} // the caller compresses
	h.SetMode(fileMode)
	member, err := w.CreateHeader(h)
	if err != nil {
		return err
	}
	_, err = io.Copy(member, io.NewSectionReader(z.spool, e.off, e.size))
	return err
}

func (z *zipFile) Close() error {
	if z.spool == nil {
		return z.file.Close()
	}
	return errors.Join(z.spool.Close(), z.file.Close())
}
