package world

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"sheepdog/sheep/client/failover"
	"sheepdog/sheep/sheeptest/memnet"
	"sheepdog/sheep/volume/blockdev"
	"sheepdog/tests/sim/door"
	"sheepdog/tests/sim/model"
)

// A guest is a client of one disk, on a machine of its own. Over NBD and NVMe it gives a connection up
// when an answer takes too long, and goes on at any sheep. It may leave the old one open.
type guest struct {
	*disk
	dice
	name   string
	host   *memnet.Host
	addr   netip.AddrPort
	native bool
	tag    string        // of the snapshot that it reads; empty for the head
	client *model.Client // nil for a reader

	dev     door.Device // nil while it has no connection
	standby *nvmePath   // may be nil
	gateway *machine
	stays   bool   // it uses one sheep only
	named   bool   // it names itself in the export; otherwise its machine is its identity
	refused bool   // it has been told that it may not write
	audited uint32 // the world's crashes at its last audit
	losses  int    // reports of lost writes in a row, on this connection

	opened   time.Time // when this connection began
	onlooker bool      // it has heard of its last loss as any program of its machine could have

	standing // guarded by the disk's mu
}

func (d *disk) newGuest(role string, writes bool) *guest {
	g := &guest{disk: d, name: fmt.Sprintf("%s.%s%d", d.name, role, d.guests.Add(1)), native: d.plan.native}
	g.dice = d.w.plan.rand(g.name)
	g.host, g.addr = d.w.newHost()
	if writes {
		g.client, g.named = d.model.NewClient(), g.oneIn(2)
		g.client.Replays = g.native
		d.enrol(g)
	} else {
		g.native = g.oneIn(3)
	}
	return g
}

func (g *guest) say(s span, format string, args ...any) {
	g.w.record(about{disk: g.disk.name, cells: s}, g.name, format, args...)
}

func (g *guest) fail(s span, format string, args ...any) {
	g.w.fail(about{disk: g.disk.name, cells: s}, "%s: %s", g.name, fmt.Sprintf(format, args...))
}

// timeout returns how long the guest waits for an answer. It is patient after the faults.
func (g *guest) timeout() time.Duration {
	if g.w.calm.Load() {
		return patience
	}
	return g.plan.timeout/10 + g.upTo(g.plan.timeout)
}

// connect tries once to open the disk at some sheep, unless it is open.
func (g *guest) connect() (err error) {
	if g.dev != nil {
		return nil
	}
	var dev door.Device
	if !g.stays {
		g.gateway = pick(g.dice, g.w.machines...)
	}
	if g.native {
		sel := blockdev.Selection{Name: g.disk.name, Tag: g.tag}
		dev, err = door.OpenNative(g.host, g.gateway.addr, sel, g.client != nil, failover.Config{Timeout: 2 * patience, ProbeTimeout: g.plan.timeout})
	} else {
		ctx, cancel := context.WithTimeout(context.Background(), min(g.timeout(), outage))
		defer cancel()
		if g.w.plan.nvme {
			dev, err = g.nextPath(ctx)
		} else {
			dev, err = door.OpenNBD(ctx, g.host, netip.AddrPortFrom(g.gateway.addr.Addr(), nbdPort), g.export())
		}
	}
	if err != nil {
		g.say(span{}, "cannot open the disk at %s: %v", g.gateway, err)
		if door.IsRefusal(err) {
			g.expect(span{}, "the lock", err)
		}
		time.Sleep(g.upTo(time.Second))
		return err
	}
	g.say(span{}, "has opened the disk at %s", g.gateway)
	if g.dev, g.losses, g.opened = dev, 0, time.Now(); g.native && g.client != nil {
		g.client.Lock()
	}
	return nil
}

func (g *guest) export() string {
	switch {
	case g.tag != "":
		return g.disk.name + "@" + g.tag
	case g.named:
		return g.disk.name + "/client=" + g.name
	}
	return g.disk.name
}

// leave gives the connection up. The sheep may learn of that much later.
func (g *guest) leave(why error) {
	dev, linger := g.dev, pick(g.dice, 0, g.upTo(2*outage))
	if g.dev = nil; g.native || g.w.calm.Load() {
		linger = 0
	}
	if p, ok := dev.(*nvmePath); ok {
		p.Hold() // a host sends nothing on a path that it has given up
	}
	g.say(span{}, "leaves %s, and hangs up after %.1f s: %v", g.gateway, linger.Seconds(), why)
	time.AfterFunc(linger, dev.Abort)
}

// close ends the connection in order.
func (g *guest) close() {
	defer g.dropStandby((*nvmePath).Close)
	if g.dev != nil {
		g.say(span{}, "closes the disk")
		g.locked(func() { g.gone = true })
		g.dev.Close()
		g.dev = nil
	}
}

// work does random work for a while, unless the guest is refused or the faults stop.
func (g *guest) work(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end) && !g.refused && !g.w.calm.Load(); {
		g.step()
	}
}

// briskSteps is the number of steps after which the clients of a disk begin to slow down. That
// bounds the cost of a long run.
const briskSteps = 150

// step does a little random work.
func (g *guest) step() {
	if g.connect() != nil {
		return
	}
	time.Sleep(g.upTo(g.plan.pace) * time.Duration(1+g.steps.Add(1)/briskSteps))
	switch {
	case g.client != nil && g.audited != g.w.crashes.Load() && g.oneIn(2):
		g.audit()
	case g.oneIn(25):
		g.wander()
	case g.client != nil && g.oneIn(g.plan.flushes):
		_, _ = g.flush() // the model has the result
	default:
		_ = g.send(g.randomRequests()...)
	}
}

// audit flushes and reads all cells, before new writes hide what a crash has done.
func (g *guest) audit() {
	crashes := g.w.crashes.Load()
	if _, err := g.flush(); err != nil {
		return
	}
	var reads []request
	for i := range objects {
		reads = append(reads, g.judgedRead(wholeObject(i)))
	}
	if g.send(reads...) == nil {
		g.audited = crashes
	}
}

// wander changes the sheep without need, or lets the way to the sheep stall.
func (g *guest) wander() {
	switch v, ok := g.dev.(*door.Volume); {
	case g.oneIn(2) && !g.w.calm.Load() && !g.w.plan.harmless():
		d := g.upTo(expelAfter)
		g.say(span{}, "does not reach %s for %.1f s", g.gateway, d.Seconds())
		g.w.net.Stall(g.addr, g.gateway.addr, d)
	case ok:
		g.gateway = pick(g.dice, g.w.machines...)
		g.say(span{}, "moves to %s", g.gateway)
		v.Move(g.gateway.addr)
	case g.standby != nil && g.oneIn(2):
		g.swapPaths()
	default:
		g.leave(errors.New("it wants another sheep"))
	}
}

// randomRequests returns a few requests for different cells.
func (g *guest) randomRequests() (requests []request) {
	var taken []span
	for range pick(g.dice, 1, 1, 2, 4) {
		s, trim := randomSpan(g.dice), g.client != nil && g.oneIn(g.plan.trims)
		if trim || g.plan.large && g.oneIn(2) {
			s = wholeObject(s.first / perObject)
		}
		if slices.ContainsFunc(taken, s.overlaps) {
			continue
		}
		taken = append(taken, s)
		switch {
		case trim:
			requests = append(requests, g.change(s, 0, g.oneIn(3) || g.plan.writesThrough))
		case g.client == nil || g.IntN(5) < 2:
			requests = append(requests, g.judgedRead(s))
		case g.oneIn(10):
			requests = append(requests, g.change(s, 0, g.oneIn(3) || g.plan.writesThrough))
		default:
			requests = append(requests, g.change(s, g.model.NewValue(), g.oneIn(3) || g.plan.writesThrough))
		}
	}
	return requests
}

// insist repeats fn on new connections until it succeeds, or the guest is refused. NBD gives
// no reason why it does not open a disk, so a guest that may be blocked ends its attempts too.
func (g *guest) insist(fn func() error) {
	for tries := 1; !g.refused && (g.connect() != nil || fn() != nil); tries++ {
		g.refused = g.refused || g.dev == nil && tries > 2*len(g.w.machines) && g.mayBeRefused()
		time.Sleep(g.upTo(time.Second))
	}
}

// finish writes, flushes and closes, however long that takes, unless the guest is refused.
func (g *guest) finish() {
	g.insist(func() error {
		if err := g.send(g.change(randomSpan(g.dice), g.model.NewValue(), false)); err != nil {
			return err
		}
		for {
			if lost, err := g.flush(); !lost {
				return err
			}
			time.Sleep(g.upTo(time.Second))
		}
	})
	g.close()
}
