package world

import (
	"context"
	"errors"
	"fmt"
	"time"

	"sheepdog/recovery"
)

func drivePath(i int) string { return fmt.Sprintf("/mnt/drive%d", i+1) }

// suitDrops gives each node a drive that it can do without.
func suitDrops(p *plan) { p.drives = 2 }

// dropDrives lets a drive drop off in one machine or in all, with the loss of what was not synced.
// Last copies answer errors until it returns. The operator then does what docs/guides/drives.md says.
func dropDrives(m *machine, d dice) {
	w := m.w
	if w.plan.drives == 1 {
		return
	}
	w.await("the nodes before a drive drops off", w.joined)
	w.awaitChange()
	machines, drive := pick(d, []*machine{m}, w.machines), drivePath(d.IntN(w.plan.drives))
	w.dropped.Store(true)
	for _, o := range machines {
		w.note(o.name, "loses %s for a while", drive)
		o.change(func() { o.bay.Drop(drive, pick(d, nil, d.Rand), o.disk) })
		w.crash()
	}
	time.Sleep(d.upTo(outage))
	for _, o := range machines {
		w.note(o.name, "has %s again", drive)
		o.bay.Mount(drive)
		if d.oneIn(3) {
			o.cutPower(d)
			o.restart(0)
		} else {
			w.await(o.name+" to take its drive back", func() error { return o.plug(drive) })
		}
	}
	w.await("recovery after a drive has returned", func() error {
		for _, o := range w.machines {
			o.salvage()
		}
		return w.healed()
	})
}

// plug plugs a drive that has dropped off. It fails until the store has noticed that.
func (m *machine) plug(drive string) error {
	p, ok := m.parts()
	if !ok {
		return errors.New("it does not run")
	}
	if len(p.Store.DiskSpaces()) == 1 { // a gateway
		return nil
	}
	return p.Store.Plug([]string{drive})
}

// salvage takes the bad copies that nothing can replace. Only unsynced writes are in doubt, and a
// crash may take these too.
func (m *machine) salvage() {
	p, ok := m.parts()
	if !ok {
		return
	}
	salvager := recovery.Salvager{Recoverer: p.Recovery}
	all, _ := salvager.Salvageable(context.Background(), 0)
	for _, d := range all {
		if len(d.Doubts) > 0 && p.Store.Bad(d.ID) {
			m.w.crash()
			m.w.note(m.name, "salvages %v, with %v in doubt: %v", d.ID, d.Doubts, salvager.Salvage(context.Background(), d.ID))
		}
	}
}
