package store

import (
	"sheepdog/sheep"
	"sheepdog/sheep/store/vfs"
)

// Reserved space reads as zeroes, and a new file gets holes for zeroes. So whatever copies a
// file must reserve that space again, or a preallocated disk could run out of it.

// reservePiece is the smallest range whose reservation a move keeps, in bytes.
const reservePiece = 64 << 10

// copyReserved reserves in to the pieces that have their space in from. Both have size bytes.
func copyReserved(to, from vfs.File, size int64) error {
	var start int64 // of the present run of such pieces
	for off := int64(0); start < size; off += reservePiece {
		if off < size {
			if dense, err := from.Dense(off, min(reservePiece, size-off)); err != nil {
				return err
			} else if dense {
				continue
			}
		}
		if off > start {
			if err := to.Reserve(start, min(off, size)-start); err != nil {
				return err
			}
		}
		start = off + reservePiece
	}
	return nil
}

// Dense reports whether the file of an object is known to have the space for all its bytes.
func (d *Disks) Dense(id sheep.ObjectID) bool {
	if d.enter() != nil {
		return false
	}
	defer d.leave()
	f, _, err := d.openNamed(id)
	if err != nil {
		return false
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return false
	}
	dense, _ := f.Dense(0, size)
	return dense
}
