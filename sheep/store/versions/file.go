package versions

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/vfs"
)

// EntrySize is the size in bytes of an encoded Entry. A record of the journal has a list of them.
// So does the file, which ends with their CRC-32C. Integers are little-endian.
//
//	offset  size  field
//	     0     8  object
//	     8     4  epoch
//	    12     4  1 if the object was removed, else 0
//	    16    24  version
const EntrySize = 16 + sheep.CopyVersionSize

// maxFile bounds the file, in bytes. No store changes a tenth as many objects between two calls of Age.
const maxFile = 256 << 20

// errMalformed means that bytes are no list of entries.
var errMalformed = errors.New("malformed versions of copies")

// Append appends the encoded entries to b.
func Append(b []byte, entries []Entry) []byte {
	le := binary.LittleEndian
	for _, e := range entries {
		var removed uint32
		if e.Removed {
			removed = 1
		}
		b = le.AppendUint32(le.AppendUint32(le.AppendUint64(b, uint64(e.ID)), uint32(e.Epoch)), removed)
		b = e.Version.Append(b)
	}
	return b
}

// Decode is the inverse of Append.
func Decode(b []byte) (entries []Entry, err error) {
	le := binary.LittleEndian
	for e := range slices.Chunk(b, EntrySize) {
		if len(e) < EntrySize || le.Uint32(e[12:]) > 1 {
			return nil, errMalformed
		}
		entries = append(entries, Entry{
			ID: sheep.ObjectID(le.Uint64(e)), Epoch: sheep.Epoch(le.Uint32(e[8:])), Removed: e[12] == 1,
			Version: sheep.DecodeCopyVersion([sheep.CopyVersionSize]byte(e[16:])),
		})
	}
	return entries, nil
}

// Replay adds the encoded entries. It comes before Start.
func (t *Table) Replay(b []byte) error {
	entries, err := Decode(b)
	for _, e := range entries {
		t.set(e)
	}
	return err
}

// Load adds the entries of the file. It comes before the replay.
func (t *Table) Load(dir *storedir.Dir) error {
	b, err := vfs.ReadFile(dir.FS, storedir.VersionsFile, maxFile)
	if err != nil {
		return vfs.IgnoreMissing(err)
	}
	b, ok := storedir.CutSum(b)
	if !ok || t.Replay(b) != nil {
		return fmt.Errorf("the file %s: %w", storedir.VersionsFile, errMalformed)
	}
	t.changed = false
	return nil
}

// Save replaces the file, if the durable entries have changed. It spends no spare file, because
// the node can live without this one. Calls must not overlap.
func (t *Table) Save(dir *storedir.Dir) error {
	t.mu.Lock()
	t.settle()
	changed := t.changed
	var entries []Entry
	if changed {
		entries, t.changed = slices.Collect(maps.Values(t.durable)), false
	}
	t.mu.Unlock()
	if !changed {
		return nil
	}
	err := vfs.ReplaceFile(dir.FS, storedir.VersionsFile, os.O_CREATE|os.O_TRUNC, func(f vfs.File) error {
		_, err := f.WriteAt(storedir.AppendSum(Append(nil, entries)), 0)
		return err
	})
	if err != nil {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.changed = true
	}
	return err
}
