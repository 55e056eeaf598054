package vfstest

import (
	"io"
	"path"

	"sheepdog/sheep/store/vfs"
)

// Subdisks returns a function that opens further disks as directories of fs. One Crash of a
// Memory then hits all disks of a store at the same moment. Their locks always succeed.
func Subdisks(fs vfs.FS) func(name string) (vfs.FS, error) {
	return func(name string) (vfs.FS, error) {
		dir := path.Base(name)
		return subFS{fs, dir}, fs.Mkdir(dir)
	}
}

type subFS struct {
	vfs.FS
	dir string
}

func (s subFS) in(name string) string { return path.Join(s.dir, name) }

func (s subFS) Open(name string, flag int) (vfs.File, error) { return s.FS.Open(s.in(name), flag) }
func (s subFS) Rename(from, to string) error                 { return s.FS.Rename(s.in(from), s.in(to)) }
func (s subFS) Reflink(from, to string) error                { return s.FS.Reflink(s.in(from), s.in(to)) }
func (s subFS) Mkdir(name string) error                      { return s.FS.Mkdir(s.in(name)) }
func (s subFS) Remove(name string) error                     { return s.FS.Remove(s.in(name)) }
func (s subFS) SyncDir(name string) error                    { return s.FS.SyncDir(s.in(name)) }
func (s subFS) Exists(name string) (bool, error)             { return s.FS.Exists(s.in(name)) }
func (s subFS) List(name string) ([]string, error)           { return s.FS.List(s.in(name)) }
func (s subFS) Used(name string) (uint64, error)             { return s.FS.Used(s.in(name)) }
func (s subFS) Lock(string) (io.Closer, error)               { return io.NopCloser(nil), nil }
func (s subFS) DirAttr(dir, name string) ([]byte, error)     { return s.FS.DirAttr(s.in(dir), name) }

func (s subFS) SetDirAttr(dir, name string, value []byte) error {
	return s.FS.SetDirAttr(s.in(dir), name, value)
}
