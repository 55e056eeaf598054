package vhostuser

import (
	"cmp"
	"slices"
	"sync/atomic"
)

// An inflightTable records which requests of a queue the server has taken and not
// completed. Requests complete out of order, so the rings cannot tell that. The front end
// keeps the table without reading it, and passes it to the next server after a crash.
// That may be a newer build: never change the layout.
//
//	offset  size  field
//	     0     2  head of the request that is being completed
//	     2     2  index of the used ring after that completion
//	     4     4  1 during a completion, else 0
//	     8  8192  for each head: the serial number of its request, or 0
//
// The nil table records nothing.
type inflightTable []atomic.Uint64

const inflightTableSize = 8 + 8*maxQueueSize

// inflightTable returns the table of a queue, or nil if the front end keeps none.
func (m *memory) inflightTable(queue int) inflightTable {
	if len(m.inflight.bytes) < (queue+1)*inflightTableSize {
		return nil
	}
	return words(m.inflight.bytes[queue*inflightTableSize:][:inflightTableSize])
}

func (t inflightTable) entry(head uint16) *atomic.Uint64 { return &t[1+head%maxQueueSize] }

func (t inflightTable) begin(head uint16, serial uint64) {
	if t != nil {
		t.entry(head).Store(serial)
	}
}

// completing must precede the write of used to the ring's index.
func (t inflightTable) completing(head, used uint16) {
	if t != nil {
		t[0].Store(1<<32 | uint64(used)<<16 | uint64(head))
	}
}

// completed must follow that write.
func (t inflightTable) completed(head uint16) {
	if t != nil {
		t.entry(head).Store(0)
		t[0].Store(0)
	}
}

// recover returns the heads in flight, oldest first, and the highest serial number. used is
// the ring's index. It tells whether an interrupted completion has reached the driver.
func (t inflightTable) recover(used uint16) (heads []uint16, serial uint64) {
	if last := t[0].Load(); last != 0 && uint16(last>>16) == used {
		t.completed(uint16(last))
	}
	var serials [maxQueueSize]uint64
	for head := range uint16(maxQueueSize) {
		if serials[head] = t.entry(head).Load(); serials[head] != 0 {
			heads = append(heads, head)
		}
	}
	slices.SortFunc(heads, func(a, b uint16) int { return cmp.Compare(serials[a], serials[b]) })
	return heads, slices.Max(serials[:])
}
