package rig

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// A ModelDisk is a volume and what it should have.
type ModelDisk struct {
	T     *testing.T
	F     *os.File
	Want  []byte
	Limit int64 // of its size
	Rand  *rand.Rand
}

// span returns a random piece of the disk, more often at the borders of blocks.
func (d *ModelDisk) span() (off, n int64) {
	n = 1 + d.Rand.Int64N(256<<10)
	off = d.Rand.Int64N(int64(len(d.Want)))
	if d.Rand.IntN(2) == 0 {
		off, n = off&^4095, (n+4095)&^4095
	}
	return off, min(n, int64(len(d.Want))-off)
}

// Step does one thing to both, or compares them.
func (d *ModelDisk) Step() error {
	off, n := d.span()
	switch op := d.Rand.IntN(100); {
	case op < 35:
		p := make([]byte, n)
		for i := range p {
			p[i] = byte(d.Rand.Uint32())
		}
		copy(d.Want[off:], p)
		_, err := d.F.WriteAt(p, off)
		return wrap("write", off, n, err)
	case op < 65:
		return d.Compare(off, n)
	case op < 75:
		clear(d.Want[off : off+n])
		return wrap("punch", off, n, unix.Fallocate(int(d.F.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, off, n))
	case op < 82:
		clear(d.Want[off : off+n])
		return wrap("zero", off, n, unix.Fallocate(int(d.F.Fd()), unix.FALLOC_FL_ZERO_RANGE|unix.FALLOC_FL_KEEP_SIZE, off, n))
	case op < 86:
		return wrap("sync", 0, 0, d.F.Sync())
	case op < 88:
		return d.larger()
	case op < 94:
		return d.mapped(off, n)
	default:
		return d.seek(off)
	}
}

func wrap(what string, off, n int64, err error) error {
	if err != nil {
		return fmt.Errorf("%s %d bytes at %d: %w", what, n, off, err)
	}
	return nil
}

// Compare reads n bytes at off, and compares them with the model.
func (d *ModelDisk) Compare(off, n int64) error {
	got := make([]byte, n)
	if _, err := d.F.ReadAt(got, off); err != nil {
		return wrap("read", off, n, err)
	}
	return SameBytes(got, d.Want[off:off+n], off)
}

// SameBytes compares what was read at off with what belongs there.
func SameBytes(got, want []byte, off int64) error {
	if !bytes.Equal(got, want) {
		for i := range got {
			if got[i] != want[i] {
				return fmt.Errorf("byte %d is %#x, want %#x", off+int64(i), got[i], want[i])
			}
		}
	}
	return nil
}

// larger grows the disk by some MiB.
func (d *ModelDisk) larger() error {
	size := int64(len(d.Want)) + d.Rand.Int64N(4)<<20
	if size > d.Limit {
		return nil
	}
	if err := d.F.Truncate(size); err != nil {
		return wrap("truncate", 0, size, err)
	}
	d.Want = append(d.Want, make([]byte, size-int64(len(d.Want)))...)
	info, err := d.F.Stat()
	if err == nil && info.Size() != size {
		err = fmt.Errorf("after growing to %d the size is %d", size, info.Size())
	}
	return err
}

// mapped changes some bytes through memory.
func (d *ModelDisk) mapped(off, n int64) error {
	start := off &^ 4095
	p, err := unix.Mmap(int(d.F.Fd()), start, int(off+n-start), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return wrap("map", off, n, err)
	}
	defer unix.Munmap(p)
	p = p[:off+n-start]
	if err := SameBytes(p, d.Want[start:off+n], start); err != nil {
		return fmt.Errorf("mapped: %w", err)
	}
	for i := off - start; i < int64(len(p)); i += 1 + d.Rand.Int64N(8192) {
		p[i] = byte(d.Rand.Uint32())
		d.Want[start+i] = p[i]
	}
	return wrap("sync the map", off, n, unix.Msync(p, unix.MS_SYNC))
}

// seek checks that what is said to be a hole is zero.
func (d *ModelDisk) seek(off int64) error {
	data, err := unix.Seek(int(d.F.Fd()), off, unix.SEEK_DATA)
	if errors.Is(err, syscall.ENXIO) {
		data, err = int64(len(d.Want)), nil
	}
	if err != nil || data < off {
		return fmt.Errorf("data after %d is at %d: %w", off, data, err)
	}
	if i := bytes.IndexFunc(d.Want[off:data], func(r rune) bool { return r != 0 }); i >= 0 {
		return fmt.Errorf("byte %d is in a hole from %d to %d and not 0", off+int64(i), off, data)
	}
	hole, err := unix.Seek(int(d.F.Fd()), off, unix.SEEK_HOLE)
	if err != nil || hole < off || hole > int64(len(d.Want)) {
		return fmt.Errorf("hole after %d is at %d: %w", off, hole, err)
	}
	return nil
}
