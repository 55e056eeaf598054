package staging

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path"
	"slices"
	"strconv"

	"sheepdog/sheep"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/vfs"
)

// A write may stay staged for days, and the journal must go on. So each checkpoint copies
// the staged writes whose records it frees into a new spill file. That file holds the same
// Stage records, followed by their CRC-32C in four little-endian bytes.
//
// A spill file never changes. Once less than half of it is still staged, the next
// checkpoint copies that rest too and removes the file.

// A spillFile is a file in SpillDir.
type spillFile struct {
	name string
	size int64 // bytes of records
	live int64 // bytes of records that were still staged at the last count
}

func (f *spillFile) obsolete() bool { return f.live == 0 || 2*f.live < f.size }

// Spills are the spill files of a store. The caller serialises all calls.
type Spills struct {
	dir     *storedir.Dir // set once, like staging
	staging *Area

	files []*spillFile
	next  int // the number in the name of the next file
}

// NewSpills returns the spill files in dir for the writes in area. Load finds the existing ones.
func NewSpills(dir *storedir.Dir, area *Area) *Spills { return &Spills{dir: dir, staging: area} }

// Clear durably removes all spill files.
func (s *Spills) Clear() error {
	s.files = nil
	return vfs.EmptyDir(s.dir.FS, storedir.SpillDir)
}

// Scan calls fn with the records of all spill files, the oldest file first.
func (s *Spills) Scan(fn func(*journal.Record)) error {
	for _, file := range s.files {
		if err := s.read(file, func(r *journal.Record) error { fn(r); return nil }); err != nil {
			return err
		}
	}
	return nil
}

// mustSpill reports whether the checkpoint of the records up to upTo frees the origin.
func (from Origin) mustSpill(upTo uint64) bool {
	if from.spill != nil {
		return from.spill.obsolete()
	}
	return from.Seq <= upTo
}

// eachStaged calls fn with every staged write, under the mutex of its strip.
func (g *Area) eachStaged(fn func(*Strip, *stagedWrite)) {
	for _, st := range g.all() {
		st.mu.Lock()
		for i := range st.staged {
			fn(st, &st.staged[i])
		}
		st.mu.Unlock()
	}
}

// Spill makes the staged writes independent of the records up to upTo and of obsolete
// spill files. After an error the journal must fail.
func (s *Spills) Spill(upTo uint64) error {
	for _, f := range s.files {
		f.live = 0
	}
	s.staging.eachStaged(func(_ *Strip, w *stagedWrite) {
		if w.spill != nil {
			w.spill.live += int64(journal.StripHeaderSize + len(w.write().Data))
		}
	})
	file := &spillFile{name: path.Join(storedir.SpillDir, strconv.Itoa(s.next))}
	needed := false
	s.staging.eachStaged(func(_ *Strip, w *stagedWrite) {
		if w.mustSpill(upTo) {
			w.spill, needed = file, true
		}
	})
	if !needed {
		return nil
	}
	s.next++
	err := s.dir.Spares.RetryIfFull(func() error {
		return vfs.ReplaceFile(s.dir.FS, file.name, os.O_CREATE|os.O_TRUNC, func(f vfs.File) error { return s.write(f, file) })
	})
	if err != nil {
		return err
	}
	file.live = file.size
	s.files = append(s.files, file)
	return nil
}

// write writes to f the staged writes that spill has assigned to file.
func (s *Spills) write(f vfs.File, file *spillFile) error {
	out := bufio.NewWriterSize(io.NewOffsetWriter(s.dir.Spares.Writer(f), 0), vfs.PieceSize)
	crc := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	var b []byte
	file.size = 0
	s.staging.eachStaged(func(st *Strip, w *stagedWrite) {
		for pos, done := 0, w.spill != file; !done; pos += journal.MaxData {
			var r journal.Record
			r, done = st.StageRecord(w.Version, w.write(), pos)
			b = r.Append(b[:0])
			file.size += int64(len(b))
			crc.Write(b)
			out.Write(b) // Flush returns the error
		}
	})
	out.Write(binary.LittleEndian.AppendUint32(nil, crc.Sum32()))
	return out.Flush()
}

// RemoveObsolete ends a checkpoint. Each write in an obsolete file is by now in a
// newer spill file, durable in its strip, or gone with its strip.
func (s *Spills) RemoveObsolete() error {
	if !slices.ContainsFunc(s.files, (*spillFile).obsolete) {
		return nil
	}
	for _, f := range s.files {
		if !f.obsolete() {
			continue
		}
		if err := s.dir.FS.Remove(f.name); err != nil && !vfs.IsMissing(err) {
			return err
		}
	}
	s.files = slices.DeleteFunc(s.files, (*spillFile).obsolete)
	return s.dir.FS.SyncDir(storedir.SpillDir)
}

// Load finds the spill files, and has redo stage their writes again. It runs
// before the journal's replay.
func (s *Spills) Load(redo func(*journal.Record, Assembly, Origin) error) error {
	names, err := s.dir.FS.List(storedir.SpillDir)
	if err != nil || len(names) == 0 {
		return err
	}
	for _, name := range names {
		n, err := strconv.Atoi(name)
		if err != nil {
			continue
		}
		file := &spillFile{name: path.Join(storedir.SpillDir, name)}
		pieces := make(Assembly)
		if err := s.read(file, func(r *journal.Record) error { return redo(r, pieces, Origin{spill: file}) }); err != nil {
			return fmt.Errorf("%s: %w", file.name, err)
		}
		s.files, s.next = append(s.files, file), max(s.next, n+1)
	}
	return s.dir.FS.SyncDir(storedir.SpillDir) // a killed process may have left a name unsynced
}

// read calls fn with the records of file, and notes its size.
func (s *Spills) read(file *spillFile, fn func(*journal.Record) error) error {
	b, err := vfs.ReadFile(s.dir.FS, file.name, 1<<32)
	if err != nil {
		return err
	}
	b, ok := storedir.CutSum(b)
	if !ok {
		return errors.New("the file is damaged: " + storedir.StartAfresh)
	}
	file.size = int64(len(b))
	for len(b) > 0 {
		r, n, err := journal.DecodeRecord(b)
		if err == nil {
			err = fn(&r)
		}
		if err != nil {
			return err
		}
		b = b[n:]
	}
	return nil
}

// An Assembly joins the pieces of staged writes. The pieces of one object are in order,
// with records of other objects between them.
type Assembly map[sheep.ObjectID][]byte

// Add returns the write that the Stage record r completes, or nil. A write without its last
// piece was never durable. One without its first piece has been through a checkpoint.
func (a Assembly) Add(r *journal.Record) *sheep.Write {
	pos, length := int(r.Arg>>32), uint32(r.Arg)
	if len(r.Data) == 0 {
		return &sheep.Write{Off: r.Off, Zero: length}
	}
	if pos > len(a[r.ID]) {
		return nil
	}
	data := append(a[r.ID][:pos], r.Data...)
	if len(data) < int(length) {
		a[r.ID] = data
		return nil
	}
	delete(a, r.ID)
	return &sheep.Write{Off: r.Off, Data: data}
}
