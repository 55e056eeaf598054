package command

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"hash/crc32"
	"io"
	"slices"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/units"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// compareWidth is how many objects a backup compares at once. Each takes 2*writePiece
// bytes.
const compareWidth = 8

// vdiBackup writes the difference between two snapshots of a VDI. It writes the end
// marker last, so a restore recognises an incomplete backup.
func vdiBackup(ctx context.Context, s *session) error {
	switch o := s.opts.farm; {
	case o.archive != "":
		return backUpToArchive(ctx, s)
	case o.keep != 0 || o.full:
		return badUsage("--keep and --full need --archive")
	case s.opts.from.Working() || s.opts.snapshot.Working():
		return badUsage("Please specify snapshots with '-F' and '-s' options")
	}
	from, err := s.open(ctx, s.name(), s.opts.from)
	if err != nil {
		return err
	}
	to, err := s.open(ctx, s.name(), s.opts.snapshot)
	if err != nil {
		return err
	}
	if from.BlockShift != to.BlockShift {
		return fail(ExitFailure, "The data objects of the two snapshots have different sizes: %s was made anew between them", s.name())
	}
	changes, base, err := s.changesBetween(ctx, from, to)
	if err != nil {
		return err
	}
	b := &backup{s: s, shift: to.BlockShift, changes: changes}
	if b.trailer, err = b.newTrailer(ctx, from, to, base); err != nil {
		return err
	}
	if path := s.arg(1); path != "" {
		return replaceFile(path, func(out *bufio.Writer) error { return b.write(ctx, out) })
	}
	return b.write(ctx, s.out.Writer)
}

// A change is a data object that two snapshots do not share.
type change struct {
	index    uint32
	from, to sheep.VDIID // owners of the object; 0 reads as zeroes
}

// changesBetween returns the slots in which the maps of two snapshots differ. A shared
// object is equal by definition and is never read. Like C's dog, it ignores slots
// beyond the end of to. It also returns the map of from.
func (s *session) changesBetween(ctx context.Context, from, to *proto.InodeHeader) (_ []change, _ inode.Entries, err error) {
	var maps [2]inode.Entries
	for i, h := range []*proto.InodeHeader{from, to} {
		if maps[i], err = s.allocated(ctx, h); err != nil {
			return nil, nil, err
		}
	}
	var changes []change
	for _, e := range maps[0].Diff(maps[1]) {
		if uint64(e.Index)<<to.BlockShift >= to.Size {
			break
		}
		if e.Index == backupEnd {
			return nil, nil, fail(ExitFailure, "The last object of %s has changed, and a backup ends one object before 16 PB: use '%s vdi read'", s.name(), s.app.env.Program)
		}
		changes = append(changes, change{index: e.Index, from: maps[0].Owner(e.Index), to: e.VDI})
	}
	return changes, maps[0], nil
}

// allocated is Allocated with a *failure as its error.
func (s *session) allocated(ctx context.Context, h *proto.InodeHeader) (inode.Entries, error) {
	m, err := s.Allocated(ctx, h)
	if err != nil {
		return nil, failed(err, "Failed to read object %v %s", sheep.InodeObject(h.VDI), remote.Text(err))
	}
	return m, nil
}

// A backup holds the state of one run of vdi backup.
type backup struct {
	s       *session
	shift   uint8 // of the size of data objects
	changes []change
	trailer trailer
	buffers sync.Pool // of *comparison
}

// A comparison holds the same piece of both versions of an object.
type comparison struct{ from, to [writePiece]byte }

// A difference is the result of comparing both versions of an object.
type difference struct {
	change
	record backupRecord // without length if there is no difference
	data   []byte       // of the record; nil if the object is too large to be kept
	buf    *comparison
	err    error
}

// write writes the backup. The objects are compared in parallel and written in order.
func (b *backup) write(ctx context.Context, to *bufio.Writer) error {
	sum := crc32.NewIEEE()
	out := io.MultiWriter(sum, to)
	bar := b.s.newProgress(b.s.app.env.Stderr, b.s.transferBar(b.s.arg(1) == ""), uint64(len(b.changes))<<b.shift, units.Human)
	defer bar.finish()
	out.Write(appendBackupHeader(nil)) // an error stays with the writer until it is flushed
	for d := range remote.Ordered(slices.Values(b.changes), compareWidth, func(c change) difference { return b.compare(ctx, c) }) {
		if d.err == nil {
			d.err = b.writeRecord(ctx, out, d)
		}
		if b.buffers.Put(d.buf); d.err != nil {
			return d.err
		}
		bar.add(1 << b.shift)
	}
	to.Flush() // the rest is one write, because C's dog closes its pipe after the end marker
	out.Write(backupRecord{index: backupEnd}.append(nil))
	binary.Write(out, binary.LittleEndian, b.trailer)
	binary.Write(out, binary.LittleEndian, sum.Sum32())
	return outputFailed(to.Flush())
}

// compare compares both versions of an object, piece by piece. The format allows one
// record for each object, so the record spans from the first differing sector to the
// last.
func (b *backup) compare(ctx context.Context, c change) difference {
	d := difference{change: c, record: backupRecord{index: c.index}, buf: b.buffer()}
	n := min(writePiece, uint64(1)<<b.shift)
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

func (b *backup) buffer() *comparison {
	if buf, ok := b.buffers.Get().(*comparison); ok {
		return buf
	}
	return new(comparison)
}

// read fills p from offset off of the owner's object at index. Owner 0 reads as
// zeroes.
func (b *backup) read(ctx context.Context, owner sheep.VDIID, index uint32, p []byte, off uint64) error {
	if owner == 0 {
		clear(p)
		return nil
	}
	id := sheep.DataObject(owner, index)
	err := b.s.Read(ctx, id, p, uint32(off))
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return interrupted()
	}
	return failed(err, "Failed to read object %v %s", id, remote.Text(err))
}

// writeRecord writes the record of a difference and its data. It reads an object
// larger than writePiece a second time, which is safe because snapshots do not change.
func (b *backup) writeRecord(ctx context.Context, out io.Writer, d difference) error {
	if d.record.len == 0 {
		return nil
	}
	out.Write(d.record.append(nil))
	_, err := out.Write(d.data)
	end := uint64(d.record.off) + uint64(d.record.len)
	for off := uint64(d.record.off); d.data == nil && off < end && err == nil; off += writePiece {
		p := d.buf.to[:min(writePiece, end-off)]
		if err := b.read(ctx, d.to, d.index, p, off); err != nil {
			return err
		}
		_, err = out.Write(p)
	}
	return outputFailed(err)
}
