package wire

import (
	"slices"
	"sync"
	"time"
)

// The shares of a Budget.
const (
	allowance = 2 * LargePayload // bytes that a connection may hold whatever the others do
	leftShare = 4                // a source leaves 1/4 of what the other sources leave to it

	reserveShare = 4        // the reserve is 1/4 of the share of a source
	creditShare  = 16       // the credit grows by 1/16 of each completed request
	firstCredit  = 16 << 10 // bytes
)

// A Budget bounds the memory of the requests of all connections of a server.
//
// A source may hold three quarters of what the other sources leave. A connection may hold
// at most as much as it leaves free of that share. So the next source and the next
// connection still find room. The only request of a source may take its whole share, and the
// only request of all may have any size.
//
// Each connection also has an allowance of 128 KiB, even beyond Size. So a small request
// waits at most for earlier requests of its own connection.
//
// Requests that wait at an Intake's barrier may hold the share of their source. So the connection
// that they wait for may have one request beyond that share.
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
	used    int64            // guarded by mu
	sources map[string]int64 // guarded by mu; the bytes of each source that holds any
	alert   bool             // guarded by mu; the reserve is kept
	waiters []waiter         // guarded by mu; oldest first
}

// A Holder is a connection that takes from a Budget. A nil Holder may take all free
// bytes; it suits a connection that carries the requests of many clients.
type Holder interface {
	// Held returns the bytes of the connection's requests. The Budget calls it with its
	// lock held. The number must drop before the matching Put, which may wake this holder.
	Held() int64

	// Completed returns the bytes of all requests of the connection that have ended.
	Completed() int64

	// Source returns the name of the connection's Source. It never changes.
	Source() string
}

// An awaitedHolder is a Holder with an Intake. Awaited is that of the Intake.
type awaitedHolder interface{ Awaited() bool }

type waiter struct {
	n      int64
	holder Holder
	ready  chan struct{} // grant closes it when it has taken n for the waiter
}

// TryTake takes n bytes for h, and reports false if it would have to wait.
func (b *Budget) TryTake(n int64, h Holder) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.FIFO && len(b.waiters) > 0 || !b.admits(n, h) {
		return false
	}
	b.charge(n, h)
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
			b.withdraw(n, h, ready)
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
func (b *Budget) withdraw(n int64, h Holder, ready chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if i := slices.IndexFunc(b.waiters, func(w waiter) bool { return w.ready == ready }); i >= 0 {
		b.waiters = slices.Delete(b.waiters, i, i+1)
	} else {
		b.charge(-n, h) // granted meanwhile
	}
	b.grant()
}

// Put gives n bytes back that were taken for h.
func (b *Budget) Put(n int64, h Holder) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.charge(-n, h)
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

// admits reports whether h may take n bytes now. The caller holds mu.
func (b *Budget) admits(n int64, h Holder) bool {
	if h == nil || b.used == 0 {
		return b.fits(n)
	}
	held := h.Held() + n
	if held <= allowance {
		return true
	}
	if a, ok := h.(awaitedHolder); ok && held == n && a.Awaited() {
		return b.fits(n)
	}
	own := b.sources[h.Source()]
	share := b.Size - (b.used - own)
	share -= share / leftShare
	if b.alert && held > firstCredit+h.Completed()/creditShare {
		share -= share / reserveShare
	}
	if own == 0 {
		return n <= share
	}
	return held <= share-own-n && (b.PerHolder == 0 || held <= b.PerHolder)
}

// charge adds n to the bytes that are taken for h. The caller holds mu.
func (b *Budget) charge(n int64, h Holder) {
	b.used += n
	if h == nil {
		return
	}
	if b.sources == nil {
		b.sources = make(map[string]int64)
	}
	source := h.Source()
	if b.sources[source] += n; b.sources[source] == 0 {
		delete(b.sources, source)
	}
}

// grant wakes the waiters that may go on. A waiter that only exceeds its share does not
// hold up the others. The caller holds mu.
func (b *Budget) grant() {
	rest, blocked := b.waiters[:0], false
	for _, w := range b.waiters {
		if blocked || !b.admits(w.n, w.holder) {
			blocked = blocked || b.FIFO && !b.fits(w.n)
			rest = append(rest, w)
			continue
		}
		b.charge(w.n, w.holder)
		close(w.ready)
	}
	clear(b.waiters[len(rest):])
	b.waiters = rest
}
