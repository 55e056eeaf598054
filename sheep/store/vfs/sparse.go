package vfs

import (
	"bytes"
	"errors"
	"io"
)

// BlockSize is the unit in which zeroes are left out of new files.
const BlockSize = 4096

// TrimZeroes cuts blocks of zeroes off both ends of p, which goes into an empty file at
// off.
func TrimZeroes(p []byte, off uint32) ([]byte, uint32) {
	for len(p) > 0 {
		n := min(BlockSize-int(off%BlockSize), len(p))
		if !isZero(p[:n]) {
			break
		}
		p, off = p[n:], off+uint32(n)
	}
	for len(p) > 0 {
		n := (int(off%BlockSize)+len(p)-1)%BlockSize + 1
		n = min(n, len(p))
		if !isZero(p[len(p)-n:]) {
			break
		}
		p = p[:len(p)-n]
	}
	return p, off
}

// zeroes is what blocks of zeroes are compared with; never written.
var zeroes [BlockSize]byte

func isZero(p []byte) bool { return bytes.Equal(p, zeroes[:len(p)]) }

// WriteSparse writes p into a file that is empty there, leaving holes for
// whole blocks of zeroes.
func WriteSparse(f File, p []byte, off int64) error {
	for len(p) > 0 {
		n, zero := run(p, off)
		if !zero {
			if err := WritePieces(f, p[:n], off); err != nil {
				return err
			}
		}
		p, off = p[n:], off+int64(n)
	}
	return nil
}

// run returns the length of the longest prefix of p whose blocks are all zero or all
// non-zero.
func run(p []byte, off int64) (n int, zero bool) {
	for n < len(p) {
		m := min(BlockSize-int((off+int64(n))%BlockSize), len(p)-n)
		z := isZero(p[n : n+m])
		if n > 0 && z != zero {
			break
		}
		zero = z
		n += m
	}
	return n, zero
}

// CopySparse copies the first n bytes of a file into an empty one.
func CopySparse(to File, from io.ReaderAt, n int64) error {
	buf := make([]byte, min(n, PieceSize))
	for off := int64(0); off < n; off += int64(len(buf)) {
		buf = buf[:min(int64(len(buf)), n-off)]
		if _, err := from.ReadAt(buf, off); err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		if err := WriteSparse(to, buf, off); err != nil {
			return err
		}
	}
	return nil
}

// Reserved space reads as zeroes, and a new file gets holes for zeroes. So whatever copies a
// file must reserve that space again, or a preallocated drive could run out of it.

// reservePiece is the smallest range whose reservation a move keeps, in bytes.
const reservePiece = 64 << 10

// CopyReserved reserves in to the pieces that have their space in from. Both have size bytes.
func CopyReserved(to, from File, size int64) error {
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
