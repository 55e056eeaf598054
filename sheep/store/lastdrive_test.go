package store_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/store/vfs"
	"sheepdog/sheep/store/vfs/vfstest"
)

// A mountedFS counts what keeps its drive from being unmounted.
type mountedFS struct {
	vfs.FS
	open *atomic.Int32
}

func (m mountedFS) Close() error { m.open.Add(-1); return nil }

func (m mountedFS) Open(name string, flag int) (vfs.File, error) {
	f, err := m.FS.Open(name, flag)
	if err != nil {
		return nil, err
	}
	m.open.Add(1)
	return mountedFile{f, m.open}, nil
}

type mountedFile struct {
	vfs.File
	open *atomic.Int32
}

func (m mountedFile) Close() error { m.open.Add(-1); return m.File.Close() }

func TestAStoreClosesItsDrivesWhenAllHaveFailed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var bay vfstest.Bay
		var open atomic.Int32
		disk, cfg := vfstest.NewMemory(1<<40), small
		cfg.FS, cfg.Disks = disk, []string{"/a", "/b"}
		cfg.OpenDisk = func(name string) (vfs.FS, error) {
			fs, err := bay.Disks(cfg.FS)(name)
			open.Add(1)
			return mountedFS{fs, &open}, err
		}
		s := openStore(t, "", cfg)
		for i := range uint32(8) {
			write(t, s, sheep.DataObject(1, i), 1, sheep.Write{Create: true, Data: []byte("answered")})
		}
		bay.Drop("/a", nil, disk)
		bay.Drop("/b", nil, disk)
		time.Sleep(time.Minute)
		if err := s.Health(); err == nil || open.Load() != 0 {
			t.Errorf("%d files and directories are open; health: %v", open.Load(), err)
		}
		_ = s.Close(true) // the store has failed
		bay.Mount("/a")
		bay.Mount("/b")
		s = openStore(t, "", cfg)
		defer closeStore(t, s, true)
		for i := range uint32(8) {
			wantBytes(t, s, sheep.DataObject(1, i), 0, []byte("answered"))
		}
	})
}

func TestACreationThatFailedWithAllDrivesIsReinstated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var bay vfstest.Bay
		disk, cfg, id := vfstest.NewMemory(1<<40), small, sheep.DataObject(1, 0)
		cfg.FS, cfg.Disks, cfg.OpenDisk = disk, []string{"/a"}, bay.Disks(disk)
		s := openStore(t, "", cfg)
		write(t, s, id, 1, sheep.Write{Create: true, Data: []byte("answered")})
		bay.Drop("/a", nil, disk)
		wantError(t, s.Stamp(t.Context(), id, 2), sheep.ErrIO) // syncs the file, before the catalog has it
		_ = s.Close(true)                                      // the store has failed
		bay.Mount("/a")
		s = openStore(t, "", cfg)
		defer closeStore(t, s, true)
		must(t, s.Reinstate(id))
		wantBytes(t, s, id, 0, []byte("answered"))
	})
}
