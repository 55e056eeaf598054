package fdcache_test

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"

	"sheepdog/sheep/store/fdcache"
	"sheepdog/sheep/store/vfs"
	"sheepdog/sheep/store/vfs/vfstest"
)

func check(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got error %v, want %v", err, want)
	}
}

// create makes a file that holds its own name.
func create(t *testing.T, fs vfs.FS, name string) vfs.File {
	t.Helper()
	f, err := fs.Open(name, os.O_CREATE)
	check(t, err, nil)
	t.Cleanup(func() { f.Close() })
	check(t, vfs.WritePieces(f, []byte(name), 0), nil)
	return f
}

func wantContent(t *testing.T, f vfs.File, want string) {
	t.Helper()
	got := make([]byte, len(want))
	if _, err := f.ReadAt(got, 0); err != nil || string(got) != want {
		t.Errorf("read %q, %v; want %q", got, err, want)
	}
}

// parkAll closes every descriptor that c may close.
func parkAll(c *fdcache.Cache) {
	c.Resize(func(_, _ int) int { return 0 })
	synctest.Wait()
	c.Resize(func(_, _ int) int { return 100 })
}

func TestManyFilesShareFewDescriptors(t *testing.T) {
	disk, err := vfs.OS(t.TempDir())
	check(t, err, nil)
	defer disk.Close()
	fs := fdcache.New(4).Wrap(vfs.NoSync(disk))
	var files []vfs.File
	for i := range 200 {
		files = append(files, create(t, fs, fmt.Sprint(i)))
	}
	var readers sync.WaitGroup
	for range 8 {
		readers.Go(func() {
			for i, f := range files {
				wantContent(t, f, fmt.Sprint(i))
			}
		})
	}
	readers.Wait()
	if open, err := os.ReadDir("/proc/self/fd"); err != nil || len(open) > 50 {
		t.Errorf("the process has %d descriptors; error %v", len(open), err)
	}
}

func TestAParkedFileOutlivesItsName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := fdcache.New(100)
		fs := c.Wrap(vfstest.NewMemory(1 << 30))
		renamed, replaced, removed := create(t, fs, "a"), create(t, fs, "b"), create(t, fs, "c")
		parkAll(c)
		check(t, errors.Join(fs.Rename("a", "b"), fs.Remove("c")), nil)
		parkAll(c)
		wantContent(t, renamed, "a")
		wantContent(t, replaced, "b")
		wantContent(t, removed, "c")
	})
}

func TestAForeignFileIsNotMistakenForAParkedOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, disk := fdcache.New(100), vfstest.NewMemory(1<<30)
		files := []vfs.File{create(t, c.Wrap(disk), "a"), create(t, c.Wrap(disk), "b")}
		parkAll(c)
		check(t, disk.Rename("a", "b"), nil)
		for _, f := range files {
			_, err := f.Size()
			check(t, err, fdcache.ErrLost)
		}
	})
}

func TestAFailedSyncBeforeParkingIsRememberedAndNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, syncs := fdcache.New(100), 0
		f := create(t, c.Wrap(vfstest.Hooked(vfstest.NewMemory(1<<30), func(op vfstest.Op, _ string) error {
			if op == vfstest.OpSync {
				syncs++
				return syscall.EIO
			}
			return nil
		})), "a")
		for range 2 {
			parkAll(c)
			check(t, vfs.WritePieces(f, []byte("b"), 0), nil)
			check(t, f.DataSync(), syscall.EIO)
		}
		if syncs != 1 {
			t.Errorf("%d syncs, want 1", syncs)
		}
	})
}
