package world

import (
	"cmp"
	"fmt"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/store/vfs/vfstest"
	"sheepdog/tests/sim/memorylog"
)

// The times of both drivers.
const lease, expelAfter = memorylog.Lease, memorylog.ExpelAfter

// outage is the most that a fault lasts. The cluster expels a node after half of that.
const outage = 2 * expelAfter

// A fault breaks a machine, and returns when that is over.
type fault struct {
	name     string
	strike   func(m *machine, d dice)
	alone    bool        // it begins when all other faults are over, and none begins meanwhile
	suit     func(*plan) // gives a plan that has this fault first the shape in which it bites; may be nil
	harmless bool        // by itself it may cost no write, flushed or not
}

var faults = []fault{
	{name: "stops", strike: stop, harmless: true},
	{name: "kills", strike: kill},
	{name: "power cuts", strike: powerCut},
	{name: "power cuts of several", strike: powerCutOfSeveral, alone: true},
	{name: "blackouts", strike: blackout, alone: true},
	{name: "lost disks", strike: loseDisk, alone: true},
	{name: "relays", strike: relay, alone: true, suit: suitRelay},
	{name: "freezes", strike: freeze},
	{name: "stutters", strike: stutter},
	{name: "cuts", strike: cut},
	{name: "stalls", strike: stall},
	{name: "crashes behind a stall", strike: crashBehindStall},
	{name: "resets", strike: reset},
	{name: "strandings", strike: strand},
	{name: "lags", strike: lag},
	{name: "hanging drives", strike: hang},
	{name: "full drives", strike: fill},
	{name: "stores set back", strike: setBack, alone: true},
	{name: "drives that drop off", strike: dropDrives, alone: true, suit: suitDrops},
}

// storm strikes the faults of the plan. They overlap, but not on one machine.
func (w *world) storm() {
	d := w.plan.rand("storm")
	var active sync.WaitGroup
	defer active.Wait()
	busy := make([]chan struct{}, len(w.machines))
	for i := range busy {
		busy[i] = make(chan struct{}, 1)
	}
	time.Sleep(d.upTo(2 * time.Second))
	for i := range w.plan.strikes {
		f, own := pick(d, w.plan.faults...), w.plan.rand(fmt.Sprint("fault ", i))
		time.Sleep(d.upTo(w.plan.gap))
		if f.alone {
			active.Wait()
			f.strike(w.aim(own), own)
			continue
		}
		m := w.aim(own)
		busy[m.number-1] <- struct{}{}
		active.Go(func() {
			f.strike(m, own)
			<-busy[m.number-1]
		})
	}
}

// aim returns the machine for a fault. It prefers a bad moment, and the sheep of a guest.
func (w *world) aim(d dice) *machine {
	m := pick(d, w.machines...)
	if d.oneIn(4) {
		return m
	}
	var gateway *machine
	for range 1 + d.IntN(3) {
		gateway = w.awaitChange()
	}
	return cmp.Or(pick(d, gateway, nil), m)
}

// awaitChange returns the sheep that has just answered a guest, or nil after a while.
func (w *world) awaitChange() *machine {
	select {
	case m := <-w.changed:
		return m
	case <-time.After(lease):
		return nil
	}
}

// restart starts the sheep again after a while.
func (m *machine) restart(after time.Duration) {
	time.Sleep(after)
	m.w.note(m.name, "starts")
	m.start()
}

func stop(m *machine, d dice) {
	m.w.note(m.name, "gets SIGTERM")
	m.stop()
	m.restart(d.upTo(outage))
}

// rolling restarts the next sheep while the one before still catches up, as a hasty upgrade does.
var rolling = fault{name: "rolling restarts", strike: roll, alone: true, suit: suitRolling}

func roll(m *machine, d dice) {
	for _, i := range d.Perm(len(m.w.machines)) {
		next := m.w.machines[i]
		m.w.note(next.name, "gets SIGTERM")
		next.stop()
		next.restart(d.upTo(time.Second / 2))
		m.w.await("the nodes to join", m.w.joined)
		time.Sleep(d.upTo(time.Second / 2))
	}
}

// suitRolling gives the volume stand-ins, and guests that write in each of the short epochs.
func suitRolling(p *plan) {
	p.nodes, p.copies, p.healDelay, p.slowSync, p.strikes, p.gap, p.disks = 5, 3, 5*time.Minute, 20*time.Millisecond, 3, time.Second, p.disks[:1]
	d := &p.disks[0]
	d.policy, d.pace, d.writesThrough, d.watched, d.readers = sheep.Replicated(3), 50*time.Millisecond, true, false, 1
}

func kill(m *machine, d dice) {
	m.w.note(m.name, "is killed")
	m.kill()
	m.restart(d.upTo(outage))
}

// powerCut is silent: the other nodes see no end of their connections until the machine is back.
func powerCut(m *machine, d dice) {
	down := d.upTo(outage)
	m.w.note(m.name, "loses its power")
	for _, o := range m.w.machines {
		m.w.net.Stall(m.addr, o.addr, down)
	}
	m.cutPower(d)
	m.restart(down)
}

// powerCutOfSeveral takes the power from some machines within a short time. At least one
// remains.
func powerCutOfSeveral(m *machine, d dice) {
	var down sync.WaitGroup
	defer down.Wait()
	all := m.w.machines
	for _, i := range d.Perm(len(all))[:2+d.IntN(len(all)-2)] {
		o, after := all[i], d.upTo(outage)
		o.w.note(o.name, "loses its power")
		o.cutPower(d)
		down.Go(func() { o.restart(after) })
		time.Sleep(pick(d, 0, 0, d.upTo(2*time.Second)))
	}
}

func blackout(m *machine, d dice) { m.w.cutAllPower(d) }

func (w *world) cutAllPower(d dice) {
	w.note("", "all machines lose their power")
	for _, m := range w.machines {
		m.cutPower(d)
	}
	var down sync.WaitGroup
	defer down.Wait()
	for _, m := range w.machines {
		after := d.upTo(outage)
		down.Go(func() { m.restart(after) })
	}
}

// relay lets a node miss a change, and brings it back when the others go. Most of them stay
// away for long, so the old copies are alone with nodes that know little.
func relay(m *machine, d dice) {
	w := m.w
	w.note(m.name, "gets SIGTERM")
	m.stop()
	for range 1 + d.IntN(2) {
		w.awaitChange()
	}
	survivor := m
	if w.plan.slowRecovery && !d.oneIn(4) {
		survivor = rejoin(m, d)
	}
	var down sync.WaitGroup
	defer down.Wait()
	for _, o := range w.machines {
		if o != survivor {
			w.note(o.name, "loses its power")
			o.cutPower(d)
			after := outage + d.upTo(lease)
			if o == m || survivor == m && d.oneIn(2) {
				after = d.upTo(time.Second)
			}
			down.Go(func() { o.restart(after) })
		}
	}
	if survivor == m {
		m.restart(0)
	}
}

// rejoin starts m, and waits for a change that m takes before it has fetched the object. It
// returns another machine, which may have stood in for m and still has the older copy.
func rejoin(m *machine, d dice) *machine {
	w := m.w
	m.restart(d.upTo(lease))
	w.await("a node to join again", w.joined)
	w.awaitChange()
	return w.machines[(m.number+d.IntN(len(w.machines)-1))%len(w.machines)]
}

// suitRelay makes a stand-in answer writes before it has a copy. The log must not need a majority.
func suitRelay(p *plan) {
	p.nodes, p.gateway, p.copies, p.gossip, p.cache, p.healDelay = 4, false, 3, false, false, 5*time.Minute
	p.slowRecovery, p.slowSync, p.strikes = true, 20*time.Millisecond, 8
	for i := range p.disks {
		p.disks[i].policy, p.disks[i].watched = sheep.Replicated(3), true
		p.disks[i].flushes, p.disks[i].trims, p.disks[i].writesThrough = 8, 100, true
	}
}

// loseDisk replaces a disk by an empty one, while every object has another copy.
func loseDisk(m *machine, d dice) {
	w := m.w
	if w.plan.copies == 1 {
		return
	}
	w.await("recovery before a disk is lost", w.healed)
	w.note(m.name, "loses its power and its disk")
	m.cutPower(d)
	m.change(func() { m.disk, m.cache = vfstest.NewMemory(driveSize), vfstest.NewMemory(driveSize) })
	m.restart(d.upTo(outage))
	w.await("recovery after the loss of a disk", w.healed)
}

func (m *machine) String() string { return m.name }
