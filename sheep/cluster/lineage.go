package cluster

import (
	"fmt"
	"maps"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
)

// A store that is put back to an older state, from a backup or a snapshot of its machine, looks
// sound. Only other stores can tell, and the Lineage lets them. tests/model/lineage.pml checks
// the idea, which is that of DRBD's generation identifiers.

// maxRuns bounds the runs of a Lineage. The cluster judges an older store by its epochs alone.
const maxRuns = 256

// A Lineage is the line of a cluster's runs, and how far each store has followed it. The log
// keeps one, and each store keeps a copy as of its position.
//
// Positions count the steps of the line. A store saves its copy, and then marks that position
// in the log. A store that comes with a lower position than it has marked was set back. Two
// lineages of which neither continues the other have forked: each side may have writes that the
// other lacks.
//
// The zero value is the lineage of a new store.
type Lineage struct {
	runs   []run                    // ascending
	marked map[sheep.StoreID]uint64 // none is beyond the last run
}

// A run lasts from the start of the service, or from a new epoch, to the next one.
type run struct {
	id     uint64 // no run of another branch has it
	end    uint64 // its last position
	forced bool   // an operator has given up the absent stores
}

// position returns the last position of l, or 0.
func (l Lineage) position() uint64 {
	if len(l.runs) == 0 {
		return 0
	}
	return l.runs[len(l.runs)-1].end
}

// began returns the first position of the last run, or 0 if there is none.
func (l Lineage) began() uint64 {
	if len(l.runs) < 2 {
		return uint64(len(l.runs))
	}
	return l.runs[len(l.runs)-2].end + 1
}

func (l Lineage) find(id uint64) int {
	return slices.IndexFunc(l.runs, func(r run) bool { return r.id == id })
}

// continues reports whether l has passed through the position of o.
func (l Lineage) continues(o Lineage) bool {
	if len(o.runs) == 0 {
		return true
	}
	last := o.runs[len(o.runs)-1]
	if i := l.find(last.id); i >= 0 {
		return last.end <= l.runs[i].end
	}
	return len(l.runs) == maxRuns && last.end < l.runs[0].end
}

func (l Lineage) forkedFrom(o Lineage) bool { return !l.continues(o) && !o.continues(l) }

// forcedWithout reports whether l has a forced run that o does not know. That run has given up
// the store of o.
func (l Lineage) forcedWithout(o Lineage) bool {
	for _, r := range slices.Backward(l.runs) {
		if o.find(r.id) >= 0 {
			break
		}
		if r.forced {
			return true
		}
	}
	return false
}

// setBack reports whether l proves that a store at the position was set back.
func (l Lineage) setBack(store sheep.StoreID, position uint64) bool {
	return position < l.marked[store]
}

// merge adds what o knows. The two must not have forked.
func (l *Lineage) merge(o Lineage) {
	if o.position() > l.position() {
		l.runs = slices.Clone(o.runs)
	}
	for store, position := range o.marked {
		l.mark(store, position)
	}
}

func (l *Lineage) mark(store sheep.StoreID, position uint64) {
	if l.marked == nil {
		l.marked = make(map[sheep.StoreID]uint64)
	}
	l.marked[store] = max(l.marked[store], position)
}

// begin appends a run. It forgets the oldest one if there are too many, with its marks.
func (l *Lineage) begin(id uint64) {
	l.runs = append(l.runs, run{id: id, end: l.position() + 1})
	if len(l.runs) > maxRuns {
		forgotten := l.runs[0].end
		l.runs = slices.Delete(l.runs, 0, 1)
		maps.DeleteFunc(l.marked, func(_ sheep.StoreID, position uint64) bool { return position <= forgotten })
	}
}

func (l Lineage) clone() Lineage { return Lineage{slices.Clone(l.runs), maps.Clone(l.marked)} }

// append appends l as logs and stores have it. Each list follows its length in four bytes.
//
//	size  field
//	  17  for each run: id, last position, 1 if it was forced
//	  16  for each store, ascending: id, marked position
func (l Lineage) append(b []byte) []byte {
	b = codec.AppendList(b, l.runs, func(b []byte, r run) []byte {
		return codec.AppendBool(le.AppendUint64(le.AppendUint64(b, r.id), r.end), r.forced)
	})
	return codec.AppendList(b, slices.Sorted(maps.Keys(l.marked)), func(b []byte, store sheep.StoreID) []byte {
		return le.AppendUint64(le.AppendUint64(b, uint64(store)), l.marked[store])
	})
}

func (d *decoder) lineage() (l Lineage) {
	for range d.Count(17) {
		r := run{d.U64(), d.U64(), d.Bool()}
		d.FailIf(r.end <= l.position() || len(l.runs) == maxRuns)
		l.runs = append(l.runs, r)
	}
	var last sheep.StoreID
	for range d.Count(16) {
		store, position := sheep.StoreID(d.U64()), d.U64()
		d.FailIf(store <= last || position > l.position())
		l.mark(store, position)
		last = store
	}
	return l
}

// DecodeLineage decodes what a Witness has passed to WitnessConfig.Save.
func DecodeLineage(b []byte) (Lineage, error) {
	d := newDecoder(b)
	l := d.lineage()
	if err := d.End(); err != nil {
		return Lineage{}, fmt.Errorf("lineage of the cluster: %w", err)
	}
	return l, nil
}
