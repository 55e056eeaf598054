package command

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"hash/fnv"
	"io"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// A trailer follows the end marker of our backups, where C's dog stops reading. It tells the
// base snapshot, and has a checksum of the whole stream.
//
//	offset  size  field
//	     0     4  magic
//	     4     4  block size shift
//	     8     8  id of the disk
//	    16     8  origin of the base
//	    24     8  origin of the result
//	    32     4  number of the base
//	    36   136  17 samples of the base: index of an object, CRC-32 of its first 4 MiB
//	   172     4  CRC-32 of the stream up to here
type trailer struct {
	Magic    [4]byte
	Shift    uint32
	Disk     sheep.DiskID
	From, To uint64
	Base     sheep.VDIID
	Samples  [1 + 2*samplesOfAKind]struct{ Index, Sum uint32 }
}

const trailerMagic = "ShgT"

// samplesOfAKind is how many changed objects a trailer has as samples, and how many allocated
// ones. The first object of the disk is always a sample.
const samplesOfAKind = 8

// origin returns a number that only snapshots with the same content share. A restored
// snapshot has that of its original: its parent is the draft, whose inode stays.
func (s *session) origin(ctx context.Context, h *proto.InodeHeader) (origin uint64, restored bool, err error) {
	if h.Parent != 0 {
		switch parent, err := s.Header(ctx, h.Parent); {
		case err == nil:
			if draft, _ := parent.Draft(); draft.Origin != 0 {
				return draft.Origin, true, nil
			}
		case !errors.Is(err, sheep.ErrNoObject):
			return 0, false, failed(err, "Failed to read object %v %s", sheep.InodeObject(h.Parent), remote.Text(err))
		}
	}
	sum := fnv.New64a()
	binary.Write(sum, binary.LittleEndian, []uint64{uint64(h.Disk()), uint64(h.VDI), h.CreateTime, h.SnapTime}) // a hash takes all
	return sum.Sum64(), false, nil
}

// newTrailer describes the backup between two snapshots. base is the map of from.
func (b *backup) newTrailer(ctx context.Context, from, to *proto.InodeHeader, base inode.Entries) (t trailer, err error) {
	t = trailer{Magic: [4]byte([]byte(trailerMagic)), Shift: uint32(b.shift), Disk: from.Disk(), Base: from.VDI}
	if t.From, _, err = b.s.origin(ctx, from); err != nil {
		return t, err
	}
	if t.To, _, err = b.s.origin(ctx, to); err != nil {
		return t, err
	}
	for i := range samplesOfAKind {
		if n := len(b.changes); n > 0 {
			t.Samples[1+i].Index = b.changes[i*n/samplesOfAKind].index
		}
		if n := len(base); n > 0 {
			t.Samples[1+samplesOfAKind+i].Index = base[i*n/samplesOfAKind].Index
		}
	}
	return t, b.sample(ctx, &t, base)
}

// sample sets the sums of the samples in t to those of the snapshot with the map m.
func (b *backup) sample(ctx context.Context, t *trailer, m inode.Entries) error {
	p, sums := make([]byte, min(writePiece, uint64(1)<<b.shift)), make(map[uint32]uint32)
	for i, sample := range t.Samples {
		if _, known := sums[sample.Index]; !known {
			if err := b.read(ctx, m.Owner(sample.Index), sample.Index, p, 0); err != nil {
				return err
			}
			sums[sample.Index] = crc32.ChecksumIEEE(p)
		}
		t.Samples[i].Sum = sums[sample.Index]
	}
	return nil
}

// readTrailer reads what follows the end marker. ok is false for a backup without a trailer.
func (r *restorer) readTrailer(ctx context.Context) (t trailer, ok bool, err error) {
	b := make([]byte, binary.Size(t)+crc32.Size)
	n, err := r.input.fill(ctx, b)
	switch magic := min(n, len(trailerMagic)); {
	case err != nil && !errors.Is(err, io.EOF):
		return t, false, r.inputFailed(ctx, err)
	case n == 0:
		return t, false, nil
	case string(b[:magic]) != trailerMagic[:magic]:
		r.s.warn("The input goes on beyond the end of the backup: the rest was ignored")
		return t, false, nil
	case err != nil:
		return t, false, r.inputFailed(ctx, err)
	}
	end := len(b) - crc32.Size
	if crc32.Update(r.sum, crc32.IEEETable, b[:end]) != binary.LittleEndian.Uint32(b[end:]) {
		return t, false, r.failed(errors.New("the backup is damaged"))
	}
	if r.input.more() {
		r.s.warn("The input goes on beyond the end of the backup: the rest was ignored")
	}
	_, err = binary.Decode(b, binary.LittleEndian, &t)
	return t, true, err
}

// checkBase reads the trailer, if there is one, and refuses a backup that does not start from
// r.base. It records in the draft what that now stands for.
func (r *restorer) checkBase(ctx context.Context) error {
	t, ok, err := r.readTrailer(ctx)
	if err != nil || !ok {
		return err
	}
	if t.Shift != uint32(r.base.BlockShift) {
		return r.failed(errors.New("the backup is of a VDI with another size of objects"))
	}
	if !r.s.opts.force {
		if fits, err := r.s.startsFrom(ctx, t, r.base); err != nil {
			return err
		} else if !fits {
			return r.failed(errors.New("the backup starts from another disk or another snapshot (-f if the contents are equal)"))
		}
	}
	mark, _ := r.h.Draft()
	mark.Origin = t.To
	return r.s.markDraft(ctx, r.h.VDI, mark)
}

// startsFrom reports whether base has the content that the backup starts from. It takes the
// best evidence that there is: the origins, the original itself, or else the samples. Only a
// first copy in another cluster needs the last.
func (s *session) startsFrom(ctx context.Context, t trailer, base *proto.InodeHeader) (bool, error) {
	origin, restored, err := s.origin(ctx, base)
	if err != nil || origin == t.From {
		return true, err
	}
	b := &backup{s: s, shift: base.BlockShift}
	if h, err := s.Header(ctx, t.Base); err == nil && !h.Deleted() && h.Snapshot() && h.BlockShift == b.shift {
		if theirs, _, err := s.origin(ctx, h); err != nil || theirs == t.From {
			equal, failure := b.equal(ctx, base, h)
			return equal, cmp.Or(err, failure)
		}
	}
	if restored || t.Disk != 0 && t.Disk == base.Disk() {
		return false, nil
	}
	m, err := s.allocated(ctx, base)
	if err != nil {
		return false, err
	}
	ours := t
	err = b.sample(ctx, &ours, m)
	return ours == t, err
}

// equal reports whether two snapshots have the same bytes, up to the end of to.
func (b *backup) equal(ctx context.Context, from, to *proto.InodeHeader) (bool, error) {
	changes, _, err := b.s.changesBetween(ctx, from, to)
	if err != nil {
		return false, err
	}
	for d := range remote.Ordered(slices.Values(changes), compareWidth, func(c change) difference { return b.compare(ctx, c) }) {
		if b.buffers.Put(d.buf); d.err != nil || d.record.len != 0 {
			return false, d.err
		}
	}
	return true, nil
}
