package command

import (
	"context"
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"sheepdog/sheep/volume/blockdev"
)

// An image is a regular file as the input of vdi write. Its zeroes are not written where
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
