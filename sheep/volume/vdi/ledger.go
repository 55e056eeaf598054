package vdi

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

// The package comment explains the counters of a ledger. A snapshot or clone changes only
// inodes; a ledger comes into being at the object's first release. Releases may come in
// any order, so a counter may be below zero for a while.
//
// An update reads and rewrites counters. So only the owner of the object's VDI makes it,
// with exclusive access to the ledger.

const (
	counterSize = 4
	maxCounters = sheep.LedgerSize / counterSize
	minCounters = 1024 // how far a ledger is looked through at least
)

// recount, as a generation, asks the owner to rebuild a ledger from the maps. The sender
// does not know whether its release was counted.
const recount = released

// DecrefOwned counts a release of data object ref.ID. It fails with sheep.ErrNotOwner
// unless this gateway owns the VDI. The map write that dropped the reference must be
// durable. The call is not idempotent.
func (g *Guard) DecrefOwned(ctx context.Context, ref sheep.Ref, generation, count uint32) error {
	g = g.onBehalf(ref.Caller)
	id := ref.ID.Data()
	_, v, err := g.resolve(ctx, id)
	if err != nil {
		return noObject(err)
	}
	switch {
	case v.Hyper:
		err = fmt.Errorf("%w: a hyper volume has no ledgers", sheep.ErrInvalid)
	case generation&recount != 0:
		err = g.recountOwned(ctx, v, id)
	case generation >= maxCounters-1:
		err = fmt.Errorf("%w: generation %d", sheep.ErrInvalid, generation)
	default:
		err = g.exclusive(ctx, id.Ledger(), func(g *Guard, below sheep.Objects) error {
			return g.decref(ctx, below, v, id, generation, count)
		})
	}
	if err != nil {
		return fmt.Errorf("release object %v: %w", id, err)
	}
	return nil
}

// decref counts one release. The caller has exclusive access to the ledger.
func (g *Guard) decref(ctx context.Context, below sheep.Objects, v sheep.VDI, id sheep.ObjectID, generation, count uint32) error {
	ledger := v.Ref(id.Ledger())
	counters := make([]byte, 2*counterSize)
	err := below.Read(ctx, ledger, counters, generation*counterSize)
	first := errors.Is(err, sheep.ErrNoObject)
	if first {
		// The first release creates the ledger. If the object is gone too, this is a
		// duplicate of the last release.
		if err = below.Read(ctx, v.Ref(id), make([]byte, 1), 0); errors.Is(err, sheep.ErrNoObject) {
			return nil
		}
		counters = make([]byte, (generation+2)*counterSize)
		addCounter(counters, 0, 1)
	}
	if err != nil {
		return err
	}
	at := len(counters) - 2*counterSize
	addCounter(counters[at:], 0, ^uint32(0))
	addCounter(counters[at:], 1, count)

	zero := inode.IsZero(counters)
	if zero && !first {
		zero, err = g.zeroOutside(ctx, below, ledger, generation)
		if err != nil {
			return err
		}
	}
	switch {
	case zero && !live(v):
		return g.removeLast(ctx, below, v, id)
	case first:
		return below.Write(ctx, ledger, &sheep.Write{Data: counters, Create: true, Durable: true})
	}
	return below.Write(ctx, ledger, &sheep.Write{Off: generation * counterSize, Data: counters, Durable: true})
}

// removeLast removes an object whose ledger has reached zero. It reads the maps first,
// and repairs the ledger if one still names the object.
func (g *Guard) removeLast(ctx context.Context, below sheep.Objects, v sheep.VDI, id sheep.ObjectID) error {
	refs, err := g.references(ctx, below, id)
	if err != nil {
		return err
	}
	if len(refs) == 0 {
		return g.removeCounted(ctx, below, v, id)
	}
	g.cfg.Log.Warn("the references of an object were miscounted", "oid", id, "vdi", v.ID)
	return writeLedger(ctx, below, v, id, refs)
}

// recountOwned rebuilds the ledger of id from the maps, or removes the object if no map
// names it. It reads through the gateway, so it sees a change only when every copy has
// it.
func (g *Guard) recountOwned(ctx context.Context, v sheep.VDI, id sheep.ObjectID) error {
	if err := g.cfg.AllKnown(ctx); err != nil {
		return err
	}
	refs, err := g.references(ctx, g.next, id)
	if err != nil {
		return err
	}
	return g.exclusive(ctx, id.Ledger(), func(g *Guard, below sheep.Objects) error {
		switch {
		case len(refs) > 0:
			return writeLedger(ctx, below, v, id, refs)
		case live(v):
			return nil
		}
		return g.removeCounted(ctx, below, v, id)
	})
}

// zeroOutside reports whether all counters are zero, except those of generation and
// generation+1. The number of VDIs bounds the generations, and so how much it reads.
func (g *Guard) zeroOutside(ctx context.Context, below inode.Reader, ledger sheep.Ref, generation uint32) (bool, error) {
	n := uint32(min(max(minCounters, 2*len(g.table.VDIs())), maxCounters))
	buf := make([]byte, min(n, 16<<10)*counterSize)
	for from := uint32(0); from < n; {
		part := buf[:min(n-from, 16<<10)*counterSize]
		if err := below.Read(ctx, ledger, part, from*counterSize); err != nil {
			return false, err
		}
		for i := range uint32(len(part) / counterSize) {
			if c := from + i; c != generation && c != generation+1 && !inode.IsZero(part[i*counterSize:][:counterSize]) {
				return false, nil
			}
		}
		from += uint32(len(part) / counterSize)
	}
	return true, nil
}

// writeLedger replaces the ledger of id by one that reaches zero when all refs are
// released. refs must not be empty.
func writeLedger(ctx context.Context, below sheep.Objects, v sheep.VDI, id sheep.ObjectID, refs []gref) error {
	last := slices.MaxFunc(refs, func(a, b gref) int { return int(a.generation) - int(b.generation) }).generation
	if last >= maxCounters-1 {
		return fmt.Errorf("%w: generation %d of object %v", sheep.ErrInvalid, last, id)
	}
	counters := make([]byte, (last+2)*counterSize)
	for _, r := range refs {
		addCounter(counters, r.generation, 1)
		addCounter(counters, r.generation+1, -r.count)
	}
	return below.Write(ctx, v.Ref(id.Ledger()), &sheep.Write{Data: counters, Create: true, Durable: true})
}

// addCounter adds n to counter i, wrapping as C's arithmetic does.
func addCounter(counters []byte, i, n uint32) {
	b := counters[i*counterSize:]
	binary.LittleEndian.PutUint32(b, binary.LittleEndian.Uint32(b)+n)
}

// references returns the references to data object id that the maps of its owner
// and of the owner's descendants hold, except those whose release has begun.
func (g *Guard) references(ctx context.Context, r inode.Reader, id sheep.ObjectID) ([]gref, error) {
	var refs []gref
	for _, v := range descendants(g.table, id.VDI()) {
		if v.Deleted && !v.Reclaiming || v.Hyper {
			continue
		}
		ref := v.Ref(sheep.InodeObject(v.ID))
		var slot [proto.MapEntrySize]byte
		err := r.Read(ctx, ref, slot[:], inode.SlotOffset(id.Index()))
		switch {
		case errors.Is(err, sheep.ErrNoObject):
			continue // added to the table, inode not there yet
		case err != nil:
			return nil, fmt.Errorf("read map of VDI %v: %w", v.ID, err)
		case inode.OwnerAt(slot[:], 0) != id.VDI():
			continue
		}
		var b [proto.GRefSize]byte
		if err := r.Read(ctx, ref, b[:], grefOffset(id.Index())); err != nil {
			return nil, fmt.Errorf("read reference of VDI %v: %w", v.ID, err)
		}
		if gr := grefAt(b[:], 0); !gr.released() {
			refs = append(refs, gr)
		}
	}
	return refs, nil
}

// descendants returns root and all VDIs that stem from it, deleted ones included.
func descendants(t Table, root sheep.VDIID) []sheep.VDI {
	all := t.VDIs()
	children := make(map[sheep.VDIID][]int, len(all))
	var family []sheep.VDI
	for i, v := range all {
		if v.ID == root {
			family = append(family, v)
		} else if v.Parent != 0 {
			children[v.Parent] = append(children[v.Parent], i)
		}
	}
	seen := map[sheep.VDIID]bool{root: true}
	for i := 0; i < len(family); i++ {
		for _, c := range children[family[i].ID] {
			if v := all[c]; !seen[v.ID] {
				seen[v.ID] = true
				family = append(family, v)
			}
		}
	}
	return family
}
