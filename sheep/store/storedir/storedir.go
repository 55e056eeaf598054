// Package storedir is the directory in which a node keeps its own files.
//
// All parts of the store share one Dir. It names their files, and replaces a small file
// atomically even on a full drive. Its gate lets Format, Close and a change of the drives wait
// for the calls that are running.
package storedir

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/store/spare"
	"sheepdog/sheep/store/vfs"
)

// A Dir is an open store directory. All methods may be called concurrently.
type Dir struct {
	FS     vfs.FS      // set once, like Spares
	Spares *spare.Pool // the home drive shares them

	gate   sync.RWMutex // every call holds it for reading
	closed bool         // guarded by gate
}

// New returns the store directory in fs. For reclaim see spare.New.
func New(fs vfs.FS, log *slog.Logger, reclaim func(n uint64) bool) *Dir {
	return &Dir{FS: fs, Spares: spare.New(fs, SpareDir, log, reclaim)}
}

// Enter begins a call. After Shut it returns sheep.ErrShutdown.
func (d *Dir) Enter() error {
	d.gate.RLock()
	if d.closed {
		d.gate.RUnlock()
		return sheep.ErrShutdown
	}
	return nil
}

// Leave ends the call that Enter has begun.
func (d *Dir) Leave() { d.gate.RUnlock() }

// Exclusively runs fn while no other call runs. After Shut it returns sheep.ErrShutdown.
func (d *Dir) Exclusively(fn func() error) error {
	d.gate.Lock()
	defer d.gate.Unlock()
	if d.closed {
		return sheep.ErrShutdown
	}
	return fn()
}

// Shut waits for the running calls, and refuses all later ones.
func (d *Dir) Shut() {
	d.gate.Lock()
	defer d.gate.Unlock()
	d.closed = true
}

// ReplaceFile atomically and durably gives the file name the content data and the extended
// attributes marks. On a full drive it uses a spare file.
func (d *Dir) ReplaceFile(name string, data []byte, marks ...string) error {
	return d.Spares.ReplaceFile(name, func(f vfs.File) error {
		if _, err := f.WriteAt(data, 0); err != nil {
			return err
		}
		for _, mark := range marks {
			if err := f.SetAttr(mark, []byte{1}); err != nil {
				return err
			}
		}
		return f.Truncate(int64(len(data)))
	})
}

// AppendSum appends the CRC-32C of b in four little-endian bytes.
func AppendSum(b []byte) []byte { return binary.LittleEndian.AppendUint32(b, Sum(b)) }

// CutSum returns b without its last four bytes, and whether these are its CRC-32C.
func CutSum(b []byte) ([]byte, bool) {
	end := len(b) - 4
	if end < 0 {
		return nil, false
	}
	return b[:end], binary.LittleEndian.Uint32(b[end:]) == Sum(b[:end])
}

// RemoveFiles durably removes, in order, those of the top-level files that exist.
func (d *Dir) RemoveFiles(names ...string) error {
	for _, name := range names {
		if err := d.FS.Remove(name); err != nil && !vfs.IsMissing(err) {
			return err
		}
	}
	return d.FS.SyncDir(".")
}

// HasMark reports whether the file name has the extended attribute attr.
func (d *Dir) HasMark(name, attr string) (bool, error) {
	f, err := d.FS.Open(name, 0)
	if err != nil {
		return false, err
	}
	mark, err := f.Attr(attr)
	err = errors.Join(err, f.Close())
	return err == nil && mark != nil, err
}

// LoadJSON reads a file that SaveJSON has written. It leaves v alone if the file is missing.
func (d *Dir) LoadJSON(name string, v any) error {
	b, err := vfs.ReadFile(d.FS, name, 64<<20)
	if vfs.IsMissing(err) {
		return nil
	}
	if err != nil {
		return err
	}
	if b, ok := CutSum(b); !ok || json.Unmarshal(b, v) != nil {
		return fmt.Errorf("the file %q is damaged: %s", name, StartAfresh)
	}
	return nil
}

// SaveJSON durably replaces a file with v and its checksum.
func (d *Dir) SaveJSON(name string, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return d.ReplaceFile(name, AppendSum(b))
}

// Sum returns the CRC-32C of b.
func Sum(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }
