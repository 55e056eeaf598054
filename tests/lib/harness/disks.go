package harness

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// hog is the file that FillDisk writes.
const hog = "somebody-elses"

// LimitDisk gives the store of host i, which was never started, a disk of its own with so
// many bytes.
func (h *Hosts) LimitDisk(i int, bytes int) {
	h.t.Helper()
	dir := h.Nodes[i].Dir
	if err := os.MkdirAll(dir, 0o750); err != nil {
		h.t.Fatal(err)
	}
	if err := unix.Mount("sheepdog-test", dir, "tmpfs", 0, fmt.Sprintf("size=%d", bytes)); err != nil {
		h.t.Fatalf("a disk for host %d: %v", i, err)
	}
	h.disks = append(h.disks, dir)
}

// FillDisk uses up the free space on the disk of host i, as another program might.
func (h *Hosts) FillDisk(i int) {
	h.t.Helper()
	f, err := os.Create(filepath.Join(h.Nodes[i].Dir, hog))
	if err != nil {
		h.t.Fatal(err)
	}
	defer f.Close()
	size := int64(0)
	for step := int64(64 << 20); step >= 4096; {
		err := unix.Fallocate(int(f.Fd()), 0, size, step)
		switch {
		case err == nil:
			size += step
		case errors.Is(err, unix.ENOSPC):
			step /= 2
		case !errors.Is(err, unix.EINTR):
			h.t.Fatal(err)
		}
	}
}

// FreeDisk gives back what FillDisk has taken.
func (h *Hosts) FreeDisk(i int) {
	h.t.Helper()
	if err := os.Remove(filepath.Join(h.Nodes[i].Dir, hog)); err != nil {
		h.t.Error(err)
	}
}
