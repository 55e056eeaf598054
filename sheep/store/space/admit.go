package space

import (
	"errors"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/store/drives"
)

// AdmitNew returns nil if there is room for the object id with n bytes of data.
func (b *Budget) AdmitNew(d *drives.Drive, id sheep.ObjectID, n int) error {
	_, err := b.ensureFree(d, func(r Capacity) uint64 { return r.markOf(id, true) }, b.cfg.Staged()+uint64(n))
	if errors.Is(err, sheep.ErrNoSpace) && id.Kind() == sheep.KindLedger && b.AdmitMetadata(d, id, uint64(n)) {
		return nil
	}
	return err
}

// AdmitOverwrite returns nil if d has space for n more bytes in the file of id, which may share
// its extents. A repair may use the reserve.
func (b *Budget) AdmitOverwrite(d *drives.Drive, id sheep.ObjectID, n int64, shared, repair bool) error {
	if shared {
		n += 2 * cowExtent
	}
	if d.Room.Add(-n) >= 0 {
		return nil
	}
	mark := func(r Capacity) uint64 { return r.markOf(id, false) }
	if repair {
		mark = nothing
	}
	staged := b.cfg.Staged() // admitted, and not yet taken
	r, err := b.ensureFree(d, mark, staged+uint64(n))
	if err != nil {
		return err
	}
	if taken := r.Reserve + staged + b.cfg.Held(); r.Free > taken { // else every write is checked
		d.Room.Store(int64(min(r.Free-taken, roomStep)) - n)
	}
	return nil
}

// AdmitStaged returns sheep.ErrAgain while n more staged bytes might not fit. A checkpoint may have
// to spill all staged writes into the store directory, and a repair may double them.
func (b *Budget) AdmitStaged(n int) error {
	staged := b.cfg.Staged()
	if need := 2 * (staged + uint64(n)); staged > 0 && !b.cover(int64(need)) {
		if _, free, err := b.dir.FS.Space(); err == nil && need > free+b.dir.Spares.Bytes() {
			return fmt.Errorf("%w: the store directory has no room for more staged writes", sheep.ErrAgain)
		}
	}
	return nil
}

// AdmitMove returns nil if d has space for a file of n bytes from another drive. Only a file of a
// drive that is being drained may make d nearly full.
func (b *Budget) AdmitMove(d *drives.Drive, n uint64, drained bool) error {
	mark := nearFull
	if drained {
		mark = reserve
	}
	_, err := b.ensureFree(d, mark, n)
	return err
}

// Exhausted reports whether other programs have taken even the room of the metadata on d.
func (b *Budget) Exhausted(d *drives.Drive) bool {
	c, err := b.Of(d.FS)
	return err == nil && c.Free < c.Reserve/4
}

// Expect adds n bytes to those that running copies will take. A negative n takes them back.
func (b *Budget) Expect(n int64) { b.copying.Add(n) }

// AdmitMetadata is the last resort for a change of n bytes that a deletion may need. Other programs
// have taken the reserve, so it spends spare files.
func (b *Budget) AdmitMetadata(d *drives.Drive, id sheep.ObjectID, n uint64) bool {
	return id.Metadata() && b.borrowSpace(d, n+metadataSlack)
}

// AdmitCopy returns nil if the drive has space for all expected copies, that of id included. A
// replacement needs its space only for a moment, so it may use all of it.
func (b *Budget) AdmitCopy(d *drives.Drive, id sheep.ObjectID, lowPriority bool) error {
	taken := uint64(b.copying.Load()) // this one included
	exists, err := d.FS.Exists(b.drives.PathOn(d, id, b.drives.PartOf(id)))
	switch {
	case err == nil && exists:
		if b.borrowSpace(d, taken) {
			return nil
		}
		_, err = b.ensureFree(d, nothing, taken)
		return err
	case !lowPriority:
		_, err = b.ensureFree(d, reserve, taken)
		return err
	}
	if _, err := b.ensureFree(d, nearFull, taken); err != nil {
		return fmt.Errorf("the drive of this node is nearly full: %w", err)
	}
	return nil
}

// borrowSpace frees space until the drive has n bytes, for a change that leads to more free
// space. It keeps the spare files for small files, and reports whether it succeeded.
func (b *Budget) borrowSpace(d *drives.Drive, n uint64) bool {
	for {
		_, free, err := d.FS.Space()
		if err != nil || free >= n {
			return err == nil
		}
		if !b.trash.Reclaim(d, n-free) && !d.Spares.Lend() {
			return false
		}
	}
}
