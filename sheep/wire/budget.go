package wire

import (
	"slices"
	"sync"
	"time"
)

// The reserve of a Budget, and the credit of a connection.
const (
	reserveShare = 4        // the reserve is 1/4 of the budget
	creditShare  = 16       // the credit grows by 1/16 of each completed request
	firstCredit  = 16 << 10 // bytes
)

// A Budget bounds the memory of the requests of all connections of a server.
//
// A connection may hold at most as much as it leaves free. One stuck connection thus
// gets half, and the next connection still finds room. A request that exceeds these
// limits is admitted when it is alone.
//
// Evicted clients may come back and stall again. So after an eviction the Budget keeps a
// reserve, which a connection may use only up to the credit that it has earned.
//
// Set the fields before the first call. The methods are safe for concurrent use.
type Budget struct {
	Size      int64 // bytes
	PerHolder int64 // most bytes of one connection; 0 means no further limit
	// FIFO makes requests queue behind one that exceeds the free bytes, so that small
	// requests cannot starve a large one.
	FIFO bool
	// Watchdog, if set, evicts stalled connections while requests wait. The budgets of one
	// server share it.
	Watchdog *Watchdog

	mu      sync.Mutex
	used    int64    // guarded by mu
	alert   bool     // guarded by mu; the reserve is kept
	waiters []waiter // guarded by mu; oldest first
}

// A Holder is a connection that takes from a Budget. A nil Holder may take all free
// bytes; it suits a connection that carries the requests of many clients.
type Holder interface {
	// Held returns the bytes of the connection's requests. The Budget calls it with its
	// lock held. The number must drop before the matching Put, which may wake this holder.
	Held() int64

	// Completed returns the bytes of all requests of the connection that have ended.
	Completed() int64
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
	if b.TryTake(n, h) {
		return true // the Watchdog must not count h as a waiter
	}
	b.evictStalled(h)
	ready := make(chan struct{})
	b.mu.Lock()
	b.waiters = append(b.waiters, waiter{n, h, ready})
	b.grant()
	b.mu.Unlock()
	check := time.NewTimer(checkInterval)
	defer check.Stop()
	for {
		select {
		case <-ready:
			return true
		case <-check.C:
			b.evictStalled(h)
			check.Reset(checkInterval)
		case <-stop:
			b.withdraw(n, ready)
			return false
		}
	}
}

// evictStalled runs the Watchdog for a waiter.
func (b *Budget) evictStalled(waiter Holder) {
	if b.Watchdog == nil {
		return
	}
	victims, alert := b.Watchdog.check(waiter, b.Size)
	b.mu.Lock()
	if alert != b.alert {
		b.alert = alert
		b.grant()
	}
	b.mu.Unlock()
	for _, c := range victims {
		c.evict()
	}
}

// withdraw ends the wait for n bytes.
func (b *Budget) withdraw(n int64, ready chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if i := slices.IndexFunc(b.waiters, func(w waiter) bool { return w.ready == ready }); i >= 0 {
		b.waiters = slices.Delete(b.waiters, i, i+1)
	} else {
		b.used -= n // granted meanwhile
	}
	b.grant()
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

// fits reports whether n bytes are free. The caller holds mu.
func (b *Budget) fits(n int64) bool { return b.used == 0 || b.used+n <= b.Size }

// fair reports whether h stays within its share with n more bytes. The caller holds mu.
func (b *Budget) fair(n int64, h Holder) bool {
	if h == nil || b.used == 0 {
		return true
	}
	share := b.Size - b.used - n
	if b.alert && h.Held()+n > firstCredit+h.Completed()/creditShare {
		share -= b.Size / reserveShare
	}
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
