package store

import (
	"cmp"
	"errors"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/report"
	"sheepdog/sheep/store/vfs"
)

// The disk must never fill up completely, because a deletion writes before it frees space.
// So each use has to leave some space free:
//
//	copies that nobody waits for    the near-full mark
//	clients' data, new disks        the reserve
//	metadata that exists            a quarter of the reserve; below that it spends spare files
//	copies in the place of others   nothing; they give back what they take
//	records of the store itself     nothing; the journal has its space from the start,
//	                                and the rest uses spare files (spare.go)
//
// The store never refuses a write that needs no new space. Staged data counts as taken.
// The trash counts as free: the store empties it, oldest first, before it refuses
// anything. It takes nothing once other programs have taken the room of the metadata.

// The default marks are fractions of the disk, within these bounds in bytes.
const (
	minReserve = 64 << 20
	maxReserve = 8 << 30
	maxNear    = 64 << 30

	reservePart = 100 // one per cent
	nearPart    = 20  // five
	smallPart   = 16  // on a small disk this part takes the place of minReserve
)

// roomStep bounds the bytes written between two checks of the free space. Other programs
// may use the disk too.
const roomStep = 32 << 20

// metadataSlack is the room for the checksums and the name of a file, in bytes.
const metadataSlack = 64 << 10

// cowExtent is the unit in which XFS takes space for an overwrite of a shared extent, in bytes.
const cowExtent = 128 << 10

// A Capacity has the size, the free space and the marks of a disk, in bytes.
type Capacity struct {
	Size, Free uint64
	NearFull   uint64 // with less than this free, recovery brings no more copies
	Reserve    uint64 // with less than this free, writes that need space are refused
}

// Capacity returns the present figures, summed over the disks. The trash counts as free.
func (d *Disks) Capacity() (Capacity, error) {
	if err := d.enter(); err != nil {
		return Capacity{}, err
	}
	defer d.leave()
	var all Capacity
	for _, k := range d.working() {
		c, err := d.capacity(k.fs)
		if err != nil && !errors.Is(err, errDisk) {
			return Capacity{}, err
		}
		all.Size += c.Size
		all.Free += c.Free + d.trashed(k)
		all.NearFull += c.NearFull
		all.Reserve += c.Reserve
	}
	return all, nil
}

// Space returns the bytes that objects may take in total, and the free part of them. The
// trash counts as free. Space looks at every file, so it is slow.
func (d *Disks) Space() (total, free uint64) {
	for _, u := range d.Usage() {
		total, free = total+u.Used+u.Free, free+u.Free
	}
	return total, free
}

// Usage describes each disk, in the order of their arrival. It is as slow as Space.
func (d *Disks) Usage() (all report.Disks) {
	for _, k := range d.settledMembers() {
		all = append(all, d.usage(k))
	}
	return all
}

// DiskSpaces is Usage without a look at the files.
func (d *Disks) DiskSpaces() (all report.DiskSpaces) {
	for _, k := range d.settledMembers() {
		s := report.DiskSpace{Path: k.path, State: k.reportedState(), Problem: k.problem()}
		if s.State != report.DiskFailed {
			if total, free, err := k.fs.Space(); err == nil {
				s.Size, s.Free = total, free+d.trashed(k)
			}
		}
		all = append(all, s)
	}
	return all
}

// settledMembers returns the disks at a moment when no change of them is half done.
func (d *Disks) settledMembers() []*disk {
	if d.enter() != nil {
		return nil
	}
	defer d.leave()
	return d.members()
}

func (k *disk) reportedState() report.DiskState {
	switch {
	case !k.works():
		return report.DiskFailed
	case k.draining.Load():
		return report.DiskDraining
	}
	return report.DiskActive
}

func (d *Disks) usage(k *disk) report.Disk {
	u := report.Disk{Path: k.path, State: k.reportedState(), Problem: k.problem()}
	if u.State == report.DiskFailed {
		u.Lost = len(d.objectsOn(k))
		return u
	}
	_, free, err := k.fs.Space()
	for _, dir := range k.objectDirs(d.tree.Load()) {
		used, usedErr := k.fs.Used(dir)
		u.Used, err = u.Used+used, cmp.Or(err, usedErr)
	}
	if err != nil {
		d.log.Error("the space that is used and free is not known", "disk", k.path, "err", err)
	}
	for _, dir := range []string{spareDir, journalDir} {
		used, _ := k.fs.Used(k.private(dir)) // either may be missing
		u.Overhead += used
	}
	marker, _ := k.fs.Used(k.markerPath())
	if !d.tree.Load() {
		u.Used -= min(u.Used, marker)
	}
	u.Free = free + d.trashed(k)
	return u
}

// ensureFree returns nil if mark bytes stay free after n more are taken. It empties the
// trash as far as necessary.
func (d *Disks) ensureFree(k *disk, mark func(Capacity) uint64, n uint64) (Capacity, error) {
	r, err := d.capacity(k.fs)
	if err != nil {
		return r, err
	}
	if err = r.leaves(mark(r), n); err == nil {
		return r, nil
	}
	d.trash.making.Lock()
	defer d.trash.making.Unlock()
	for {
		if r, lerr := d.capacity(k.fs); lerr != nil || r.leaves(mark(r), n) == nil {
			return r, lerr
		}
		if !d.reclaimTrash(k, mark(r)+n-min(r.Free, mark(r)+n)+roomStep) {
			return r, err
		}
	}
}

func reserve(r Capacity) uint64  { return r.Reserve }
func nearFull(r Capacity) uint64 { return r.NearFull }
func nothing(Capacity) uint64    { return 0 }

func (d *Disks) capacity(fs vfs.FS) (Capacity, error) {
	total, free, err := fs.Space()
	if err != nil {
		return Capacity{}, fmt.Errorf("%w: how much space is free: %w", sheep.ErrIO, err)
	}
	r := Capacity{Size: total, Free: free, Reserve: d.cfg.Reserve, NearFull: d.cfg.NearFull}
	if r.Reserve == 0 {
		r.Reserve = max(min(minReserve, total/smallPart), min(total/reservePart, maxReserve))
		r.NearFull = max(r.NearFull, min(total/nearPart, maxNear))
	}
	if d.cfg.NearFull == 0 {
		r.NearFull = max(r.NearFull, 2*r.Reserve)
	}
	return r, nil
}

// leaves returns nil if n bytes can be taken so that mark bytes stay free.
func (r Capacity) leaves(mark, n uint64) error {
	if r.Free >= mark && r.Free-mark >= n {
		return nil
	}
	return fmt.Errorf("%w: %d bytes are free and %d are kept in reserve", sheep.ErrNoSpace, r.Free, mark)
}

// markOf returns how many bytes a change of id must leave free. Metadata may use most of
// the reserve, because deleting a VDI changes inodes and creates ledgers.
func (r Capacity) markOf(id sheep.ObjectID, create bool) uint64 {
	if !id.Metadata() || create && id.Kind() == sheep.KindInode {
		return r.Reserve
	}
	return r.Reserve / 4
}

// admitNew returns nil if there is room for the object id with n bytes of data.
func (d *Disks) admitNew(k *disk, id sheep.ObjectID, n int) error {
	_, err := d.ensureFree(k, func(r Capacity) uint64 { return r.markOf(id, true) }, uint64(d.staging.bytes.Load())+uint64(n))
	if errors.Is(err, sheep.ErrNoSpace) && id.Kind() == sheep.KindLedger && d.admitMetadata(k, id, uint64(n)) {
		return nil
	}
	return err
}

// admitWrite returns nil if the disk has space for w, or the file has allocated the range
// already. A repair may use the reserve. If only another disk has space, o moves there and
// gets a new open file.
func (d *Disks) admitWrite(o *object, w *sheep.Write, repair bool) error {
	id, f, k := o.id, o.file, o.file.disk
	n := int64(len(w.Data))
	if w.Allocate {
		n = int64(w.Zero)
	}
	need := n
	if f.shared {
		need += 2 * cowExtent
	}
	if n == 0 || k.room.Add(-need) >= 0 {
		return nil
	}
	mark := func(r Capacity) uint64 { return r.markOf(id, false) }
	if repair {
		mark = nothing
	}
	staged := uint64(d.staging.bytes.Load()) // admitted, and not yet taken
	r, err := d.ensureFree(k, mark, staged+uint64(need))
	if err == nil {
		if taken := r.Reserve + staged + d.overlays.Held(); r.Free > taken { // else every write is checked
			k.room.Store(int64(min(r.Free-taken, roomStep)) - need)
		}
		return nil
	}
	if dense, derr := f.Dense(int64(w.Off), n); derr == nil && dense || d.escape(o) || d.admitMetadata(k, id, uint64(n)) {
		return nil
	}
	return err
}

// admitStaged is admitWrite for a staged write. A checkpoint may have to spill all staged writes
// into the store directory, and a repair may double them. The error is sheep.ErrAgain while that
// would not fit.
func (d *Disks) admitStaged(o *object, w *sheep.Write, repair bool) error {
	staged := uint64(d.staging.bytes.Load())
	if need := 2 * (staged + uint64(len(w.Data))); !repair && staged > 0 && need > uint64(d.spares.want)*spareSize {
		if _, free, err := d.fs.Space(); err == nil && need > free+d.spares.bytes() {
			return fmt.Errorf("%w: the store directory has no room for more staged writes", sheep.ErrAgain)
		}
	}
	return d.admitWrite(o, w, repair)
}

// admitMetadata is the last resort for a change of n bytes that a deletion may need. Other programs
// have taken the reserve, so it spends spare files.
func (d *Disks) admitMetadata(k *disk, id sheep.ObjectID, n uint64) bool {
	return id.Metadata() && d.borrowSpace(k, n+metadataSlack)
}

// admitCopy returns nil if the disk has space for c and all other running Installs. A
// replacement needs its space only for a moment, so it may use all of it.
func (d *Disks) admitCopy(k *disk, c Copy) error {
	taken := uint64(d.copying.Load()) // this one included
	exists, err := k.fs.Exists(d.pathOn(k, c.ID, d.partOf(c.ID)))
	switch {
	case err == nil && exists:
		if d.borrowSpace(k, taken) {
			return nil
		}
		_, err = d.ensureFree(k, nothing, taken)
		return err
	case !c.LowPriority:
		_, err = d.ensureFree(k, reserve, taken)
		return err
	}
	if _, err := d.ensureFree(k, nearFull, taken); err != nil {
		return fmt.Errorf("the disk of this node is nearly full: %w", err)
	}
	return nil
}
