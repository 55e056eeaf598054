package world

import (
	"slices"
	"sync"
	"time"

	"sheepdog/sheep/store/vfs/vfstest"
)

// outage is the most that a fault lasts. The cluster expels a node after half of that.
const outage = 2 * expelAfter

// A fault breaks a machine, and returns when that is over.
type fault struct {
	name     string
	strike   func(m *machine, d dice)
	alone    bool // it begins when all other faults are over, and none begins meanwhile
	harmless bool // by itself it may cost no write, flushed or not
}

var faults = []fault{
	{name: "stops", strike: stop, harmless: true},
	{name: "kills", strike: kill},
	{name: "power cuts", strike: powerCut},
	{name: "power cuts of several", strike: powerCutOfSeveral, alone: true},
	{name: "blackouts", strike: blackout, alone: true},
	{name: "lost disks", strike: loseDisk, alone: true},
	{name: "freezes", strike: freeze},
	{name: "stutters", strike: stutter},
	{name: "cuts", strike: cut},
	{name: "stalls", strike: stall},
	{name: "crashes behind a stall", strike: crashBehindStall},
	{name: "resets", strike: reset},
	{name: "lags", strike: lag},
	{name: "hanging drives", strike: hang},
	{name: "full drives", strike: fill},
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
		f, at, own := pick(d, w.plan.faults...), d.IntN(len(w.machines)), w.plan.rand("fault "+string(rune('a'+i)))
		time.Sleep(d.upTo(w.plan.gap))
		if f.alone {
			active.Wait()
			f.strike(w.machines[at], own)
			continue
		}
		busy[at] <- struct{}{}
		active.Go(func() {
			f.strike(w.machines[at], own)
			<-busy[at]
		})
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

// powerCutOfSeveral takes the power from some machines within a short time. Two remain for
// the clients if they can, and at least one.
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

// freeze stops the process, as SIGSTOP does. Its machine still takes connections and bytes.
func freeze(m *machine, d dice) {
	if !seeded {
		cut(m, d)
		return
	}
	span := pick(d, d.upTo(outage), expelAfter+d.upTo(expelAfter))
	m.w.note(m.name, "freezes for %.1f s", span.Seconds())
	holdProcess(m.number, 1)
	time.Sleep(span)
	holdProcess(m.number, 0)
}

// stutter delays single goroutines of the process, as an overloaded machine does.
func stutter(m *machine, d dice) {
	m.w.note(m.name, "stutters")
	oneIn, longest := pick[uint64](d, 3, 10, 30), pick(d, 20*time.Millisecond, 300*time.Millisecond, 3*time.Second)
	for end := time.Now().Add(d.upTo(outage)); time.Now().Before(end); time.Sleep(d.upTo(longest)) {
		holdProcess(m.number, oneIn)
	}
	holdProcess(m.number, 0)
	m.w.note(m.name, "runs smoothly")
}

// cut parts a machine from the cluster log, and from some or all other nodes. Clients still reach it.
func cut(m *machine, d dice) {
	span := pick(d, d.upTo(outage), expelAfter+d.upTo(expelAfter))
	others := m.w.machines
	if d.oneIn(2) {
		others = slices.DeleteFunc(slices.Clone(others), func(*machine) bool { return d.oneIn(2) })
	}
	m.w.note(m.name, "is cut off from the log and from %v for %.1f s", others, span.Seconds())
	m.change(func() { m.cutUntil = time.Now().Add(span) })
	for _, o := range others {
		m.w.net.Stall(m.addr, o.addr, span)
		m.w.net.Stall(o.addr, m.addr, span)
	}
	time.Sleep(span)
}

// stall holds back what a machine sends to some others, and returns the longest delay.
func (m *machine) stall(d dice) (longest time.Duration) {
	for _, o := range m.w.machines {
		if span := d.upTo(outage); o != m && d.oneIn(2) {
			m.w.note(m.name, "does not reach %s for %.1f s", o.name, span.Seconds())
			m.w.net.Stall(m.addr, o.addr, span)
			longest = max(longest, span)
		}
	}
	return longest
}

func stall(m *machine, d dice) { time.Sleep(m.stall(d)) }

// crashBehindStall leaves writes that have reached only some copies.
func crashBehindStall(m *machine, d dice) {
	time.Sleep(d.upTo(m.stall(d)))
	m.w.note(m.name, "loses its power")
	m.cutPower(d)
	m.restart(d.upTo(outage))
}

// reset breaks the connections of a sheep, whose last bytes may arrive much later.
func reset(m *machine, d dice) {
	time.Sleep(d.upTo(m.stall(d)))
	if p := m.process(); p != nil {
		m.w.note(m.name, "loses its connections")
		p.host.Reset()
	}
}

// lag makes a node learn of the next entry of the log late, and so of all later ones.
func lag(m *machine, d dice) {
	span := d.upTo(lease)
	m.w.note(m.name, "will be %.1f s behind the log", span.Seconds())
	m.change(func() { m.lag = span })
}

func hang(m *machine, d dice) {
	span := pick(d, d.upTo(outage), 2*outage)
	m.w.note(m.name, "finishes no sync for %.1f s", span.Seconds())
	m.change(func() { m.hangsUntil = time.Now().Add(span) })
	time.Sleep(span)
}

// fill lets other programs take all free space of the store's drives.
func fill(m *machine, d dice) {
	m.w.wasFull.Store(true)
	m.w.note(m.name, "is full")
	m.change(func() { m.disk.SetFree(0) })
	time.Sleep(d.upTo(2 * outage))
	m.w.note(m.name, "has room again")
	m.change(func() { m.disk.SetFree(driveSize) })
}

func (m *machine) String() string { return m.name }
