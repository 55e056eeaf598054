// Package world simulates a cluster, its clients and its faults for one seed.
//
// The nodes are those of the daemon. Their disks, their network and their clock are
// simulated. The seed chooses the shape of the cluster, the kinds of faults, and every
// request. Package model judges each answer. When the faults have stopped, every client must
// make progress, recovery must end, and all copies must be equal.
//
// A world takes a process for itself: it ends that process with its verdict. The command
// in the parent directory starts these processes. See docs/internals/simulation.md.
package world

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/sheeptest/memnet"
	"sheepdog/tests/sim/memorylog"
)

// patience bounds each wait for the cluster while it has no fault.
const patience = 10 * time.Minute

// A world is one run of the simulation.
type world struct {
	*history
	plan     plan
	net      memnet.Network
	log      memorylog.Log
	machines []*machine
	disks    []*disk
	nodeLog  io.Writer // nil discards

	changed chan *machine // whoever receives from it learns which sheep has just answered a change or a flush

	processes sync.Map // the *process of each sheep.Incarnation

	hosts       atomic.Uint32 // how many client machines there have been
	crashes     atomic.Uint32 // see crash
	lastLeave   atomic.Uint64 // the index of the latest leave that a node has applied
	founded     atomic.Bool   // gossip has begun a cluster
	fewestZones atomic.Int64  // that have stored objects in any epoch
	wasFull     atomic.Bool   // some drive has been full
	dropped     atomic.Bool   // some drive has dropped off
	calm        atomic.Bool   // the faults have stopped for good
}

// Run simulates the seed and ends the process: with status 0 and one line on out, or with
// status 1 and the history of the failure. With verbose it writes all events and the logs of
// the nodes. The caller is the main goroutine of a synctest bubble.
func Run(seed uint64, out io.Writer, verbose bool) {
	seedRuntime(seed)
	w := &world{plan: newPlan(seed), changed: make(chan *machine)}
	w.history = newHistory(out, verbose, fmt.Sprintf("seed %d: %v", seed, w.plan))
	w.net.Tap = w.tap
	w.fewestZones.Store(int64(w.plan.nodes))
	if verbose {
		w.nodeLog = out
	}
	w.build()

	var clients sync.WaitGroup
	for _, d := range w.disks {
		d.start(&clients)
	}
	w.storm()
	w.note("", "the faults stop")
	w.calm.Store(true)
	w.within("the clients to finish", clients.Wait)
	w.verify()
	if w.plan.lastCut {
		w.cutAllPower(w.plan.rand("last cut"))
		w.verify()
	}
	w.pass()
}

// build starts the nodes, formats the cluster and creates the disks.
func (w *world) build() {
	go w.log.ExpelSilent()
	for i := range w.plan.nodes {
		w.machines = append(w.machines, newMachine(w, i))
	}
	for i, p := range w.plan.disks {
		w.disks = append(w.disks, newDisk(w, fmt.Sprintf("disk%d", i+1), p))
	}
	for _, m := range w.machines {
		m.start()
	}
	w.await("the nodes to join", w.joined)
	admin := w.newAdmin("admin")
	defer admin.close()
	format := proto.ClusterBody{Ctime: 1, Copies: w.plan.copies, BlockShift: objectShift, Flags: proto.ClusterAutoVNodes | proto.ClusterLock}
	if err := admin.at(w.machines[0]).Control().Format(context.Background(), "plain", format); err != nil {
		w.fail(about{}, "format: %v", err)
	}
	w.await("the first recovery", w.healed)
	for _, d := range w.disks {
		d.create(admin)
	}
}

// newHost returns a client's machine.
func (w *world) newHost() (*memnet.Host, netip.AddrPort) {
	n := w.hosts.Add(1)
	name := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 1, byte(n >> 8), byte(n)}), 0)
	return w.net.Host(name), name
}

// crash tells the model that changes which are not durable may be lost now.
func (w *world) crash() {
	w.crashes.Add(1)
	for _, d := range w.disks {
		d.model.Crash()
	}
}

// joined returns nil if all nodes are members and know each other.
func (w *world) joined() error {
	for _, m := range w.machines {
		p, ok := m.parts()
		if !ok {
			return fmt.Errorf("%s does not run", m.name)
		}
		if v := p.Cluster.View(); !v.Joined || len(v.Members) != len(w.machines) || p.Cluster.Lease() != nil {
			return fmt.Errorf("%s knows %d members; joined: %t", m.name, len(v.Members), v.Joined)
		}
	}
	return nil
}

// healed returns nil if all nodes serve in one epoch, and all their copies are up to date.
func (w *world) healed() error {
	if err := w.joined(); err != nil {
		return err
	}
	var epoch sheep.Epoch
	for i, m := range w.machines {
		p, ok := m.parts()
		if !ok {
			return fmt.Errorf("%s has just ended", m.name)
		}
		v, progress := p.Cluster.View(), p.Recovery.Progress()
		if v.Serving() != nil || !v.Complete() || progress.Running || i > 0 && v.Epoch != epoch {
			return fmt.Errorf("%s is %v in epoch %d, healed up to %d; recovery: %+v; waiting: %v",
				m.name, v.Status, v.Epoch, v.HealedEpoch, progress, p.Recovery.Waiting())
		}
		epoch = v.Epoch
	}
	return nil
}

// await polls until check returns nil, and fails the run if that takes too long.
func (w *world) await(what string, check func() error) {
	began := time.Now()
	for err := check(); err != nil; err = check() {
		if time.Since(began) > patience {
			w.fail(about{}, "no progress: waited %v for %s: %v", patience, what, err)
		}
		time.Sleep(50*time.Millisecond + time.Since(began)/8)
	}
}

// within runs fn, and fails the run if that takes too long.
func (w *world) within(what string, fn func()) {
	timer := time.AfterFunc(patience, func() {
		w.fail(about{stuck: true}, "no progress: waited %v for %s; the cluster: %v", patience, what, w.healed())
	})
	defer timer.Stop()
	fn()
}

// dice are the random numbers of one actor.
type dice struct{ *rand.Rand }

func (d dice) oneIn(n int) bool { return d.IntN(n) == 0 }

// upTo returns a duration below limit. Short ones are more likely.
func (d dice) upTo(limit time.Duration) time.Duration {
	return time.Duration(d.Int64N(int64(limit)>>d.IntN(4) + 1))
}

func pick[T any](d dice, from ...T) T { return from[d.IntN(len(from))] }
