package vfstest

import (
	"math/rand/v2"
	"os"
	"testing"
)

// A file system logs the size of a Truncate as a whole. Only writes make a file grow by pages.
func TestAPowerCutTearsNoTruncate(t *testing.T) {
	const size = 8 * pageSize
	m := NewMemory(1 << 20)
	f, _ := m.Open("file", os.O_CREATE)
	_ = m.SyncDir(".")
	_ = f.Truncate(size)
	_, _ = f.WriteAt(make([]byte, 2*pageSize), size)
	seen := make(map[int64]bool)
	for seed := range uint64(200) {
		after, _ := m.Clone().Crash(rand.New(rand.NewPCG(seed, 0))).Open("file", 0)
		n, _ := after.Size()
		seen[n] = true
	}
	if len(seen) != 4 || !seen[0] || !seen[size] || !seen[size+pageSize] || !seen[size+2*pageSize] {
		t.Errorf("got the sizes %v, want 0, %d and each later page", seen, size)
	}
}
