package fdcache_test

import (
	"errors"
	"fmt"
	"math"
	"syscall"
	"testing"

	"sheepdog/sheep/store/fdcache"
	"sheepdog/sheep/store/vfs"
	"sheepdog/sheep/store/vfs/vfstest"
)

// syncedDuring is a disk on which something happens just before SyncAll returns.
type syncedDuring struct {
	vfs.FS
	event func() error
}

func (s *syncedDuring) SyncAll(maxDirty int64) error {
	return errors.Join(s.FS.SyncAll(maxDirty), s.event())
}

func TestSyncAllCoversOnlyEarlierChanges(t *testing.T) {
	for _, tt := range []struct {
		name         string
		files, syncs int
		err          error
	}{
		{"only the file that changed meanwhile needs its own sync", fdcache.MinSyncAll, 1, nil},
		{"a failure covers nothing", fdcache.MinSyncAll, fdcache.MinSyncAll, syscall.EIO},
		{"few files are synced one by one", 3, 3, errors.ErrUnsupported},
	} {
		t.Run(tt.name, func(t *testing.T) {
			syncs := 0
			disk := &syncedDuring{FS: vfstest.Hooked(vfstest.NewMemory(1<<30), func(op vfstest.Op, _ string) error {
				if op == vfstest.OpSync {
					syncs++
				}
				return nil
			})}
			fs := fdcache.New(tt.files).Wrap(disk)
			var files []vfs.File
			for i := range tt.files {
				files = append(files, create(t, fs, fmt.Sprint(i)))
			}
			disk.event = func() error {
				if tt.files < fdcache.MinSyncAll {
					t.Error("the whole disk is synced")
				}
				return errors.Join(vfs.WritePieces(files[0], []byte("late"), 0), tt.err)
			}
			check(t, fs.SyncAll(math.MaxInt64), tt.err)
			for _, f := range files {
				check(t, f.Sync(), nil)
			}
			if syncs != tt.syncs {
				t.Errorf("%d syncs of files, want %d", syncs, tt.syncs)
			}
		})
	}
}
