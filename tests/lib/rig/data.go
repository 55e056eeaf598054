package rig

import (
	cryptorand "crypto/rand"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"sheepdog/sheep/sheeptest"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/load"
	"sheepdog/tests/lib/native"
)

// Spoil inverts n bytes of a file.
func Spoil(t *testing.T, file string, off int64, n int) {
	t.Helper()
	f, err := os.OpenFile(file, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	p := make([]byte, n)
	if _, err := f.ReadAt(p, off); err != nil {
		t.Fatal(err)
	}
	for i := range p {
		p[i] ^= 0x10
	}
	if _, err := f.WriteAt(p, off); err != nil {
		t.Fatal(err)
	}
}

// Seed returns the seed of a random test, and logs it.
func Seed(t *testing.T) uint64 {
	t.Helper()
	return sheeptest.Seed(t)
}

// Pattern fills p with what belongs at off of a disk.
func Pattern(p []byte, seed uint64, off int64) {
	for b := 0; b < len(p); b += load.BlockSize {
		load.Fill(p[b:b+load.BlockSize], seed, (off+int64(b))/load.BlockSize, 1)
	}
}

// FileSystem makes an image with a real file system full of files.
func FileSystem(t *testing.T, seed uint64, size int64) string {
	t.Helper()
	mkfs := harness.Need(t, "mkfs.ext4")[0]
	dir := t.TempDir()
	rng := rand.New(rand.NewPCG(seed, 5))
	for i := range 40 {
		name := filepath.Join(dir, "tree", fmt.Sprint(i%7), fmt.Sprintf("file%d", i))
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, Random(rng, 1000+rng.IntN(1<<20)), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	image := filepath.Join(dir, "image")
	cmd := exec.Command(mkfs, "-q", "-F", "-d", filepath.Join(dir, "tree"), image, fmt.Sprintf("%dk", size>>10))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("mkfs.ext4: %v\n%s", err, out)
	}
	return image
}

// Filler returns n bytes of which no two pieces are equal.
func Filler(n int, seed uint64) []byte {
	p := make([]byte, n)
	Pattern(p, seed, 0)
	return p
}

// Random returns n bytes of rng. As a request they are no order to shut down.
func Random(rng *rand.Rand, n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(rng.Uint32())
	}
	if n > 1 {
		b[1] = native.OpRead // whatever the rest says, not an order to shut down
	}
	return b
}

// Noise returns n random bytes that no seed repeats.
func Noise(n int) []byte {
	b := make([]byte, n)
	cryptorand.Read(b)
	return b
}
