package recovery

import (
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep/cluster"
)

// A Progress says how far the recovery of this node has come.
type Progress struct {
	Running  bool   // some copy is not up to date, and recovery is enabled
	Finished uint64 // objects that are up to date
	Total    uint64 // objects that this node should hold
	Left     uint64 // upper bound of the bytes to fetch; equal copies need no fetch

	Objects, Bytes uint64        // fetched since this node was last complete
	Rate           uint64        // bytes a second that are being fetched
	ETA            time.Duration // until the end at the present speed; 0 if not known

	Later uint64 // objects that wait for absent nodes

	// Blocked says that the node has tried every object, and cannot finish without
	// absent nodes.
	Blocked bool
}

// window is the number of samples over which the rate is measured. Samples are at least a
// second apart.
const window = 10

// A sample is how much was done at some time.
type sample struct {
	at    time.Time
	steps uint64
	bytes uint64
}

// progress counts the work of the passes. Its zero value is ready.
type progress struct {
	mu      sync.Mutex
	now     Progress // guarded by mu; read adds the derived fields
	steps   uint64   // guarded by mu
	totals  volume   // guarded by mu; since the process started
	base    volume   // guarded by mu; totals when the node was last complete
	samples []sample // guarded by mu; the latest last

	blockedIn atomic.Uint32 // the epoch whose latest pass was blocked, or 0
}

// A volume is an amount of fetched data.
type volume struct{ Objects, Bytes uint64 }

// begin starts the count of a pass. The node should hold total objects.
func (r *Recoverer) begin(total int, s schedule) {
	var left uint64
	for _, id := range s.now {
		left += uint64(r.ref(id, 0).StoredSize())
	}
	p := &r.progress
	p.mu.Lock()
	defer p.mu.Unlock()
	p.now = Progress{
		Total: uint64(total), Finished: uint64(total - len(s.now) - len(s.later)), Left: left, Later: uint64(len(s.later)),
	}
	p.sampleLocked(time.Now())
}

// end resets the count when the node is complete.
func (p *progress) end() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.now, p.samples, p.base = Progress{}, nil, p.totals
}

// step counts one attempt to verify an object of size bytes.
func (p *progress) step(done bool, size uint32) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if done {
		p.now.Finished++
		p.now.Left -= min(p.now.Left, uint64(size))
	}
	p.steps++
	p.sampleLocked(time.Now())
}

// fetched counts an object of which size bytes were fetched.
func (p *progress) fetched(size uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.totals.Objects++
	p.totals.Bytes += size
}

func (p *progress) sampleLocked(now time.Time) {
	if n := len(p.samples); n > 0 && now.Sub(p.samples[n-1].at) < time.Second {
		return
	}
	p.samples = append(p.samples, sample{at: now, steps: p.steps, bytes: p.totals.Bytes})
	p.samples = p.samples[max(0, len(p.samples)-window):]
}

// read returns the progress at the time now.
func (p *progress) read(now time.Time) Progress {
	p.mu.Lock()
	defer p.mu.Unlock()
	got := p.now
	got.Objects, got.Bytes = p.totals.Objects-p.base.Objects, p.totals.Bytes-p.base.Bytes
	if len(p.samples) == 0 {
		return got
	}
	past := now.Sub(p.samples[0].at)
	if past < time.Second/10 {
		return got
	}
	got.Rate = uint64(float64(p.totals.Bytes-p.samples[0].bytes) / past.Seconds())
	if steps := p.steps - p.samples[0].steps; steps > 0 {
		todo := got.Total - min(got.Total, got.Finished+got.Later)
		got.ETA = time.Duration(float64(todo) / float64(steps) * float64(past))
	}
	return got
}

// Progress returns how far the recovery of this node has come.
func (r *Recoverer) Progress() Progress {
	view, _ := r.current()
	p := r.progress.read(time.Now())
	p.Running = view != nil && view.Status == cluster.OK && view.Epoch != 0 && !view.RecoveryDisabled && !r.AllUpToDate(view.Epoch)
	p.Blocked = p.Running && r.progress.blockedIn.Load() == uint32(view.Epoch)
	return p
}
