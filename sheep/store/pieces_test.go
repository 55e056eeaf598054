package store_test

import (
	"bytes"
	"io"
	"path"
	"sync"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/store"
	"sheepdog/sheep/store/vfs"
	"sheepdog/sheep/store/vfs/vfstest"
)

// A gauge is an FS that knows the longest write to a file of each directory.
type gauge struct {
	vfs.FS

	mu      sync.Mutex
	longest map[string]int // guarded by mu
}

func (g *gauge) Open(name string, flag int) (vfs.File, error) {
	f, err := g.FS.Open(name, flag)
	return gaugeFile{f, g, path.Dir(name)}, err
}

// take returns the longest write to a file of dir since the last call.
func (g *gauge) take(dir string) int {
	g.mu.Lock()
	defer g.mu.Unlock()
	defer delete(g.longest, dir)
	return g.longest[dir]
}

type gaugeFile struct {
	vfs.File
	gauge *gauge
	dir   string
}

func (f gaugeFile) WriteAt(p []byte, off int64) (int, error) {
	f.gauge.mu.Lock()
	f.gauge.longest[f.dir] = max(f.gauge.longest[f.dir], len(p))
	f.gauge.mu.Unlock()
	return f.File.WriteAt(p, off)
}

// TestNewFilesAreWrittenInPieces: of longer ones the kernel would make folios in which
// later writes are slow.
func TestNewFilesAreWrittenInPieces(t *testing.T) {
	disk := &gauge{FS: vfstest.NewMemory(1 << 40), longest: make(map[string]int)}
	cfg := small
	cfg.FS = disk
	s := openStore(t, "", cfg)
	defer closeStore(t, s, true)
	if got := disk.take("journal"); got != 64<<10 {
		t.Errorf("a new journal: %d bytes in one call, want 64 KiB", got)
	}
	id := sheep.DataObject(1, 0)
	data := bytes.Repeat([]byte("sheep"), objectSize/5)
	copyTwice := func(w io.WriterAt) error { // the second time there is something to replace
		for range 2 {
			if _, err := w.WriteAt(data, 3); err != nil {
				return err
			}
		}
		return nil
	}
	for _, step := range []struct {
		name   string
		change func()
	}{
		{"a creation", func() { write(t, s, id, 1, sheep.Write{Create: true, Off: 3, Data: data}) }},
		{"a write", func() { write(t, s, id, 1, sheep.Write{Off: 3, Data: data}) }},
		{"a copy", func() {
			if err := s.Install(t.Context(), store.Copy{ID: id, Size: objectSize, Epoch: 1}, copyTwice); err != nil {
				t.Fatal(err)
			}
		}},
	} {
		step.change()
		if got := disk.take("obj"); got != vfs.PieceSize {
			t.Errorf("%s: %d bytes in one call, want %d", step.name, got, vfs.PieceSize)
		}
		wantBytes(t, s, id, 3, data)
	}
}
