package world

import (
	"context"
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
		w.giveUpFormerStore(m)
	}
	w.await("recovery after a store was set back", w.healed)
}

// giveUpFormerStore forces the recovery, as an operator has to if the nodes cannot prove that the
// former store of m did not go on alone.
func (w *world) giveUpFormerStore(m *machine) {
	time.Sleep(2 * outage)
	if parts, ok := m.parts(); ok && !parts.Cluster.View().Complete() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		w.note(m.name, "forces the recovery: %v", parts.Cluster.Recovery().ForceRecover(ctx))
	}
}

// markGap is the time in which all nodes save that a store has changed. The cluster does not
// notice a store that is set back by less.
const markGap = 12 * time.Second
