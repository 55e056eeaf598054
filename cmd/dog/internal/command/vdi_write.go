package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"sync"
	"time"

	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/units"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/blockdev"
	"sheepdog/sheep/volume/inode"
)

// vdiWrite writes standard input to a VDI.
//
// If the input is shorter than a given length, vdiWrite pads it with zeroes: scripts
// use that to write whole sectors. The padding never goes beyond the current data
// object. Without a length it writes only the input.
func vdiWrite(ctx context.Context, s *session) error {
	if err := s.checkSizes(); err != nil {
		return err
	}
	release, err := s.lock(ctx, s.name(), remote.Version{}, s.opts.force)
	if missing(err) {
		return openFailed(s.name(), remote.Version{}, err)
	}
	if err != nil {
		return err
	}
	defer release()
	h, err := s.open(ctx, s.name(), remote.Version{})
	if err != nil {
		return err
	}
	sp, err := s.span(h, "Write offset is beyond the end of the VDI")
	if err != nil {
		return err
	}
	disk, err := s.disk(ctx, s.name(), remote.Version{})
	if err != nil {
		if f, ok := err.(*failure); ok {
			return f.and("Failed to write VDI")
		}
		return err
	}
	w := &vdiWriter{s: s, h: h, sp: sp, disk: disk, input: newInput(s.app.env.Stdin)}
	w.image = imageOf(s.app.env.Stdin, disk, sp.end)
	return w.run(ctx)
}

// A vdiWriter holds the state of one run of vdi write. Only the requests run on other
// goroutines, so failure needs no lock.
type vdiWriter struct {
	s     *session
	h     *proto.InodeHeader
	sp    span
	disk  *blockdev.Disk
	input *input
	image *image // nil unless the input is a regular file

	failure error     // the first; ends the transfer
	buffers sync.Pool // of *[writePiece]byte
}

// A part is a piece with its data. buf returns to the pool after the write.
type part struct {
	piece
	data []byte
	buf  *[writePiece]byte
}

// run transfers the input. An interrupt stops only the reading. The writes in flight
// finish and reach the map, so that no object leaks.
func (w *vdiWriter) run(ctx context.Context) error {
	bar := w.s.newProgress(w.s.app.env.Stderr, w.s.transferBar(false), w.sp.end-w.sp.start, units.Human)
	defer bar.finish()
	requests := context.WithoutCancel(ctx)
	w.write(w.parts(ctx, bar), func(p part) error {
		return w.disk.WriteAt(requests, p.data, p.at(w.h), !w.s.opts.writeback)
	}, bar)
	defer w.disk.Close(requests) // has nothing left to flush, or the failure is known
	return w.finish(requests)
}

// write calls put for the parts, several at once. It keeps the first error in
// w.failure.
func (w *vdiWriter) write(parts iter.Seq[part], put func(part) error, bar *progress) {
	type result struct {
		part
		err error
	}
	for r := range remote.Ordered(parts, transferWidth, func(p part) result { return result{p, put(p)} }) {
		if r.err != nil && w.failure == nil {
			w.failure = diskFailed(r.err, w.h, "Failed to write object %v: %s").and("Failed to write VDI")
		}
		bar.add(uint64(len(r.data)))
		w.buffers.Put(r.buf)
	}
}

// finish flushes with -w, and warns of input beyond the end of the VDI.
func (w *vdiWriter) finish(ctx context.Context) error {
	if w.failure != nil {
		return w.failure
	}
	if w.s.opts.writeback {
		if err := w.disk.Flush(ctx); err != nil {
			return failed(err, "Failed to flush VDI %s: %s", w.h.Name, remote.Text(err))
		}
	}
	if !w.sp.bounded && w.input.more() {
		w.s.hint("The input goes on beyond the end of the VDI: the rest was not written")
	}
	return nil
}

// parts reads the input and yields it in pieces. It adds the zeroes that it skips to bar.
func (w *vdiWriter) parts(ctx context.Context, bar *progress) func(func(part) bool) {
	return func(yield func(part) bool) {
		for at := w.sp.start; at < w.sp.end && w.failure == nil; {
			hole := w.image.diskHole(ctx, at)
			if hole > 0 {
				if n, err := w.image.skipHole(hole); n > 0 || err != nil {
					w.noteInput(err)
					bar.add(n)
					at += n
					continue
				}
			}
			p := part{piece: pieceAt(at, w.sp.end, w.h.BlockShift, writePiece), buf: w.buffer()}
			n, err := w.input.fill(ctx, p.buf[:p.len])
			w.noteInput(err)
			if err != nil && w.sp.bounded && w.failure == nil {
				clear(p.buf[n:p.len])
				n = int(p.len)
			}
			if n == 0 {
				return
			}
			p.len, p.data = uint32(n), p.buf[:n]
			if uint64(n) <= hole && inode.IsZero(p.data) {
				bar.add(uint64(n))
				w.buffers.Put(p.buf)
			} else if !yield(p) {
				return
			}
			if err != nil {
				return
			}
			at += uint64(n)
		}
	}
}

// noteInput ends the transfer if err is a failure of the input.
func (w *vdiWriter) noteInput(err error) {
	if err != nil && !errors.Is(err, io.EOF) {
		w.failure = fail(ExitSystem, "Failed to read the input: %v", err).and("Failed to write VDI")
	}
}

func (w *vdiWriter) buffer() *[writePiece]byte {
	if b, ok := w.buffers.Get().(*[writePiece]byte); ok {
		return b
	}
	return new([writePiece]byte)
}

// An input is standard input. A read of it cannot be cancelled, so each runs on its
// own goroutine, which an interrupt abandons.
type input struct {
	r io.Reader
}

type readResult struct {
	n   int
	err error
}

func newInput(r io.Reader) *input { return &input{r: r} }

// fill reads until p is full, or returns io.EOF with the bytes so far. If ctx ends
// first, the abandoned read still owns p.
func (in *input) fill(ctx context.Context, p []byte) (int, error) {
	done := make(chan readResult, 1)
	go func() {
		n, err := io.ReadFull(in.r, p)
		if errors.Is(err, io.ErrUnexpectedEOF) {
			err = io.EOF
		}
		done <- readResult{n, err}
	}()
	select {
	case r := <-done:
		return r.n, r.err
	case <-ctx.Done():
		return 0, fmt.Errorf("interrupted: %w", context.Cause(ctx))
	}
}

// moreWait is how long more waits for input.
const moreWait = 100 * time.Millisecond

// more reports whether another byte arrives within moreWait. It consumes that byte.
func (in *input) more() bool {
	ctx, cancel := context.WithTimeout(context.Background(), moreWait)
	defer cancel()
	n, _ := in.fill(ctx, make([]byte, 1))
	return n > 0
}
