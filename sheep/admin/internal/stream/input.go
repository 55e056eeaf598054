package stream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"sheepdog/sheep/volume/blockdev"
)

// An input is the source of a transfer. A read of it cannot be cancelled, so each runs on its
// own goroutine, which an interrupt abandons.
type input struct {
	r io.Reader
}

type readResult struct {
	n   int
	err error
}

// fill reads until p is full, or returns io.EOF with the bytes so far. If ctx ends
// first, the abandoned read still owns p.
func (in input) fill(ctx context.Context, p []byte) (int, error) {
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

// moreWait is how long More waits for input.
const moreWait = 100 * time.Millisecond

// More reports whether another byte arrives from r within moreWait. It consumes that byte.
func More(r io.Reader) bool {
	ctx, cancel := context.WithTimeout(context.Background(), moreWait)
	defer cancel()
	n, _ := input{r}.fill(ctx, make([]byte, 1))
	return n > 0
}

// Size returns the length of r, or 0 if it is no regular file.
func Size(r io.Reader) uint64 {
	if f, ok := r.(interface{ Stat() (os.FileInfo, error) }); ok {
		if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
			return uint64(info.Size())
		}
	}
	return 0
}

// An image is a regular file as the input of Write. Its zeroes are not written where
// the disk has a hole. Zeroes from a pipe or a device are always written, because scripts
// allocate objects with them.
//
// After any error an image only skips less. The transfer then meets the error itself.
type image struct {
	file *os.File
	disk *blockdev.Disk
	end  uint64 // of the transfer, in the disk

	extent    blockdev.Extent // the last one looked up
	extentEnd uint64
}

// imageOf returns the image that r reads, or nil.
func imageOf(r io.Reader, disk *blockdev.Disk, end uint64) *image {
	f, ok := r.(*os.File)
	if !ok {
		return nil
	}
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	return &image{file: f, disk: disk, end: end}
}

// diskHole returns how many bytes of the disk from at are a hole. at must not decrease
// between calls. The result is 0 if m is nil.
func (m *image) diskHole(ctx context.Context, at uint64) uint64 {
	if m == nil {
		return 0
	}
	if at >= m.extentEnd {
		_ = m.disk.Extents(ctx, at, m.end-at, func(n uint64, e blockdev.Extent) bool {
			m.extent, m.extentEnd = e, at+n
			return false
		})
	}
	if at >= m.extentEnd || m.extent != blockdev.ExtentHole {
		return 0
	}
	return m.extentEnd - at
}

// skipHole moves the file over at most limit bytes of a hole, and returns their number.
func (m *image) skipHole(limit uint64) (uint64, error) {
	from, err := m.file.Seek(0, io.SeekCurrent)
	if err != nil {
		return 0, nil
	}
	to, err := m.file.Seek(from, unix.SEEK_DATA)
	if errors.Is(err, unix.ENXIO) { // no data follows
		to, err = m.file.Seek(0, io.SeekEnd)
	}
	if err != nil {
		return 0, nil
	}
	n := min(uint64(max(to-from, 0)), limit)
	_, err = m.file.Seek(from+int64(n), io.SeekStart)
	return n, err
}
