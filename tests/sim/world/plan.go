package world

import (
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"strings"
	"time"

	"sheepdog/sheep"
)

// A plan is what a seed decides before its run. Each run has only some kinds of faults, so
// that no kind hides what another one would show.
type plan struct {
	seed         uint64
	nodes        int
	racks        []sheep.ZoneID // of the nodes; nil gives each its own zone
	classes      []sheep.Class  // of the nodes; nil gives none
	gateway      bool           // the last node stores nothing
	copies       uint8
	drives       int
	cache        bool
	nvme         bool   // NVMe takes the place of NBD
	gossip       bool   // the real driver orders the log, not a memorylog.Log
	logLength    uint64 // entries between the snapshots of gossip; 0 is its default
	slowRecovery bool   // a node fetches 1 MiB a second unless a request needs it
	healDelay    time.Duration
	slowSync     time.Duration // the most that a sync takes

	disks   []diskPlan
	faults  []fault
	strikes int           // how many faults happen
	gap     time.Duration // the most between two of them
	lastCut bool          // all machines lose their power at the end
}

// A diskPlan says how a disk is stored and used.
type diskPlan struct {
	policy        sheep.Policy
	class         sheep.Class   // at first; each snapshot changes it
	native        bool          // its guests use failover.Client, not NBD
	shared        bool          // it has two guests at a time
	pace          time.Duration // the most that a guest rests between requests
	timeout       time.Duration // the most that a guest waits before it fails over
	flushes       int           // one request in so many is a flush
	trims         int           // one in so many gives a whole object up
	large         bool          // half of its writes bypass the journal
	writesThrough bool          // all its changes have FUA
	watched       bool          // each node has a reader that follows the guests' changes
	readers       int
	snapshots     bool
}

func newPlan(seed uint64) plan {
	p := plan{seed: seed, nvme: seed >= firstNVMeSeed}
	d := p.rand("plan")
	p.nodes, p.copies, p.drives = pick(d, 3, 3, 4, 4, 5), pick[uint8](d, 1, 2, 2, 2, 3, 3), pick(d, 1, 1, 1, 2)
	p.gateway, p.cache, p.lastCut = p.nodes > 3 && d.oneIn(4), d.oneIn(4), d.oneIn(3)
	p.gossip, p.logLength = d.oneIn(4), pick[uint64](d, 0, 8)
	p.healDelay = pick(d, 0, 0, 3*time.Second, 5*time.Minute)
	p.slowSync = pick(d, 0, time.Millisecond, 20*time.Millisecond)
	p.strikes, p.gap = 3+d.IntN(6), pick(d, 300*time.Millisecond, 2*time.Second, 6*time.Second, 20*time.Second)
	for range pick(d, 1, 1, 1, 2) {
		disk := diskPlan{
			policy: sheep.Replicated(p.copies), native: d.oneIn(3) && !p.nvme, pace: pick(d, 100*time.Millisecond, 400*time.Millisecond, 2*time.Second),
			timeout: pick(d, 300*time.Millisecond, 2*time.Second, 20*time.Second), flushes: pick(d, 3, 8, 30),
			trims: pick(d, 5, 30, 100), large: d.oneIn(4), watched: d.oneIn(2), readers: d.IntN(3), snapshots: d.oneIn(3),
		}
		disk.shared = !disk.native && d.oneIn(5)
		if d.oneIn(5) {
			disk.policy = sheep.Policy{Data: 2, Parity: 1}
		}
		p.disks = append(p.disks, disk)
	}
	for _, i := range d.Perm(len(faults))[:1+d.IntN(4)] {
		p.faults = append(p.faults, faults[i])
	}
	if own := p.rand("outages"); own.oneIn(5) {
		p.faults = append([]fault{pick(own, outages...)}, p.faults...)
	}
	if p.rand("isolation").oneIn(25) {
		p.faults = []fault{isolation, p.faults[len(p.faults)-1]}
	} else if p.rand("rolling").oneIn(25) {
		p.faults = []fault{rolling, p.faults[len(p.faults)-1]}
	}
	p.drawClasses()
	if suit := p.faults[0].suit; suit != nil {
		suit(&p)
	}
	return p
}

// rand returns the dice of an actor. They do not depend on what other actors have drawn.
func (p plan) rand(actor string) dice {
	h := fnv.New64a()
	h.Write([]byte(actor))
	return dice{rand.New(rand.NewPCG(p.seed, h.Sum64()))}
}

// harmless reports whether no fault of the plan may cost a write, flushed or not.
func (p plan) harmless() bool {
	return len(p.faults) == 1 && p.faults[0].harmless
}

func (p plan) String() string {
	words := []string{fmt.Sprintf("%d nodes", p.nodes)}
	add := func(on bool, format string, args ...any) {
		if on {
			words = append(words, fmt.Sprintf(format, args...))
		}
	}
	add(p.gateway, "the last a gateway")
	add(p.racks != nil, "in the zones %v", p.racks)
	add(p.classes != nil, "of the classes %v", p.classes[:min(len(p.classes), p.nodes)])
	add(p.gossip, "gossip")
	add(p.drives > 1, "%d drives each", p.drives)
	add(p.cache, "caches")
	add(p.healDelay > 0, "healing after %v", p.healDelay)
	for i, d := range p.disks {
		door := "NBD"
		if d.native {
			door = "native"
		} else if p.nvme {
			door = "NVMe"
		}
		add(true, "disk%d (%v, %s)", i+1, d.policy, door)
		add(d.class != "", "on %v", d.class)
		add(d.shared, "shared")
	}
	for _, f := range p.faults {
		add(true, "%s", f.name)
	}
	return strings.Join(words, ", ")
}
