package store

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
	"sync"

	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/vfs"
)

// A write may stay staged for days, and the journal must go on. So each checkpoint copies
// the staged writes whose records it frees into a new spill file. That file holds the same
// Stage records, followed by their CRC-32C in four little-endian bytes.
//
// A spill file never changes. Once less than half of it is still staged, the next
// checkpoint copies that rest too and removes the file.

// A spillFile is a file in spillDir.
type spillFile struct {
	name string
	size int64 // bytes of records
	live int64 // bytes of records that were still staged at the last count
}

func (f *spillFile) obsolete() bool { return f.live == 0 || 2*f.live < f.size }

// spills lists the spill files.
type spills struct {
	mu    sync.Mutex // held for a whole checkpoint; also guards the files' fields
	files []*spillFile
	next  int // the number in the name of the next file
}

// mustSpill reports whether the checkpoint of the records up to upTo frees the origin.
func (from origin) mustSpill(upTo uint64) bool {
	if from.spill != nil {
		return from.spill.obsolete()
	}
	return from.seq <= upTo
}

// eachStaged calls fn with every staged write, under the mutex of its strip.
func (g *staging) eachStaged(fn func(*strip, *stagedWrite)) {
	for _, st := range g.all() {
		st.mu.Lock()
		for i := range st.staged {
			fn(st, &st.staged[i])
		}
		st.mu.Unlock()
	}
}

// spill makes the staged writes independent of the records up to upTo and of obsolete
// spill files. The caller holds spills.mu. After an error the journal must fail.
func (d *Disks) spill(upTo uint64) error {
	for _, f := range d.spills.files {
		f.live = 0
	}
	d.staging.eachStaged(func(_ *strip, w *stagedWrite) {
		if w.spill != nil {
			w.spill.live += int64(journal.StripHeaderSize + len(w.write().Data))
		}
	})
	file := &spillFile{name: path.Join(spillDir, strconv.Itoa(d.spills.next))}
	needed := false
	d.staging.eachStaged(func(_ *strip, w *stagedWrite) {
		if w.mustSpill(upTo) {
			w.spill, needed = file, true
		}
	})
	if !needed {
		return nil
	}
	d.spills.next++
	err := d.spares.retryIfFull(func() error {
		return replaceFile(d.fs, file.name, os.O_CREATE|os.O_TRUNC, func(f vfs.File) error { return d.writeSpill(f, file) })
	})
	if err != nil {
		return err
	}
	file.live = file.size
	d.spills.files = append(d.spills.files, file)
	return nil
}

// writeSpill writes to f the staged writes that spill has assigned to file.
func (d *Disks) writeSpill(f vfs.File, file *spillFile) error {
	out := bufio.NewWriterSize(io.NewOffsetWriter(retryingWriter{f, &d.spares}, 0), vfs.PieceSize)
	crc := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	var b []byte
	file.size = 0
	d.staging.eachStaged(func(st *strip, w *stagedWrite) {
		for pos, done := 0, w.spill != file; !done; pos += journal.MaxData {
			var r journal.Record
			r, done = st.stageRecord(w.Version, w.write(), pos)
			b = r.Append(b[:0])
			file.size += int64(len(b))
			crc.Write(b)
			out.Write(b) // Flush returns the error
		}
	})
	out.Write(binary.LittleEndian.AppendUint32(nil, crc.Sum32()))
	return out.Flush()
}

// A retryingWriter spends spare files when the disk is full.
type retryingWriter struct {
	file   vfs.File
	spares *spares
}

func (w retryingWriter) WriteAt(p []byte, off int64) (n int, err error) {
	err = w.spares.retryIfFull(func() error { n, err = w.file.WriteAt(p, off); return err })
	return n, err
}

// removeObsoleteSpills ends a checkpoint. Each write in an obsolete file is by now in a
// newer spill file, durable in its strip, or gone with its strip.
func (d *Disks) removeObsoleteSpills() error {
	if !slices.ContainsFunc(d.spills.files, (*spillFile).obsolete) {
		return nil
	}
	for _, f := range d.spills.files {
		if !f.obsolete() {
			continue
		}
		if err := d.fs.Remove(f.name); err != nil && !isMissing(err) {
			return err
		}
	}
	d.spills.files = slices.DeleteFunc(d.spills.files, (*spillFile).obsolete)
	return d.fs.SyncDir(spillDir)
}

// loadSpills stages the writes of all spill files again, before the journal's replay.
func (d *Disks) loadSpills() error {
	names, err := d.fs.List(spillDir)
	if err != nil || len(names) == 0 {
		return err
	}
	for _, name := range names {
		n, err := strconv.Atoi(name)
		if err != nil {
			continue
		}
		file := &spillFile{name: path.Join(spillDir, name)}
		if err := d.loadSpill(file); err != nil {
			return fmt.Errorf("%s: %w", file.name, err)
		}
		d.spills.files, d.spills.next = append(d.spills.files, file), max(d.spills.next, n+1)
	}
	return d.fs.SyncDir(spillDir) // a killed process may have left a name unsynced
}

func (d *Disks) loadSpill(file *spillFile) error {
	pieces := make(assembly)
	return d.readSpill(file, func(r *journal.Record) error {
		o, err := d.lockObject(r.ID)
		if err != nil {
			return err
		}
		defer d.unlockObject(o)
		if err := d.redoStrip(o, r, pieces, origin{spill: file}); !errors.Is(err, errDisk) {
			return err
		}
		return d.missRecord(r)
	})
}

// readSpill calls fn with the records of file, and notes its size.
func (d *Disks) readSpill(file *spillFile, fn func(*journal.Record) error) error {
	b, err := readFile(d.fs, file.name, 1<<32)
	if err != nil {
		return err
	}
	b, ok := cutSum(b)
	if !ok {
		return errors.New("the file is damaged: " + startAfresh)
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
