package wire

import (
	"slices"
	"sync"
)

// A Budget bounds the memory of the requests of all connections of a server.
//
// A connection may hold at most as much as it leaves free. One stuck connection thus
// gets half, and the next connection still finds room. A request that exceeds these
// limits is admitted when it is alone.
//
// Set the fields before the first call. The methods are safe for concurrent use.
type Budget struct {
	Size      int64 // bytes
	PerHolder int64 // most bytes of one connection; 0 means no further limit
	// FIFO makes requests queue behind one that exceeds the free bytes, so that small
	// requests cannot starve a large one.
	FIFO bool

	mu      sync.Mutex
	used    int64    // guarded by mu
	waiters []waiter // guarded by mu; oldest first
}

// A Holder is a connection that takes from a Budget. A nil Holder may take all free
// bytes; it suits a connection that carries the requests of many clients.
type Holder interface {
	// Held returns the bytes of the connection's requests. The Budget calls it with its
	// lock held. The number must drop before the matching Put, which may wake this holder.
	Held() int64
}

type waiter struct {
	n      int64
	holder Holder
	ready  chan struct{} // grant closes it when it has taken n for the waiter
}

// TryTake takes n bytes for h, and reports false if it would have to wait.
func (b *Budget) TryTake(n int64, h Holder) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.FIFO && len(b.waiters) > 0 || !b.fits(n) || !b.fair(n, h) {
		return false
	}
	b.used += n
	return true
}

// Take waits for n bytes for h. It returns false, with nothing taken, if stop is closed first.
func (b *Budget) Take(n int64, h Holder, stop <-chan struct{}) bool {
	ready := make(chan struct{})
	b.mu.Lock()
	b.waiters = append(b.waiters, waiter{n, h, ready})
	b.grant()
	b.mu.Unlock()
	select {
	case <-ready:
		return true
	case <-stop:
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if i := slices.IndexFunc(b.waiters, func(w waiter) bool { return w.ready == ready }); i >= 0 {
		b.waiters = slices.Delete(b.waiters, i, i+1)
	} else {
		b.used -= n // granted meanwhile
	}
	b.grant()
	return false
}

// Put gives n bytes back.
func (b *Budget) Put(n int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.used -= n
	b.grant()
}

// Used returns the bytes that are taken.
func (b *Budget) Used() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used
}

// Contended reports whether a request waits for memory.
func (b *Budget) Contended() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.waiters) > 0
}

// fits reports whether n bytes are free. The caller holds mu.
func (b *Budget) fits(n int64) bool { return b.used == 0 || b.used+n <= b.Size }

// fair reports whether h stays within its share with n more bytes. The caller holds mu.
func (b *Budget) fair(n int64, h Holder) bool {
	if h == nil || b.used == 0 {
		return true
	}
	share := b.Size - b.used - n
	if b.PerHolder > 0 {
		share = min(share, b.PerHolder)
	}
	return b.used+n <= share || h.Held()+n <= share // the first test saves the call
}

// grant wakes the waiters that may go on. A waiter that only exceeds its share does not
// hold up the others. The caller holds mu.
func (b *Budget) grant() {
	rest, blocked := b.waiters[:0], false
	for _, w := range b.waiters {
		blocked = b.FIFO && blocked || !b.fits(w.n)
		if blocked || !b.fair(w.n, w.holder) {
			rest = append(rest, w)
			continue
		}
		b.used += w.n
		close(w.ready)
	}
	clear(b.waiters[len(rest):])
	b.waiters = rest
}
