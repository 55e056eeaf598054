package world

import (
	"time"

	"sheepdog/sheep/store/vfs/vfstest"
)

// setBack copies the disks of a running machine, and puts the copy back some writes later, while
// every object has another copy. In most runs all machines are down by then.
func setBack(m *machine, d dice) {
	w := m.w
	if w.plan.copies == 1 {
		return
	}
	w.await("recovery before a store is copied", w.healed)
	parts, ok := m.parts()
	if !ok {
		return
	}
	w.note(m.name, "is copied")
	changes := parts.Store.Changes()
	var disk, cache *vfstest.Memory
	m.change(func() { disk, cache = m.disk.Crash(nil), m.cache.Crash(nil) })
	for range 1 + d.IntN(8) {
		w.awaitChange()
	}
	if parts.Store.Changes() == changes {
		return
	}
	time.Sleep(markGap)
	w.await("recovery before a store is set back", w.healed)
	w.note(m.name, "loses its power, and is set back to the copy")
	m.cutPower(d)
	m.change(func() { m.disk, m.cache = disk, cache })
	if d.oneIn(3) {
		m.restart(d.upTo(outage))
	} else {
		w.cutAllPower(d)
	}
	w.await("recovery after a store was set back", w.healed)
}

// markGap is the time in which all nodes save that a store has changed. The cluster does not
// notice a store that is set back by less.
const markGap = 12 * time.Second
