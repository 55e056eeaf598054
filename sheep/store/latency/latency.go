// Package latency tells whether a drive has become slow.
//
// A drive that answers, but a hundred times too late, is worse than one that fails: every volume
// with a copy on it waits, and no error says why. A Gauge gets the durations of small synced
// writes. Large ones are slow on any drive, and so say nothing.
//
// A drive is slow once three quarters of these writes have taken 150 ms, for 15 s. A single stall
// never counts, however long it is. Whether the drive is broken or all drives are busy shows only
// in a comparison with the others, which is the caller's.
package latency

import (
	"sync"
	"time"
)

// SlowWrite is the least duration of a slow write. A busy hard disk takes a third of it.
const SlowWrite = 150 * time.Millisecond

const (
	window     = 15 * time.Second
	minSamples = 3
)

// A Gauge follows the latency of one drive. The zero Gauge is that of a fast drive. All methods may
// be called concurrently.
type Gauge struct {
	mu         sync.Mutex
	mean       time.Duration // exponentially weighted
	isSlow     bool
	since      time.Time // the start of the window
	slow, fast int       // writes in the window
}

// Add notes a write that has just ended.
func (g *Gauge) Add(took time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mean += (took - g.mean) / 4
	if g.slow+g.fast == 0 {
		if took < SlowWrite && !g.isSlow {
			return // a window begins with the trouble
		}
		g.since = time.Now().Add(-took)
	}
	if took >= SlowWrite {
		g.slow++
	} else {
		g.fast++
	}
	mostlySlow := g.slow >= 3*g.fast
	switch {
	case !g.isSlow && !mostlySlow:
	case g.slow+g.fast < minSamples || time.Since(g.since) < window:
		return
	default:
		g.isSlow = mostlySlow || 3*g.slow > g.fast // it takes three quarters of fast writes to recover
	}
	g.slow, g.fast = 0, 0
}

// Read returns the recent duration of a write, and whether the drive is slow.
func (g *Gauge) Read() (mean time.Duration, slow bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mean, g.isSlow
}
