package wire

import (
	"sync"
	"sync/atomic"
	"time"
)

// A Watchdog counts checks, not time. So a server that was itself suspended blames nobody.
const (
	checkInterval = 500 * time.Millisecond
	shortStall    = 4  // checks without progress, if the stalled connections hold much memory
	longStall     = 60 // checks without progress, however little they hold

	minProgress = 16               // a transfer makes progress when it has moved 1/16 of its bytes
	muchMemory  = 16               // stalled connections hold much if they have 1/16 of a budget
	alertTime   = 30 * time.Second // how long budgets keep their reserve after an eviction
)

// A Watchdog evicts connections that stall within a payload or an answer while other
// connections wait for memory. It tolerates any stall that delays nobody else.
//
// It has no goroutine: the requests that wait in a Budget run its checks. The zero value
// is ready for concurrent use.
type Watchdog struct {
	mu      sync.Mutex
	conns   map[Holder]*watched // guarded by mu
	waiting map[Holder]bool     // guarded by mu; who has waited since the last check
	checked time.Time           // guarded by mu
	evicted time.Time           // guarded by mu
}

type watched struct {
	in, out observer
	evict   func()
}

// Watch watches the connection h, which uses r and w, until stop is called. evict must
// close the connection without waiting. The Watchdog calls it at most once.
func (d *Watchdog) Watch(h Holder, r *Reader, w *Writer, evict func()) (stop func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.conns == nil {
		d.conns = make(map[Holder]*watched)
	}
	d.conns[h] = &watched{in: observer{meter: &r.meter}, out: observer{meter: &w.meter}, evict: evict}
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		delete(d.conns, h)
		delete(d.waiting, h)
	}
}

// check records that waiter waits in a budget of size bytes. If a check is due, it
// returns the connections to evict. alert reports an eviction within alertTime.
func (d *Watchdog) check(waiter Holder, size int64) (victims []*watched, alert bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.waiting == nil {
		d.waiting = make(map[Holder]bool)
	}
	d.waiting[waiter] = true
	if time.Since(d.checked) >= checkInterval {
		d.checked = time.Now()
		victims = d.victims(size)
		clear(d.waiting)
	}
	return victims, time.Since(d.evicted) < alertTime
}

// victims observes all connections, and stops watching those that it returns. The caller
// holds mu.
func (d *Watchdog) victims(size int64) (victims []*watched) {
	stalled, held := make(map[Holder]int), int64(0)
	for h, c := range d.conns {
		checks := max(c.in.observe(), c.out.observe())
		if othersWait := len(d.waiting) > 1 || !d.waiting[h]; checks >= shortStall && othersWait {
			stalled[h] = checks
			held += h.Held()
		}
	}
	for h, checks := range stalled {
		if held > size/muchMemory || checks >= longStall {
			victims, d.evicted = append(victims, d.conns[h]), d.checked
			delete(d.conns, h)
		}
	}
	return victims
}

// A meter shows the transfers of one direction that wait for the other side.
type meter struct {
	size  atomic.Int64 // bytes of the current transfer, or 0
	moved atomic.Int64 // bytes of all transfers
}

// An observer follows a meter from check to check.
type observer struct {
	meter  *meter
	moved  int64 // at the last progress
	checks int   // since then
}

// observe returns for how many checks the current transfer has made no progress.
func (o *observer) observe() int {
	o.checks++
	if moved := o.meter.moved.Load(); (moved-o.moved)*minProgress >= o.meter.size.Load() {
		o.moved, o.checks = moved, 0
	}
	return o.checks
}
