package world

import (
	"cmp"
	"slices"
	"time"
)

// These faults leave the process alive, at least at first.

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
	m.cutOff(others, span)
}

func (m *machine) cutOff(others []*machine, span time.Duration) {
	m.w.note(m.name, "is cut off from the log and from %v for %.1f s", others, span.Seconds())
	m.change(func() { m.cutUntil = time.Now().Add(span) })
	for _, o := range others {
		m.w.net.Stall(m.addr, o.addr, span)
		m.w.net.Stall(o.addr, m.addr, span)
	}
	time.Sleep(span)
}

// isolation makes former owners, which have yet to learn that the guest writes elsewhere.
var isolation = fault{name: "isolated owners", strike: isolate, alone: true, suit: suitIsolation}

// isolate cuts the sheep of a guest off from all others, until long after its expulsion.
func isolate(m *machine, d dice) {
	m.w.await("recovery before an owner is isolated", m.w.healed)
	cmp.Or(m.w.awaitChange(), m).cutOff(m.w.machines, 2*expelAfter+d.upTo(expelAfter))
}

// suitIsolation gives a former owner what it could answer from memory: holes, and local copies.
func suitIsolation(p *plan) {
	p.strikes, p.disks = 4, p.disks[:1]
	d := &p.disks[0]
	d.native, d.shared, d.watched, d.trims, d.pace, d.timeout = false, false, true, 3, 400*time.Millisecond, 2*time.Second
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

// strand breaks the connections of a sheep as well. Its new ones overtake the last bytes of the old.
func strand(m *machine, d dice) {
	if p, span := m.process(), d.upTo(outage); p != nil {
		m.w.note(m.name, "sends into connections that deliver in %.1f s", span.Seconds())
		p.host.Strand(span)
		time.Sleep(d.upTo(min(span, time.Second)))
		m.w.note(m.name, "loses its connections")
		p.host.Reset()
	}
}

// lag makes a node learn of the next entry of the log late, and so of all later ones.
func lag(m *machine, d dice) {
	span := d.upTo(lease)
	m.w.note(m.name, "will be %.1f s behind the log", span.Seconds())
	m.change(func() { m.lag = span })
	time.Sleep(span)
	m.change(func() { m.lag = 0 })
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
