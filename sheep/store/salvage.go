package store

import (
	"errors"
	"fmt"
	"io"
	"os"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/report"
)

// Doubts returns the ranges in which the object's file, of size bytes, may be wrong. These are the
// ranges that may lack a write if the object is bad, and else those that cannot be read. The error
// says why Salvage cannot take the file.
func (d *Disks) Doubts(id sheep.ObjectID, size uint32) (doubts report.Ranges, err error) {
	if k, _ := d.locate(id); k != d.nowhere && !k.works() {
		return nil, fmt.Errorf("%w: its disk %s has failed (%s): run dog node md plug when it works again", sheep.ErrIO, k.path, k.problem())
	}
	if _, err := d.Stat(id); err != nil {
		return nil, err
	}
	if !d.Bad(id) {
		return d.unreadableRanges(id, size)
	}
	m, err := d.missedByFile(id)
	if _, rerr := d.readMissed(m.Extents); rerr != nil {
		m.Doubt = allChunks
	}
	for i, chunk := uint64(0), uint64(chunkSize(size)); i*chunk < uint64(size); i++ {
		if m.Doubt&(1<<i) != 0 {
			doubts = doubts.Add(i*chunk, min((i+1)*chunk, uint64(size)))
		}
	}
	return doubts, err
}

// unreadableRanges reads each block of a good object.
func (d *Disks) unreadableRanges(id sheep.ObjectID, size uint32) (ranges report.Ranges, err error) {
	err = d.withFile(id, func(f *objectFile) error {
		ranges = nil
		var block [blockSize]byte
		for off := uint32(0); off < size; off += blockSize {
			n := min(blockSize, size-off)
			switch err := f.read(size, block[:n], off); {
			case err == nil:
			case errors.Is(err, os.ErrClosed) || isShort(err) || !f.disk.works():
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
// blocks that the disk cannot read become zeroes.
func (d *Disks) Salvage(id sheep.ObjectID, size uint32) error {
	err := d.reinstate(id, true)
	var damaged report.Ranges
	if err == nil {
		damaged, err = d.unreadableRanges(id, size)
	}
	if err == nil && len(damaged) > 0 {
		err = d.rewrite(id, size)
	}
	if err != nil {
		return fmt.Errorf("salvage %v: %w", id, err)
	}
	return nil
}

// rewrite copies the file of an object into a new one of size bytes, without verifying it.
func (d *Disks) rewrite(id sheep.ObjectID, size uint32) error {
	o, err := d.lockObject(id)
	if err != nil {
		return err
	}
	defer d.unlockObject(o)
	f, err := d.openObject(o)
	if err != nil {
		return err
	}
	return d.recopy(o, f.disk, lenientReader{f}, max(size, o.size))
}

// A lenientReader reads a file below its checksums, and gives zeroes for unreadable blocks.
type lenientReader struct{ file *objectFile }

func (r lenientReader) ReadAt(p []byte, off int64) (int, error) {
	for pos := 0; pos < len(p); pos += blockSize {
		block := p[pos:min(pos+blockSize, len(p))]
		n, err := r.file.overlay.ReadAt(block, off+int64(pos))
		if err != nil && !errors.Is(err, io.EOF) && (isShort(err) || !r.file.disk.works()) {
			return pos, err
		}
		clear(block[n:])
	}
	return len(p), nil
}
