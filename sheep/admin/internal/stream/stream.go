// Package stream moves the content of a volume to and from a stream of bytes.
//
// A stream is either the plain content, or a backup: the difference between two snapshots in
// the format of C's dog. A transfer keeps several requests in flight, and the stream in order.
//
// The package takes no locks and creates no VDIs. Its caller does that, and words the errors.
package stream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/volume/blockdev"
	"sheepdog/sheep/volume/inode"
)

// A transfer keeps Width requests in flight, each of at most readPiece or
// WritePiece bytes. The product bounds its memory.
const (
	Width      = 16
	readPiece  = 1 << 20
	WritePiece = 4 << 20
)

// An Error says which side of a transfer has failed.
type Error struct {
	Step   Step
	Object sheep.ObjectID // for ReadObject
	Err    error
}

// A Step is a part of a transfer.
type Step string

// The steps.
const (
	ReadInput   Step = "read the input"
	WriteOutput Step = "write the output"
	ReadObject  Step = "read an object"
	ReadDisk    Step = "read the volume"
	WriteDisk   Step = "write the volume"
)

func (e *Error) Error() string { return fmt.Sprintf("%s: %v", e.Step, e.Err) }

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// failed returns err as an *Error, or nil.
func (s Step) failed(err error) error {
	if err == nil {
		return nil
	}
	return &Error{Step: s, Err: err}
}

func unread(id sheep.ObjectID, err error) error { return &Error{ReadObject, id, err} }

// A piece is a range of a volume within one data object.
type piece struct{ at, len uint64 }

// pieceAt returns the piece of up to most bytes that starts at byte at.
func pieceAt(at, end uint64, shift uint8, most uint64) piece {
	return piece{at, min(most, 1<<shift-at&(1<<shift-1), end-at)}
}

// Read copies the bytes from start to end of a disk to w. It calls done with the size of each piece.
func Read(ctx context.Context, disk *blockdev.Disk, start, end uint64, w io.Writer, done func(uint64)) error {
	pieces := func(yield func(piece) bool) {
		for at := start; at < end; {
			p := pieceAt(at, end, disk.VDI().BlockShift, readPiece)
			if at += p.len; !yield(p) {
				return
			}
		}
	}
	buffers := sync.Pool{New: func() any { return new([readPiece]byte) }}
	type result struct {
		data []byte
		buf  *[readPiece]byte
		err  error
	}
	for r := range remote.Ordered(pieces, Width, func(p piece) result {
		buf := buffers.Get().(*[readPiece]byte)
		return result{buf[:p.len], buf, disk.ReadAt(ctx, buf[:p.len], p.at)}
	}) {
		if r.err != nil {
			return ReadDisk.failed(r.err)
		}
		if _, err := w.Write(r.data); err != nil {
			return WriteOutput.failed(err)
		}
		done(uint64(len(r.data)))
		buffers.Put(r.buf)
	}
	return nil
}

// A writer sends the parts of an input to a disk. Only the requests run on other goroutines,
// so failure needs no lock.
type writer struct {
	input   input
	done    func(uint64)
	failure error     // the first; ends the transfer
	buffers sync.Pool // of *[WritePiece]byte
}

// A part is data for byte at of a volume. buf returns to the pool after the write.
type part struct {
	at   uint64
	data []byte
	buf  *[WritePiece]byte
}

// write calls put for the parts, several at once.
func (w *writer) write(parts iter.Seq[part], put func(part) error) {
	type result struct {
		part
		err error
	}
	for r := range remote.Ordered(parts, Width, func(p part) result { return result{p, put(p)} }) {
		w.failure = cmp.Or(w.failure, WriteDisk.failed(r.err))
		w.done(uint64(len(r.data)))
		w.buffers.Put(r.buf)
	}
}

func (w *writer) buffer() *[WritePiece]byte {
	if b, ok := w.buffers.Get().(*[WritePiece]byte); ok {
		return b
	}
	return new([WritePiece]byte)
}

// A Target is a range of a disk that Write fills.
type Target struct {
	Disk       *blockdev.Disk
	Start, End uint64
	Pad        bool // fill the last piece with zeroes if the input ends early
	Durable    bool // else the caller flushes
}

// Write copies r to a disk, and calls done with the size of each piece. The end of ctx stops
// only the reading. The writes in flight finish and reach the map, so that no object leaks.
func Write(ctx context.Context, to Target, r io.Reader, done func(uint64)) error {
	w, requests := &writer{input: input{r}, done: done}, context.WithoutCancel(ctx)
	w.write(w.plainParts(ctx, to), func(p part) error { return to.Disk.WriteAt(requests, p.data, p.at, to.Durable) })
	return w.failure
}

// plainParts reads the input and yields it in pieces. It skips the zeroes of an image.
func (w *writer) plainParts(ctx context.Context, to Target) iter.Seq[part] {
	image := imageOf(w.input.r, to.Disk, to.End)
	return func(yield func(part) bool) {
		for at := to.Start; at < to.End && w.failure == nil; {
			hole := image.diskHole(ctx, at)
			if hole > 0 {
				if n, err := image.skipHole(hole); n > 0 || err != nil {
					w.failure = ReadInput.failed(err)
					w.done(n)
					at += n
					continue
				}
			}
			p, last := w.next(ctx, pieceAt(at, to.End, to.Disk.VDI().BlockShift, WritePiece), to.Pad)
			n := uint64(len(p.data))
			if n == 0 || n <= hole && inode.IsZero(p.data) {
				w.done(n)
				w.buffers.Put(p.buf)
			} else if !yield(p) {
				return
			}
			if at += n; last {
				return
			}
		}
	}
}

// next reads the data for a piece. last says that the input has ended.
func (w *writer) next(ctx context.Context, pc piece, pad bool) (p part, last bool) {
	p = part{at: pc.at, buf: w.buffer()}
	n, err := w.input.fill(ctx, p.buf[:pc.len])
	switch {
	case err == nil:
	case !errors.Is(err, io.EOF):
		w.failure = ReadInput.failed(err)
	case pad:
		clear(p.buf[n:pc.len])
		n = int(pc.len)
	}
	p.data = p.buf[:n]
	return p, err != nil
}
