package rig

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"sheepdog/tests/lib/powerfs"
	"sheepdog/tests/lib/tier"
)

// NewDrives mounts a disk for each node and returns store directories on them.
func NewDrives(t *testing.T, n int) (disks []*powerfs.FS, dirs []string) {
	t.Helper()
	if err := powerfs.Available(); err != nil {
		tier.Skip(t, tier.Machine, "no FUSE here: %v", err)
	}
	base, err := os.MkdirTemp("", "power")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(base) })
	for i := range n {
		dir := filepath.Join(base, fmt.Sprint(i))
		if err := os.Mkdir(dir, 0o750); err != nil {
			t.Fatal(err)
		}
		disk, err := powerfs.Mount(dir)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := disk.Unmount(); err != nil {
				t.Error(err)
			}
		})
		disks, dirs = append(disks, disk), append(dirs, storeOn(t, disk))
	}
	return disks, dirs
}

// storeOn makes a directory that outlasts a loss of power, as that of an
// operator does who made it long ago.
func storeOn(t *testing.T, disk *powerfs.FS) string {
	t.Helper()
	dir := filepath.Join(disk.Dir(), "store")
	err := os.Mkdir(dir, 0o750)
	if err == nil {
		var d *os.File
		if d, err = os.Open(disk.Dir()); err == nil {
			err = errors.Join(d.Sync(), d.Close())
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}
