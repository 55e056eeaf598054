package fanout

import (
	"encoding/binary"
	"fmt"
	"iter"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// deferred records, for each VDI, which incarnations have answered deferred writes since
// the last flush. It keeps one entry for each list of holders and for a bounded number of
// objects, so its size does not grow with the data.
type deferred struct {
	mu   sync.Mutex
	now  uint64                     // guarded by mu; grows with each flush that begins
	vdis map[sheep.VDIID]*backlog   // guarded by mu
	safe map[sheep.Incarnation]bool // guarded by mu; incarnations that synced before they left
}

// Safe records that a node synced all its writes before it left. Its departure then is no
// write loss.
func (f *Fanout) Safe(inc sheep.Incarnation) {
	f.deferred.mu.Lock()
	defer f.deferred.mu.Unlock()
	if f.deferred.safe == nil {
		f.deferred.safe = make(map[sheep.Incarnation]bool)
	}
	f.deferred.safe[inc] = true
}

// A backlog has the deferred writes to one VDI. Its maps give the mark of the latest write.
type backlog struct {
	sets       map[holderSet]*uint64
	objects    map[object]uint64
	overflow   uint64           // objects may lack writes up to this mark
	generation sheep.Generation // of the latest write that this gateway has sent, durable or not

	// flushedUnder is the generation of the last complete flush. While that generation lasts,
	// objects names every object with unflushed writes.
	flushedUnder sheep.Generation

	rounds rounds

	failed map[sheep.Incarnation]failures // holders that have reported failed copies of the VDI
}

// A holderSet is one byte for the number of holders that a write needs, then eight bytes for the
// incarnation of each holder that has answered.
type holderSet string

func (s holderSet) needed() int { return int(s[0]) }
func (s holderSet) len() int    { return len(s) / 8 }

func (s holderSet) holders() iter.Seq[sheep.Incarnation] {
	return func(yield func(sheep.Incarnation) bool) {
		for s := s[1:]; len(s) > 0; s = s[8:] {
			if !yield(sheep.Incarnation(binary.LittleEndian.Uint64([]byte(s[:8])))) {
				return
			}
		}
	}
}

// An object is what placement needs of a written object.
type object struct {
	id     sheep.ObjectID
	policy sheep.Policy
}

// failures is what a holder has last reported.
type failures struct {
	count   uint64
	mark    uint64 // writes up to this mark may have been in a copy that failed
	pending bool   // no flush has covered these writes yet
}

// noteFailures records a holder's count of failed copies of a VDI.
func (d *deferred) noteFailures(vdi sheep.VDIID, holder sheep.Incarnation, count uint64) {
	if count == 0 {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	b := d.backlog(vdi)
	if b.failed == nil {
		b.failed = make(map[sheep.Incarnation]failures)
	}
	if count > b.failed[holder].count {
		b.failed[holder] = failures{count, d.now, true}
	}
}

// hasFailures reports whether a holder has told of a failed copy of vdi.
func (d *deferred) hasFailures(vdi sheep.VDIID) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	b := d.vdis[vdi]
	return b != nil && len(b.failed) > 0
}

// backlog returns the backlog of vdi. The caller holds mu.
func (d *deferred) backlog(vdi sheep.VDIID) *backlog {
	b := d.vdis[vdi]
	if b == nil {
		b = &backlog{sets: make(map[holderSet]*uint64)}
		if d.vdis == nil {
			d.vdis = make(map[sheep.VDIID]*backlog)
		}
		d.vdis[vdi] = b
	}
	return b
}

// unflushed is a backlog at the beginning of a flush.
type unflushed struct {
	mark                     uint64 // earlier writes have lower marks, and later writes do not
	sets                     []holderSet
	objects                  []object
	generation, flushedUnder sheep.Generation
	ended                    uint64 // see rounds.ended
}

// startWrite records that this gateway sends a write. It returns the counter of rounds.startWrite for
// a deferred one, and nil otherwise.
func (d *deferred) startWrite(ref sheep.Ref, durable bool) *atomic.Int32 {
	d.mu.Lock()
	defer d.mu.Unlock()
	b := d.backlog(ref.ID.VDI())
	if b.generation = ref.Generation; durable {
		return nil
	}
	return b.rounds.startWrite()
}

// note records that the holders have answered a deferred write. It must be
// called before the write is answered.
func (d *deferred) note(v *nodes, ref sheep.Ref, holders []int) {
	var key [1 + 8*sheep.MaxCopies]byte
	vdi, set := ref.ID.VDI(), append(key[:0], byte(ref.Policy.Needed()))
	for _, i := range holders {
		set = binary.LittleEndian.AppendUint64(set, uint64(v.peers[i].Incarnation))
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	b := d.backlog(vdi)
	b.noteObject(ref, d.now)
	if latest, ok := b.sets[holderSet(set)]; ok {
		*latest = d.now
	} else {
		b.sets[holderSet(set)] = new(d.now)
	}
}

func (b *backlog) noteObject(ref sheep.Ref, mark uint64) {
	if len(b.objects) == proto.MaxFlushScope-1 { // the inode comes on top
		b.objects, b.overflow, b.flushedUnder = nil, mark, 0
	}
	if b.objects == nil {
		b.objects = make(map[object]uint64)
	}
	b.objects[object{ref.ID, ref.Policy}] = mark
}

// begin returns the deferred writes to vdi so far.
func (d *deferred) begin(vdi sheep.VDIID) unflushed {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.now++
	due := unflushed{mark: d.now}
	if b := d.vdis[vdi]; b != nil {
		due.sets, due.objects = slices.Collect(maps.Keys(b.sets)), slices.Collect(maps.Keys(b.objects))
		due.generation, due.flushedUnder, due.ended = b.generation, b.flushedUnder, b.rounds.ended()
	}
	return due
}

// forget drops the writes that a flush has covered.
func (d *deferred) forget(vdi sheep.VDIID, flushed unflushed) {
	d.mu.Lock()
	defer d.mu.Unlock()
	b := d.vdis[vdi]
	if b == nil {
		return
	}
	maps.DeleteFunc(b.sets, func(_ holderSet, latest *uint64) bool { return *latest < flushed.mark })
	maps.DeleteFunc(b.objects, func(_ object, latest uint64) bool { return latest < flushed.mark })
	for holder, f := range b.failed {
		if f.mark < flushed.mark {
			b.failed[holder] = failures{count: f.count}
		}
	}
	if len(b.objects) == 0 {
		b.objects = nil // a map never shrinks
	}
	if b.overflow < flushed.mark {
		b.flushedUnder = flushed.generation
	}
}

// check returns a *sheep.LostWritesError if the writes of one of the sets may be lost.
//
// Holders that have left cleanly, or have replaced a failed copy, do not make up for one that has
// crashed. Its copy may be chosen over theirs, and a primary rolls back a write that too few
// present strips have.
func (d *deferred) check(due unflushed, v *nodes, vdi sheep.VDIID) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, set := range due.sets {
		needed, alive, crashed := set.needed(), 0, 0
		for inc := range set.holders() {
			switch _, member := v.Member(inc); {
			case member && !d.vdis[vdi].failed[inc].pending:
				alive++
			case !member && !d.safe[inc]:
				crashed++
			}
		}
		if holders := set.len(); alive < needed && crashed > 0 {
			why := fmt.Sprintf("%d of the %d nodes that held some deferred writes are gone in epoch %d", holders-alive, holders, v.Epoch)
			return &sheep.LostWritesError{VDI: vdi, Why: why}
		}
	}
	return nil
}
