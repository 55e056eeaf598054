package stream

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"

	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/blockdev"
	"sheepdog/sheep/volume/inode"
)

// A Restore applies a backup to a disk that has the content of its base. An error that is no
// *Error says what is wrong with the backup.
type Restore struct {
	writer
	sum uint32 // CRC-32 of the input so far

	// Surplus says that the input goes on beyond the backup. CheckBase sets it.
	Surplus bool
}

// NewRestore reads the header of a backup. Apply calls done with the size of each piece.
func NewRestore(ctx context.Context, r io.Reader, done func(uint64)) (*Restore, error) {
	restore, b := &Restore{writer: writer{input: input{r}, done: done}}, make([]byte, backupHeaderSize)
	if err := restore.read(ctx, b); err != nil {
		return nil, err
	}
	return restore, checkBackupHeader(b)
}

// read fills p from the input.
func (r *Restore) read(ctx context.Context, p []byte) error {
	if _, err := r.input.fill(ctx, p); err != nil {
		return inputFailed(err)
	}
	r.sum = crc32.Update(r.sum, crc32.IEEETable, p)
	return nil
}

func inputFailed(err error) error {
	if errors.Is(err, io.EOF) {
		return errors.New("the backup ends early")
	}
	return ReadInput.failed(err)
}

// Apply writes the records to the disk with the header h, and closes it, which flushes. It
// zeroes a piece that has only zeroes instead of writing it, so the result stays sparse.
func (r *Restore) Apply(ctx context.Context, disk *blockdev.Disk, h *proto.InodeHeader) error {
	requests := context.WithoutCancel(ctx)
	r.write(func(yield func(part) bool) {
		err := r.parts(ctx, h, yield)
		r.failure = cmp.Or(r.failure, err)
	}, func(p part) error {
		if inode.IsZero(p.data) {
			return disk.Zero(requests, p.at, uint64(len(p.data)), blockdev.ZeroOptions{})
		}
		return disk.WriteAt(requests, p.data, p.at, false)
	})
	return cmp.Or(r.failure, WriteDisk.failed(disk.Close(requests)))
}

// parts reads the records up to the end marker and yields their data in pieces.
func (r *Restore) parts(ctx context.Context, h *proto.InodeHeader, yield func(part) bool) error {
	objects, err := remote.Slots(h)
	for next := uint64(0); r.failure == nil && err == nil; {
		b := make([]byte, backupRecordSize)
		if err := r.read(ctx, b); err != nil {
			return err
		}
		var record backupRecord
		if record, err = decodeBackupRecord(b, next, objects, h.BlockShift); err != nil || record.index == backupEnd {
			break
		}
		next = uint64(record.index) + 1
		err = r.pieces(ctx, h, record, yield)
	}
	return err
}

// pieces reads the data of a record and yields it.
func (r *Restore) pieces(ctx context.Context, h *proto.InodeHeader, record backupRecord, yield func(part) bool) error {
	at := uint64(record.index)<<h.BlockShift + uint64(record.off)
	for end := at + uint64(record.len); at < end && r.failure == nil; at += WritePiece {
		p := part{at: at, buf: r.buffer()}
		p.data = p.buf[:min(WritePiece, end-at)]
		if err := r.read(ctx, p.data); err != nil {
			return err
		}
		room := min(h.Size-min(at, h.Size), uint64(len(p.data))) // C's objects go on beyond the end of the VDI
		if !inode.IsZero(p.data[room:]) {
			return errBackupLarger
		}
		if p.data = p.data[:room]; !yield(p) {
			return nil
		}
	}
	return nil
}

// CheckBase reads the trailer after Apply, and refuses a backup that does not start from base.
// With force it compares only the size of the objects. It returns the origin of the result, for
// proto.Draft. That is 0 for a backup without a trailer.
func (r *Restore) CheckBase(ctx context.Context, c *remote.Cluster, base *proto.InodeHeader, force bool) (origin uint64, _ error) {
	t, ok, err := r.readTrailer(ctx)
	switch {
	case err != nil || !ok:
		return 0, err
	case t.Shift != uint32(base.BlockShift):
		return 0, errors.New("the backup is of a VDI with another size of objects")
	case force:
		return t.To, nil
	}
	fits, err := (&Backup{cluster: c, shift: base.BlockShift}).startsFrom(ctx, t, base)
	if err == nil && !fits {
		err = errors.New("the backup starts from another volume or another snapshot (-f if the contents are equal)")
	}
	return t.To, err
}

// readTrailer reads what follows the end marker. ok is false for a backup without a trailer.
func (r *Restore) readTrailer(ctx context.Context) (t trailer, ok bool, err error) {
	b := make([]byte, binary.Size(t)+crc32.Size)
	n, err := r.input.fill(ctx, b)
	switch magic := min(n, len(trailerMagic)); {
	case err != nil && !errors.Is(err, io.EOF):
		return t, false, inputFailed(err)
	case n == 0:
		return t, false, nil
	case string(b[:magic]) != trailerMagic[:magic]:
		r.Surplus = true
		return t, false, nil
	case err != nil:
		return t, false, inputFailed(err)
	}
	end := len(b) - crc32.Size
	if crc32.Update(r.sum, crc32.IEEETable, b[:end]) != binary.LittleEndian.Uint32(b[end:]) {
		return t, false, errors.New("the backup is damaged")
	}
	r.Surplus = More(r.input.r)
	_, err = binary.Decode(b, binary.LittleEndian, &t)
	return t, true, err
}

// startsFrom reports whether base has the content that the backup starts from. It takes the
// best evidence that there is: the origins, the original itself, or else the samples. Only a
// first copy in another cluster needs the last.
func (b *Backup) startsFrom(ctx context.Context, t trailer, base *proto.InodeHeader) (bool, error) {
	origin, restored, err := b.origin(ctx, base)
	if err != nil || origin == t.From {
		return true, err
	}
	if h, err := b.cluster.Header(ctx, t.Base); err == nil && !h.Deleted() && h.Snapshot() && h.BlockShift == b.shift {
		if theirs, _, err := b.origin(ctx, h); err != nil || theirs == t.From {
			equal, failure := b.equal(ctx, base, h)
			return equal, cmp.Or(err, failure)
		}
	}
	if restored || t.Disk != 0 && t.Disk == base.Disk() {
		return false, nil
	}
	m, err := b.allocated(ctx, base)
	if err != nil {
		return false, err
	}
	ours := t
	err = b.sample(ctx, &ours, m)
	return ours == t, err
}
