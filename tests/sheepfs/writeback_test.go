package sheepfs_test

import (
	"errors"
	"os"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"sheepdog/tests/lib/rig"
)

// The kernel's write-back cache ignores sizes, accepts writes beyond the end, and writes pages
// back through any open file.
func TestSheepfsUnderTheWriteBackCache(t *testing.T) {
	t.Parallel()
	c := sheepfsCluster(t)
	m := rig.MountSheepfs(t, c, c.Nodes[0], "-k")
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	open := func(name string) *os.File {
		t.Helper()
		f, err := os.OpenFile(m.Path("volume/"+name), os.O_RDWR, 0)
		must(err)
		t.Cleanup(func() { f.Close() })
		return f
	}
	wantSize := func(about string, f *os.File, want uint64) {
		t.Helper()
		var s unix.Statx_t // a plain stat may be a second old
		must(unix.Statx(int(f.Fd()), "", unix.AT_EMPTY_PATH|unix.AT_STATX_FORCE_SYNC, unix.STATX_BASIC_STATS, &s))
		if s.Size != want {
			t.Errorf("%s has %d bytes, want %d", about, s.Size, want)
		}
	}
	write := func(f *os.File, text string, off int64) {
		t.Helper()
		_, err := f.WriteAt([]byte(text), off)
		must(err)
	}

	c.Dog("vdi", "create", "disk", "8M")
	f := open("disk")
	c.Dog("vdi", "resize", "disk", "12M")
	wantSize("a volume that has grown", f, 12<<20)
	write(f, "beyond", 12<<20-3)
	if err := f.Sync(); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("fsync after a write beyond the end: got %v, want ENOSPC", err)
	}
	if got := c.DogAt(c.Nodes[1], nil, "vdi", "read", "disk", "12582909", "3"); got != "bey" {
		t.Errorf("the volume ends in %q", got)
	}

	c.Dog("vdi", "create", "again", "8M")
	old := open("again")
	write(old, "old", 0)
	must(old.Sync())
	c.Dog("vdi", "delete", "again")
	c.Dog("vdi", "create", "again", "4M")
	fresh := open("again")
	wantSize("a smaller volume of the same name", fresh, 4<<20)
	_, err := old.WriteAt([]byte("bad"), 0)
	if errors.Join(err, old.Sync()) == nil {
		t.Error("a deleted volume takes a write")
	}
	write(fresh, "new", 8)
	must(fresh.Close())
	if got := c.DogAt(c.Nodes[1], nil, "vdi", "read", "again", "0", "11"); got != "\x00\x00\x00\x00\x00\x00\x00\x00new" {
		t.Errorf("the new volume begins with %q", got)
	}
}
