package store

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/report"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/objfile"
	"sheepdog/sheep/store/vfs"
)

// Doubts returns the ranges in which the object's file, of size bytes, may be wrong. These are the
// ranges that may lack a write if the object is bad, and else those that cannot be read. The error
// says why Salvage cannot take the file.
func (re *repairer) Doubts(id sheep.ObjectID, size uint32) (doubts report.Ranges, err error) {
	if d, _ := re.drives.Locate(id); re.drives.Has(id) && !d.Works() {
		return nil, fmt.Errorf("%w: its drive %s has failed (%s): run dog node md plug when it works again", sheep.ErrIO, d.Path, d.Problem())
	}
	if _, err := re.reader.Stat(id); err != nil && !re.journalMakes(id) {
		return nil, err
	}
	if !re.table.isBad(id) {
		return re.unreadableRanges(id, size)
	}
	m, err := re.missedByFile(id)
	if _, rerr := re.bad.readMissed(m.Extents); rerr != nil {
		m.Doubt = allChunks
	}
	for i, chunk := uint64(0), uint64(chunkSize(size)); i*chunk < uint64(size); i++ {
		if m.Doubt&(1<<i) != 0 {
			doubts = doubts.Add(i*chunk, min((i+1)*chunk, uint64(size)))
		}
	}
	return doubts, err
}

// journalMakes reports whether the object is bad, and has missed a record that makes its file. A drive
// that drops off loses the names of new files.
func (re *repairer) journalMakes(id sheep.ObjectID) bool {
	if !re.table.isBad(id) {
		return false
	}
	var records []journal.Record
	err := re.dir.Exclusively(func() (err error) {
		records, err = re.missedRecords(id, true)
		return err
	})
	return err == nil && slices.ContainsFunc(records, func(r journal.Record) bool { return r.Kind == journal.Create || r.Kind == journal.Clone })
}

// unreadableRanges reads each block of a good object.
func (re *repairer) unreadableRanges(id sheep.ObjectID, size uint32) (ranges report.Ranges, err error) {
	err = re.objects.withFile(id, func(f *objfile.File) error {
		ranges = nil
		var block [vfs.BlockSize]byte
		for off := uint32(0); off < size; off += vfs.BlockSize {
			n := min(vfs.BlockSize, size-off)
			switch err := f.ReadFull(size, block[:n], off); {
			case err == nil:
			case errors.Is(err, os.ErrClosed) || vfs.IsShort(err) || !f.Drive.Works():
				return err
			default:
				ranges = ranges.Add(uint64(off), uint64(off+n))
			}
		}
		return nil
	})
	return ranges, err
}

// Salvage durably makes the object's file, of size bytes, good as it is. A bad object first gets
// the writes that the journal had for it. Blocks with a wrong checksum keep their bytes, and
// blocks that the drive cannot read become zeroes.
func (re *repairer) Salvage(id sheep.ObjectID, size uint32) error {
	err := re.reinstate(id, true)
	var damaged report.Ranges
	if err == nil {
		damaged, err = re.unreadableRanges(id, size)
	}
	if err == nil && len(damaged) > 0 {
		err = re.rewrite(id, size)
	}
	if err != nil {
		return fmt.Errorf("salvage %v: %w", id, err)
	}
	return nil
}

// rewrite copies the file of an object into a new one of size bytes, without verifying it.
func (re *repairer) rewrite(id sheep.ObjectID, size uint32) error {
	o, err := re.objects.lock(id)
	if err != nil {
		return err
	}
	defer re.objects.unlock(o)
	f, err := re.objects.open(o)
	if err != nil {
		return err
	}
	return re.objects.recopy(o, f.Drive, lenientReader{f}, max(size, o.size))
}

// A lenientReader reads a file below its checksums, and gives zeroes for unreadable blocks.
type lenientReader struct{ file *objfile.File }

func (r lenientReader) ReadAt(p []byte, off int64) (int, error) {
	for pos := 0; pos < len(p); pos += vfs.BlockSize {
		block := p[pos:min(pos+vfs.BlockSize, len(p))]
		n, err := r.file.Overlay.ReadAt(block, off+int64(pos))
		if err != nil && !errors.Is(err, io.EOF) && (vfs.IsShort(err) || !r.file.Drive.Works()) {
			return pos, err
		}
		clear(block[n:])
	}
	return len(p), nil
}
