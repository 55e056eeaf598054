package space

import (
	"slices"

	"sheepdog/sheep/store/drives"
	"sheepdog/sheep/store/spare"
	"sheepdog/sheep/store/vfs"
)

// On a drive that other programs have filled, the node lives on its spare files. They must cover a
// replay of the journal, the lazy clones, a spill of the staged writes, and the metadata of a
// deletion. An empty node has little of each. So the spare files grow with these needs, and each
// need asks before it grows.

// asidePerObject is the space that is set aside for the deletion of one object, in bytes.
const asidePerObject = 64 << 10

// SetAside makes the spare files of every drive cover n bytes from now on, wherever more than the
// reserve is free. It reports whether they all do.
func (b *Budget) SetAside(n int64) bool {
	for old := b.wanted.Load(); n > old && !b.wanted.CompareAndSwap(old, n); {
		old = b.wanted.Load()
	}
	wanted, all := b.wanted.Load(), true
	members := b.drives.Working()
	if !slices.ContainsFunc(members, (*drives.Drive).IsHome) {
		members = append(members, &drives.Drive{FS: b.dir.FS, Spares: b.dir.Spares}) // the records need room too
	}
	for _, d := range members {
		all = d.Spares.Fill(wanted, func() error {
			_, err := b.ensureFree(d, reserve, spare.Size)
			return err
		}) && all
	}
	if all {
		b.covered.Store(wanted)
	}
	return all
}

// FillSpares replaces the spare files that were spent, and adds those for new drives and objects.
func (b *Budget) FillSpares() {
	b.SetAside(min(int64(b.drives.Catalog.Len())*asidePerObject, b.cfg.MaxAside))
}

// cover is SetAside for a request, which pays only when its need is new.
func (b *Budget) cover(n int64) bool {
	return n <= b.covered.Load() || n <= b.cfg.MaxAside && b.SetAside(n)
}

// AdmitJournal reports whether the journal may grow to n bytes.
func (b *Budget) AdmitJournal(n int64) bool {
	return b.plenty(b.dir.FS, 2*uint64(n)) && b.cover(n)
}

// AdmitLazy reports whether lazy clones of n bytes in all may lie on d.
func (b *Budget) AdmitLazy(d *drives.Drive, n int64) bool {
	return b.plenty(d.FS, uint64(b.cfg.MaxAside)) && b.cover(n)
}

// plenty reports whether fs can take n bytes without the trash's help and without being nearly full.
func (b *Budget) plenty(fs vfs.FS, n uint64) bool {
	c, err := b.Of(fs)
	return err == nil && c.leaves(c.NearFull, n) == nil
}
