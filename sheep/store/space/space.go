// Package space decides which changes a nearly full drive still takes.
//
// The drive must never fill up completely, because a deletion writes before it frees space.
// So each use has to leave some space free:
//
//	copies that nobody waits for    the near-full mark
//	clients' data, new volumes        the reserve
//	metadata that exists            a quarter of the reserve; below that it spends spare files
//	copies in the place of others   nothing; they give back what they take
//	records of the store itself     nothing; the journal has its space from the start,
//	                                and the rest uses spare files (package spare)
//
// The store never refuses a write that needs no new space. Staged data counts as taken.
// The trash counts as free: the store empties it, oldest first, before it refuses
// anything. It takes nothing once other programs have taken the room of the metadata.
package space

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"sheepdog/sheep"
	"sheepdog/sheep/store/drives"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/trash"
	"sheepdog/sheep/store/vfs"
)

// The default marks are fractions of the drive, within these bounds in bytes.
const (
	minReserve = 64 << 20
	maxReserve = 8 << 30
	maxNear    = 64 << 30

	reservePart = 100 // one per cent
	nearPart    = 20  // five
	smallPart   = 16  // on a small drive this part takes the place of minReserve
)

// roomStep bounds the bytes written between two checks of the free space. Other programs
// may use the drive too.
const roomStep = 32 << 20

// metadataSlack is the room for the checksums and the name of a file, in bytes.
const metadataSlack = 64 << 10

// cowExtent is the unit in which XFS takes space for an overwrite of a shared extent, in bytes.
const cowExtent = 128 << 10

// A Capacity has the size, the free space and the marks of a drive, in bytes.
type Capacity struct {
	Size, Free uint64
	NearFull   uint64 // with less than this free, recovery brings no more copies
	Reserve    uint64 // with less than this free, writes that need space are refused
}

// A Config has the marks that the operator has chosen, and tells of space that is promised.
type Config struct {
	Reserve, NearFull uint64        // see Capacity; 0 means a share of the drive
	MaxAside          int64         // bytes that spare files cover at most on each drive
	Staged            func() uint64 // bytes of staged writes
	Held              func() uint64 // bytes that overlays hold back
}

// A Budget gives out the free space of the drives. All methods may be called concurrently.
type Budget struct {
	dir    *storedir.Dir // set once, like the next three
	drives *drives.Set
	trash  *trash.Bin
	cfg    Config

	copying atomic.Int64 // bytes that running copies will take
	wanted  atomic.Int64 // bytes that the spare files are to cover; only grows
	covered atomic.Int64 // what they covered after the last attempt that succeeded
	making  sync.Mutex   // held while the trash makes room, so that it gives no more than is needed
}

// NewBudget returns the budget of the store in dir.
func NewBudget(dir *storedir.Dir, set *drives.Set, bin *trash.Bin, cfg Config) *Budget {
	return &Budget{dir: dir, drives: set, trash: bin, cfg: cfg}
}

// Total returns the present figures, summed over the drives. The trash counts as free.
func (b *Budget) Total() (Capacity, error) {
	var all Capacity
	for _, d := range b.drives.Working() {
		c, err := b.Of(d.FS)
		if err != nil && !errors.Is(err, drives.ErrFault) {
			return Capacity{}, err
		}
		all.Size += c.Size
		all.Free += c.Free + b.trash.Bytes(d)
		all.NearFull += c.NearFull
		all.Reserve += c.Reserve
	}
	return all, nil
}

// ensureFree returns nil if mark bytes stay free after n more are taken. It empties the
// trash as far as necessary.
func (b *Budget) ensureFree(d *drives.Drive, mark func(Capacity) uint64, n uint64) (Capacity, error) {
	r, err := b.Of(d.FS)
	if err != nil {
		return r, err
	}
	if err = r.leaves(mark(r), n); err == nil {
		return r, nil
	}
	b.making.Lock()
	defer b.making.Unlock()
	for {
		if r, lerr := b.Of(d.FS); lerr != nil || r.leaves(mark(r), n) == nil {
			return r, lerr
		}
		if !b.trash.Reclaim(d, mark(r)+n-min(r.Free, mark(r)+n)+roomStep) {
			return r, err
		}
	}
}

func reserve(r Capacity) uint64 { return r.Reserve }

func nearFull(r Capacity) uint64 { return r.NearFull }

func nothing(Capacity) uint64 { return 0 }

// Of returns the present figures of a file system. The trash counts as used.
func (b *Budget) Of(fs vfs.FS) (Capacity, error) {
	total, free, err := fs.Space()
	if err != nil {
		return Capacity{}, fmt.Errorf("%w: how much space is free: %w", sheep.ErrIO, err)
	}
	r := Capacity{Size: total, Free: free, Reserve: b.cfg.Reserve, NearFull: b.cfg.NearFull}
	if r.Reserve == 0 {
		r.Reserve = max(min(minReserve, total/smallPart), min(total/reservePart, maxReserve))
		r.NearFull = max(r.NearFull, min(total/nearPart, maxNear))
	}
	if b.cfg.NearFull == 0 {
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
