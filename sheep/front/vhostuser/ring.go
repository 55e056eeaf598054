package vhostuser

import (
	"errors"
	"fmt"
	"sync"
)

// The available ring and the used ring have the same form. The driver writes the first, the
// server the second.
//
//	offset  size  field
//	     0     2  flags
//	     2     2  index: the count of all entries so far
//	     4   n×e  entries; available: a head (e = 2); used: a head and a length (e = 8)
//	 4+n×e     2  event: the writer wants a notification when the other index passes it
const (
	ringIndex   = 2
	ringEntries = 4
	availEntry  = 2
	usedEntry   = 8

	availNoInterrupt = 1 // a flag
)

var errRing = errors.New("the ring is corrupt")

// A ring is the server's side of a split virtqueue. It is safe for concurrent use.
type ring struct {
	mem   *memory
	queue int

	// Guarded by mem.mu.
	size  int // entries
	addrs ringAddresses

	mu       sync.Mutex
	next     uint16   // guarded by mu; index of the next available entry
	used     uint16   // guarded by mu; index of the used ring
	serial   uint64   // guarded by mu; of the last request in the in-flight table
	resubmit []uint16 // guarded by mu; heads that an earlier server has left in flight
}

// ringAddresses say where a ring lies in the front end's process.
type ringAddresses struct {
	descriptors, avail, used uint64

	logUsed   bool   // writes to the used ring go into the dirty log,
	usedGuest uint64 // under this guest address
}

// A ringView is the memory of a ring during one access.
type ringView struct {
	descriptors, avail, used []byte
	inflight                 inflightTable
}

// access is memory.access for the ring. fn holds mu.
func (r *ring) access(fn func(ringView) error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mem.access(func() error {
		v := ringView{
			descriptors: r.mem.atUser(r.addrs.descriptors, r.size*descriptorSize),
			avail:       r.mem.atUser(r.addrs.avail, r.eventOffset(availEntry)+2),
			used:        r.mem.atUser(r.addrs.used, r.eventOffset(usedEntry)+2),
			inflight:    r.mem.inflightTable(r.queue),
		}
		switch {
		case r.size == 0 || r.size > maxQueueSize || r.size&(r.size-1) != 0:
			return fmt.Errorf("%w: %d entries, want a power of two up to %d", errRing, r.size, maxQueueSize)
		case v.descriptors == nil || v.avail == nil || v.used == nil:
			return errors.New("the ring is not in shared memory; all memory of the guest needs share=on")
		}
		return fn(v)
	})
}

func (r *ring) eventOffset(entry int) int { return ringEntries + r.size*entry }

func (r *ring) entryOffset(index uint16, entry int) int {
	return ringEntries + int(index)&(r.size-1)*entry
}

// resume reads where the ring stands. It returns how many requests an earlier server has
// left in flight; pop yields those first.
func (r *ring) resume() (left int, err error) {
	err = r.access(func(v ringView) error {
		r.used, r.resubmit = load16(v.used[ringIndex:]), nil
		if v.inflight != nil {
			r.resubmit, r.serial = v.inflight.recover(r.used)
			left = len(r.resubmit)
			r.next = r.used + uint16(left)
		}
		return nil
	})
	return left, err
}

// pop takes the next request into c. pending counts the requests that were available,
// including that one. With draining set, only those of an earlier server count.
func (r *ring) pop(c *chain, draining bool) (pending int, err error) {
	err = r.access(func(v ringView) error {
		if pending = len(r.resubmit); pending > 0 {
			c.head, r.resubmit = r.resubmit[0], r.resubmit[1:]
			return c.walk(r.mem, v.descriptors)
		}
		if draining {
			return nil
		}
		if pending = int(load16(v.avail[ringIndex:]) - r.next); pending == 0 {
			return nil
		}
		if n := pending + int(r.next-r.used); n > r.size {
			return fmt.Errorf("%w: %d requests in %d entries", errRing, n, r.size)
		}
		c.head = le.Uint16(v.avail[r.entryOffset(r.next, availEntry):])
		if err := c.walk(r.mem, v.descriptors); err != nil {
			return err
		}
		r.next++
		r.serial++
		v.inflight.begin(c.head, r.serial)
		return nil
	})
	return pending, err
}

// requestKick asks the driver to kick for its next request. It returns true if pop has
// something to report already, in which case no kick may come.
func (r *ring) requestKick() (pending bool) {
	err := r.access(func(v ringView) error {
		if r.mem.has(featureEventIndex) {
			store16(v.used[r.eventOffset(usedEntry):], r.next)
			r.markDirty(r.eventOffset(usedEntry), 2)
		}
		pending = load16(v.avail[ringIndex:]) != r.next
		return nil
	})
	return pending || err != nil
}

// push completes c with a status, and reports whether the driver wants an interrupt.
// written counts the bytes of data that the guest has got.
func (r *ring) push(c *chain, status byte, written uint32) (interrupt bool, err error) {
	err = r.access(func(v ringView) error {
		if err := r.mem.write([]byte{status}, c.status); err != nil {
			return err
		}
		at := r.entryOffset(r.used, usedEntry)
		le.PutUint32(v.used[at:], uint32(c.head))
		le.PutUint32(v.used[at+4:], written+1)
		r.used++
		v.inflight.completing(c.head, r.used)
		store16(v.used[ringIndex:], r.used)
		v.inflight.completed(c.head)
		r.markDirty(at, usedEntry)
		r.markDirty(ringIndex, 2)
		if r.mem.has(featureEventIndex) {
			interrupt = load16(v.avail[r.eventOffset(availEntry):]) == r.used-1
		} else {
			interrupt = load16(v.avail)&availNoInterrupt == 0
		}
		return nil
	})
	return interrupt, err
}

// markDirty logs a write of n bytes at off of the used ring.
func (r *ring) markDirty(off, n int) {
	if r.addrs.logUsed {
		r.mem.markDirty(r.addrs.usedGuest+uint64(off), n)
	}
}
