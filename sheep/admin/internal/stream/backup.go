package stream

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"hash/fnv"
	"io"
	"slices"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// compareWidth is how many objects a backup compares at once. Each takes 2*WritePiece
// bytes.
const compareWidth = 8

// A change is a data object that two snapshots do not share.
type change struct {
	index    uint32
	from, to sheep.VDIID // owners of the object; 0 reads as zeroes
}

// A comparison holds the same piece of both versions of an object.
type comparison struct{ from, to [WritePiece]byte }

// A difference is the result of comparing both versions of an object.
type difference struct {
	change
	record backupRecord // without length if there is no difference
	data   []byte       // of the record; nil if the object is too large to be kept
	buf    *comparison
	err    error
}

// The reasons for which two snapshots have no backup.
var (
	ErrObjectSize = errors.New("the snapshots have objects of different sizes")
	ErrLastObject = errors.New("the format has no index for the last object of 16 PB")
)

// A Backup is the difference between two snapshots.
type Backup struct {
	cluster *remote.Cluster
	shift   uint8 // of the size of data objects
	changes []change
	trailer trailer
	buffers sync.Pool // of *comparison
}

// NewBackup compares the maps of two snapshots.
func NewBackup(ctx context.Context, c *remote.Cluster, from, to *proto.InodeHeader) (*Backup, error) {
	if from.BlockShift != to.BlockShift {
		return nil, ErrObjectSize
	}
	b := &Backup{cluster: c, shift: to.BlockShift}
	var base inode.Entries
	var err error
	if b.changes, base, err = b.changesBetween(ctx, from, to); err != nil {
		return nil, err
	}
	b.trailer, err = b.newTrailer(ctx, from, to, base)
	return b, err
}

// Size returns the bytes of the objects that Write compares.
func (b *Backup) Size() uint64 { return uint64(len(b.changes)) << b.shift }

func (b *Backup) allocated(ctx context.Context, h *proto.InodeHeader) (inode.Entries, error) {
	m, err := b.cluster.Allocated(ctx, h)
	if err != nil {
		return nil, unread(sheep.InodeObject(h.VDI), err)
	}
	return m, nil
}

// changesBetween returns the slots in which the maps of two snapshots differ. A shared
// object is equal by definition and is never read. Like C's dog, it ignores slots
// beyond the end of to. It also returns the map of from.
func (b *Backup) changesBetween(ctx context.Context, from, to *proto.InodeHeader) (_ []change, _ inode.Entries, err error) {
	var maps [2]inode.Entries
	for i, h := range []*proto.InodeHeader{from, to} {
		if maps[i], err = b.allocated(ctx, h); err != nil {
			return nil, nil, err
		}
	}
	var changes []change
	for _, e := range maps[0].Diff(maps[1]) {
		if uint64(e.Index)<<to.BlockShift >= to.Size {
			break
		}
		if e.Index == backupEnd {
			return nil, nil, ErrLastObject
		}
		changes = append(changes, change{index: e.Index, from: maps[0].Owner(e.Index), to: e.VDI})
	}
	return changes, maps[0], nil
}

// Write writes the backup, and calls done with the size of each object. It writes the end
// marker last, so a restore recognises an incomplete backup.
func (b *Backup) Write(ctx context.Context, w io.Writer, done func(uint64)) error {
	to, sum := bufio.NewWriterSize(w, 64<<10), crc32.NewIEEE()
	out := io.MultiWriter(sum, to)
	out.Write(appendBackupHeader(nil)) // an error stays with the writer until it is flushed
	for d := range remote.Ordered(slices.Values(b.changes), compareWidth, func(c change) difference { return b.compare(ctx, c) }) {
		if d.err == nil {
			d.err = b.writeRecord(ctx, out, d)
		}
		if b.buffers.Put(d.buf); d.err != nil {
			return d.err
		}
		done(1 << b.shift)
	}
	to.Flush() // the rest is one write, because C's dog closes its pipe after the end marker
	out.Write(backupRecord{index: backupEnd}.append(nil))
	binary.Write(out, binary.LittleEndian, b.trailer)
	binary.Write(out, binary.LittleEndian, sum.Sum32())
	return WriteOutput.failed(to.Flush())
}

// compare compares both versions of an object, piece by piece. The format allows one
// record for each object, so the record spans from the first differing sector to the
// last.
func (b *Backup) compare(ctx context.Context, c change) difference {
	d := difference{change: c, record: backupRecord{index: c.index}, buf: b.buffer()}
	n := min(WritePiece, uint64(1)<<b.shift)
	for off := uint64(0); off < 1<<b.shift; off += n {
		before, after := d.buf.from[:n], d.buf.to[:n]
		if d.err = cmp.Or(b.read(ctx, c.from, c.index, before, off), b.read(ctx, c.to, c.index, after, off)); d.err != nil {
			return d
		}
		from, to := differing(before, after)
		if from == to {
			continue
		}
		if d.record.len == 0 {
			d.record.off = uint32(off) + uint32(from)
		}
		d.record.len = uint32(off) + uint32(to) - d.record.off
		if n == 1<<b.shift {
			d.data = after[from:to]
		}
	}
	return d
}

func (b *Backup) buffer() *comparison {
	if buf, ok := b.buffers.Get().(*comparison); ok {
		return buf
	}
	return new(comparison)
}

// read fills p from offset off of the owner's object at index. Owner 0 reads as
// zeroes.
func (b *Backup) read(ctx context.Context, owner sheep.VDIID, index uint32, p []byte, off uint64) error {
	if owner == 0 {
		clear(p)
		return nil
	}
	id := sheep.DataObject(owner, index)
	if err := b.cluster.Read(ctx, id, p, uint32(off)); err != nil {
		return unread(id, err)
	}
	return nil
}

// writeRecord writes the record of a difference and its data. It reads an object
// larger than WritePiece a second time, which is safe because snapshots do not change.
func (b *Backup) writeRecord(ctx context.Context, out io.Writer, d difference) error {
	if d.record.len == 0 {
		return nil
	}
	out.Write(d.record.append(nil))
	_, err := out.Write(d.data)
	end := uint64(d.record.off) + uint64(d.record.len)
	for off := uint64(d.record.off); d.data == nil && off < end && err == nil; off += WritePiece {
		p := d.buf.to[:min(WritePiece, end-off)]
		if err := b.read(ctx, d.to, d.index, p, off); err != nil {
			return err
		}
		_, err = out.Write(p)
	}
	return WriteOutput.failed(err)
}

// newTrailer describes the backup between two snapshots. base is the map of from.
func (b *Backup) newTrailer(ctx context.Context, from, to *proto.InodeHeader, base inode.Entries) (t trailer, err error) {
	t = trailer{Magic: [4]byte([]byte(trailerMagic)), Shift: uint32(b.shift), Disk: from.Disk(), Base: from.VDI}
	if t.From, _, err = b.origin(ctx, from); err != nil {
		return t, err
	}
	if t.To, _, err = b.origin(ctx, to); err != nil {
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
func (b *Backup) sample(ctx context.Context, t *trailer, m inode.Entries) error {
	p, sums := make([]byte, min(WritePiece, uint64(1)<<b.shift)), make(map[uint32]uint32)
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

// origin returns a number that only snapshots with the same content share. A restored
// snapshot has that of its original: its parent is the draft, whose inode stays.
func (b *Backup) origin(ctx context.Context, h *proto.InodeHeader) (origin uint64, restored bool, err error) {
	if h.Parent != 0 {
		switch parent, err := b.cluster.Header(ctx, h.Parent); {
		case err == nil:
			if draft, _ := parent.Draft(); draft.Origin != 0 {
				return draft.Origin, true, nil
			}
		case !errors.Is(err, sheep.ErrNoObject):
			return 0, false, unread(sheep.InodeObject(h.Parent), err)
		}
	}
	sum := fnv.New64a()
	binary.Write(sum, binary.LittleEndian, []uint64{uint64(h.Disk()), uint64(h.VDI), h.CreateTime, h.SnapTime}) // a hash takes all
	return sum.Sum64(), false, nil
}

// equal reports whether two snapshots have the same bytes, up to the end of to.
func (b *Backup) equal(ctx context.Context, from, to *proto.InodeHeader) (bool, error) {
	changes, _, err := b.changesBetween(ctx, from, to)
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
