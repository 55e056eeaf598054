package vfstest

import (
	"math/rand/v2"
	"os"
	"path"
	"strings"
	"sync"
	"syscall"

	"sheepdog/sheep/store/vfs"
)

// A Bay has the further disks of a store, as Subdisks makes them. They can drop off and return.
// The zero Bay has all disks mounted.
type Bay struct {
	mu     sync.Mutex
	mounts map[string]int // guarded by mu; grows at each drop and return, so it is odd during a drop
}

// Disks is Subdisks for the disks of b. What was opened before a drop fails for ever.
func (b *Bay) Disks(fs vfs.FS) func(name string) (vfs.FS, error) {
	return func(name string) (vfs.FS, error) {
		mount := b.advance(name, 0)
		if mount%2 != 0 {
			return nil, &os.PathError{Op: "open", Path: name, Err: syscall.EIO}
		}
		disk, err := Subdisks(fs)(name)
		return Hooked(disk, func(Op, string) error {
			if b.advance(name, 0) != mount {
				return syscall.EIO
			}
			return nil
		}), err
	}
}

// Drop makes the mounted disk at name fail. Its directory in each of parents loses what Crash takes.
func (b *Bay) Drop(name string, rng *rand.Rand, parents ...*Memory) {
	b.advance(name, 1)
	for _, m := range parents {
		m.crashBelow(path.Base(name), rng)
	}
}

func (m *Memory) crashBelow(top string, rng *rand.Rand) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for dir, after := range m.crash(rng).dirs {
		if dir == top || strings.HasPrefix(dir, top+"/") {
			m.dirs[dir] = after
		}
	}
}

// Mount ends the drop of a disk.
func (b *Bay) Mount(name string) { b.advance(name, 1) }

func (b *Bay) advance(name string, by int) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mounts == nil {
		b.mounts = make(map[string]int)
	}
	b.mounts[name] += by
	return b.mounts[name]
}
