package wire

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

// Handing a request to another goroutine takes longer than a read from the page cache. So the
// goroutine that reads a connection serves a request inline while such requests have been
// quick. That is a bet. If the request blocks, another goroutine takes over the reading.
const (
	quickAlone = 40 * time.Microsecond  // latency up to which a lone request runs inline
	quickInRow = 10 * time.Microsecond  // the same while more requests wait
	slow       = 200 * time.Microsecond // no request counts for more, so the average recovers soon

	inlinePeriod = 5 * time.Millisecond // of the watchdog
)

// A Latency is the moving average of one kind of requests. The zero Latency is slow.
type Latency struct {
	lead atomic.Int64 // nanoseconds below slow
}

// Note records the time that a request has taken.
func (l *Latency) Note(took time.Duration) {
	old := l.lead.Load()
	l.lead.Store(old + (int64(max(slow-took, 0))-old)/16) // a lost update does no harm
}

// Reset makes l slow.
func (l *Latency) Reset() { l.lead.Store(0) }

// Quick reports whether the next request should run inline. alone says that no other waits.
func (l *Latency) Quick(alone bool) bool {
	average := slow - time.Duration(l.lead.Load())
	return average < quickInRow || alone && average < quickAlone
}

// ErrTakenOver ends a reader whose inline request has blocked.
var ErrTakenOver = errors.New("another goroutine reads now")

// An Inline watches the inline requests of one connection. It costs nothing while they pause.
type Inline struct {
	// TakeOver starts a new reader. It must not wait.
	TakeOver func()

	seq     atomic.Uint64 // odd during an inline request
	watched atomic.Bool   // check will run

	mu   sync.Mutex // held during check
	seen uint64     // guarded by mu; seq at the last check
}

// Run calls serve. If that takes more than 5 to 10 ms, TakeOver runs meanwhile, and Run returns
// ErrTakenOver. The caller must then leave the reader's state alone, as serve always must.
func (in *Inline) Run(serve func()) error {
	seq := in.seq.Add(1)
	in.watch()
	serve()
	if in.seq.CompareAndSwap(seq, seq+1) {
		return nil
	}
	in.mu.Lock() // the new reader exists before the old one ends
	defer in.mu.Unlock()
	return ErrTakenOver
}

func (in *Inline) watch() {
	if !in.watched.Load() && in.watched.CompareAndSwap(false, true) {
		time.AfterFunc(inlinePeriod, in.check)
	}
}

// check is the watchdog. It takes over if the same request ran at its last tick.
func (in *Inline) check() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.watched.Store(false) // first, so that a request that this tick misses starts the next
	switch seq := in.seq.Load(); {
	case seq != in.seen:
		in.seen = seq
		in.watch()
	case seq%2 == 1 && in.seq.CompareAndSwap(seq, seq+1):
		in.TakeOver()
	}
}
