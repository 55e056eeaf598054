package cluster

import (
	"math"

	"sheepdog/sheep"
)

// AsOf returns a log index as forwarded requests carry it: its low half, and never 0.
func AsOf(index uint64) uint32 { return max(uint32(index), 1) }

// fences holds, for each VDI, the last log entry that a gateway must know before it forwards a
// request: one that has ended the right of some connection, or has recorded a write loss.
type fences struct {
	all   uint64 // for those not in ended
	ended map[sheep.VDIID]uint64
}

// pass fences all VDIs if the index jumps, as it does when the log starts over. Claims
// carry only 32 bits of the index, which cannot be compared across such a jump.
func (f *fences) pass(last, next uint64) {
	if next > last && next-last > math.MaxInt32 {
		*f = fences{all: next}
	}
}

func (f *fences) raise(vids []sheep.VDIID, index uint64) {
	for _, vid := range vids {
		if f.ended == nil {
			f.ended = make(map[sheep.VDIID]uint64)
		}
		f.ended[vid] = index
	}
}

// Forwarded returns the claim of another gateway's client. That gateway has checked the
// claim at log index asOf; see sheep.Claim.
func (a *Attachments) Forwarded(asOf uint32) sheep.Claim { return forwarded{a, asOf} }

type forwarded struct {
	a    *Attachments
	asOf uint32
}

// Check returns a *sheep.NotOwnerError if the VDI has a fence after asOf. The other gateway then
// checks its client again.
func (f forwarded) Check(id sheep.VDIID) (uint32, error) {
	f.a.mu.RLock()
	defer f.a.mu.RUnlock()
	ended, ok := f.a.fences.ended[id]
	if !ok {
		ended = f.a.fences.all
	}
	if ended != 0 && int32(f.asOf-uint32(ended)) < 0 { // 0 is no entry, and the first index may be any
		return 0, &sheep.NotOwnerError{VDI: id}
	}
	return f.asOf, nil
}
