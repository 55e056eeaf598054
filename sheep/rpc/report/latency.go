package report

import (
	"slices"
	"time"
)

// Latencies says how quickly the drives of one node make a small write durable.
type Latencies []Latency

func (Latencies) name() string { return "latencies" }

// A Latency describes the store directory, or another working drive.
type Latency struct {
	Path    string        `json:"path"`
	Journal bool          `json:"journal,omitempty"` // it is the store directory
	Sync    time.Duration `json:"sync"`              // the recent duration of such a write
	Slow    bool          `json:"slow,omitempty"`    // most of them have taken 150 ms, for 15 s
}

// StandsOut reports whether l is slow, and four times as slow as the median of the other drives.
// Otherwise the cluster is busy as a whole. all has the drives of all nodes, l included.
func (l Latency) StandsOut(all Latencies) bool {
	if !l.Slow || len(all) < 2 {
		return false
	}
	syncs := make([]time.Duration, len(all))
	for i, other := range all {
		syncs[i] = other.Sync
	}
	slices.Sort(syncs)
	return l.Sync >= 4*syncs[(len(syncs)-1)/2]
}
