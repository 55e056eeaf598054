package recovery

import (
	"sync"
	"time"
)

// A Throttle limits the background pass to Max objects per Interval, and to Rate fetched
// bytes per second. A zero field sets no limit.
type Throttle struct {
	Max      uint32
	Interval time.Duration
	Rate     uint64
}

// A budget spreads the background pass over time. The pass claims each object with its
// full size, and refunds the bytes that it did not have to fetch. The zero budget is
// unlimited.
type budget struct {
	mu       sync.Mutex
	throttle Throttle
	next     time.Time     // guarded by mu; when the last claim is due by the number of objects
	start    time.Time     // guarded by mu; when it is due by bytes
	paid     time.Time     // guarded by mu; when all claimed bytes are paid for
	reset    chan struct{} // guarded by mu; closed when throttle changes; nil if nobody waits
	refunded chan struct{} // guarded by mu; closed by a refund; nil if nobody waits
}

func (b *budget) get() Throttle {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.throttle
}

// set forgets all claims, so that the debt of a low limit does not delay a higher one.
func (b *budget) set(t Throttle) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.throttle = t
	b.next, b.start, b.paid = time.Time{}, time.Time{}, time.Time{}
	fire(&b.reset)
}

// refund gives back n bytes that were claimed.
func (b *budget) refund(n uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.throttle.Rate == 0 || n == 0 {
		return
	}
	d := b.throttle.lasts(n)
	b.start, b.paid = b.start.Add(-d), b.paid.Add(-d)
	fire(&b.refunded)
}

// claim asks for an object that may take n bytes. It does not wait; see due. Idle time
// earns no credit, so no burst follows a pause.
func (b *budget) claim(n uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now, t := time.Now(), b.throttle
	if t.Max > 0 && t.Interval > 0 {
		gap := t.Interval / time.Duration(t.Max)
		if now.Sub(b.next) > gap {
			b.next = now
		}
		b.next = b.next.Add(gap)
	}
	if t.Rate > 0 {
		if b.paid.Before(now) {
			b.paid = now
		}
		b.start = b.paid
		b.paid = b.paid.Add(t.lasts(n))
	}
}

// due returns the time until the last claim may start. When reset is closed, the caller
// must claim again. When refunded is closed, the claim is due earlier.
func (b *budget) due() (left time.Duration, reset, refunded <-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, ch := range []*chan struct{}{&b.reset, &b.refunded} {
		if *ch == nil {
			*ch = make(chan struct{})
		}
	}
	at := b.next
	if b.start.After(at) {
		at = b.start
	}
	return time.Until(at), b.reset, b.refunded
}

// lasts returns how long n bytes last at the throttle's rate.
func (t Throttle) lasts(n uint64) time.Duration {
	return time.Duration(float64(n) / float64(t.Rate) * float64(time.Second))
}

func fire(ch *chan struct{}) {
	if *ch != nil {
		close(*ch)
		*ch = nil
	}
}
