package world

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/front/attachment"
)

// A disk that is not shared has one writer at a time. This file has the ways in which one guest
// follows another, and judges who is admitted and who is refused.

// presence is how long an answered change proves that its guest is not overdue.
const presence = attachment.GraceTime / 2

// A standing is what the world knows of a guest's attachment.
type standing struct {
	lastChange time.Time // when its last answered change was sent
	gone       bool      // it has closed the disk
	ousted     bool      // another guest has written after it, or an operator has begun to detach it
}

func (d *disk) locked(fn func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	fn()
}

func (d *disk) enrol(g *guest) { d.locked(func() { d.writers = append(d.writers, g) }) }

// dismiss records that g has no attachment, and gets none.
func (d *disk) dismiss(g *guest) {
	d.locked(func() { d.writers = slices.DeleteFunc(d.writers, func(o *guest) bool { return o == g }) })
}

// admitted records an answered change. The former writer must stay out from now on. admitted
// returns an error if that one still has the disk.
func (g *guest) admitted(sent time.Time) (err error) {
	g.locked(func() {
		g.lastChange = sent
		if g.plan.shared || g.ousted || g.holder == g {
			return
		}
		if old := g.holder; old != nil {
			if !old.gone && !old.ousted && time.Since(old.lastChange) < presence {
				err = fmt.Errorf("it is a second writer beside %s", old.name)
			}
			old.ousted = true
			old.client.Detach()
		}
		g.holder = g
	})
	return err
}

func (g *guest) isOusted() (ousted bool) {
	g.locked(func() { ousted = g.ousted })
	return ousted
}

// mayBeRefused reports whether the guest may have lost the disk, or another one may have it.
func (g *guest) mayBeRefused() (may bool) {
	g.locked(func() {
		rivals := slices.ContainsFunc(g.writers, func(o *guest) bool { return o != g })
		may = g.client != nil && (g.ousted || !g.plan.shared && rivals && time.Since(g.lastChange) >= presence)
	})
	return may
}

// detach ends the attachment of a guest, as an orchestrator does that takes it for dead.
func (d *disk) detach(a *admin, g *guest) {
	d.locked(func() { g.ousted = true })
	a.insist(d, "detaches "+g.name, func(ctx context.Context, c *remote.Cluster) error {
		return c.SetAccess(ctx, d.name, sheep.OrderDetach, g.addr.Addr().String())
	})
	g.client.Detach()
	d.dismiss(g)
}

// detachAll leaves the disk without any attachment.
func (d *disk) detachAll(a *admin) {
	var all []*guest
	d.locked(func() { all = slices.Clone(d.writers) })
	for _, g := range all {
		d.detach(a, g)
	}
}

// A succession runs the guests of one disk.
type succession struct {
	*disk
	*admin
	zombies sync.WaitGroup // guests that write on although another one should have the disk
}

// runGuests runs one guest after the other. The last ones must get all their work done.
func (d *disk) runGuests() {
	s := &succession{disk: d, admin: d.w.newAdmin(d.name + ".admin")}
	g := d.newGuest("guest", true)
	for g.work(s.upTo(2 * outage)); !d.w.calm.Load(); g.work(s.upTo(2 * outage)) {
		if g.refused {
			g.vanish()
			d.detachAll(s.admin)
			g = d.newGuest("guest", true)
		} else {
			g = pick(s.dice, s.restart, s.migrate, s.fence, s.intrude, s.displace)(g)
		}
	}
	g.finish()
	s.zombies.Wait()
	d.w.await("recovery before the last migration", d.w.healed)
	d.detachAll(s.admin)
	source := d.newGuest("guest", true)
	source.insist(func() error { return source.send(source.change(randomSpan(s.dice), d.model.NewValue(), false)) })
	target := s.migrate(source)
	d.dismiss(source) // nothing has disturbed its close
	target.finish()
}

// restart shuts the guest down. The disk may be replaced before the next one starts.
func (s *succession) restart(g *guest) *guest {
	if g.finish(); s.plan.snapshots && s.oneIn(2) {
		s.zombies.Wait()
		s.detachAll(s.admin)
		s.operate(func() { s.replace(s.admin) })
	}
	return s.newGuest("guest", true)
}

// migrate has the target open and read the disk before the source has closed it. sheepfs
// locks a disk that it opens, so its target waits.
func (s *succession) migrate(source *guest) *guest {
	target := s.newGuest("guest", true)
	source.say(span{}, "migrates to %s", target.name)
	if !target.native && target.connect() == nil {
		_ = target.send(target.judgedRead(randomSpan(s.dice))) // after an error it connects again
	}
	source.finish()
	return target
}

// fence detaches a guest that goes on writing.
func (s *succession) fence(g *guest) *guest {
	s.haunt(g, 0, s.upTo(2*outage))
	time.Sleep(s.upTo(time.Second))
	s.detach(s.admin, g)
	return s.newGuest("guest", true)
}

// intrude starts the guest a second time.
func (s *succession) intrude(g *guest) *guest {
	s.haunt(s.newGuest("twin", true), 0, s.upTo(2*attachment.HandOverTime))
	return g
}

// displace starts a successor of a guest that has lost its connection, and comes back later.
func (s *succession) displace(g *guest) *guest {
	g.vanish()
	if !g.native {
		s.haunt(g, s.upTo(attachment.GraceTime)+pick(s.dice, 0, attachment.GraceTime), outage)
	}
	return s.newGuest("guest", true)
}

// haunt lets a guest work beside the others after a pause.
func (s *succession) haunt(g *guest, pause, span time.Duration) {
	s.zombies.Go(func() {
		time.Sleep(pause)
		g.work(span)
		g.vanish()
	})
}

// vanish ends the connection without a flush. A Failover cannot but close its own in order.
func (g *guest) vanish() {
	g.locked(func() { g.gone = g.gone || g.native })
	g.dropStandby((*nvmePath).Abort)
	if g.dev != nil {
		g.leave(errors.New("it vanishes"))
	}
}

// runSharers runs one guest of a shared disk after the other.
func (d *disk) runSharers() {
	for last := false; !last; {
		g := d.newGuest("guest", true)
		g.work(g.upTo(2 * outage))
		last = d.w.calm.Load()
		g.finish()
	}
}
