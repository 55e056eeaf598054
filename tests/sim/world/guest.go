package world

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"sheepdog/sheep/blockdev"
	"sheepdog/sheep/sheeptest/memnet"
	"sheepdog/tests/sim/model"
)

var errTimeout = errors.New("no answer in time")

// A guest is a client of one disk, on a machine of its own. Over NBD it gives a connection up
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

	dev     device // nil while it has no connection
	gateway *machine
}

func (d *disk) newGuest(role string, writes bool) *guest {
	g := &guest{disk: d, name: fmt.Sprintf("%s.%s%d", d.name, role, d.guests.Add(1)), native: d.plan.native}
	g.dice = d.w.plan.rand(g.name)
	g.host, g.addr = d.w.newHost()
	if writes {
		g.client = d.model.NewClient()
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
	var dev device
	g.gateway = pick(g.dice, g.w.machines...)
	if g.native {
		sel := blockdev.Selection{Name: g.disk.name, Tag: g.tag}
		dev, err = openVolume(g.host, g.gateway, sel, g.client != nil, g.plan.timeout)
	} else {
		ctx, cancel := context.WithTimeout(context.Background(), min(g.timeout(), outage))
		defer cancel()
		dev, err = openNBD(ctx, g.host, g.gateway, g.export())
	}
	if err != nil {
		g.say(span{}, "cannot open the disk at %s: %v", g.gateway, err)
		time.Sleep(g.upTo(time.Second))
		return err
	}
	g.say(span{}, "has opened the disk at %s", g.gateway)
	g.dev = dev
	return nil
}

func (g *guest) export() string {
	if g.tag != "" {
		return g.disk.name + "@" + g.tag
	}
	return g.disk.name
}

// leave gives the connection up. The sheep may learn of that much later.
func (g *guest) leave(why error) {
	dev, linger := g.dev, pick(g.dice, 0, g.upTo(2*outage))
	if g.dev = nil; g.native || g.w.calm.Load() {
		linger = 0
	}
	g.say(span{}, "leaves %s, and hangs up after %.1f s: %v", g.gateway, linger.Seconds(), why)
	time.AfterFunc(linger, dev.abort)
}

// close ends the connection in order.
func (g *guest) close() {
	if g.dev != nil {
		g.say(span{}, "closes the disk")
		g.dev.close()
		g.dev = nil
	}
}

// A request is sent by do. The guest calls either answered with the result, or givenUp.
type request struct {
	do       func(device) error
	answered func(error)
	givenUp  func()
}

// send sends requests at once, and waits for their answers. After an error or a time-out it
// leaves the connection, and returns that error.
func (g *guest) send(requests ...request) (failed error) {
	type answer struct {
		i   int
		err error
	}
	answers, dev := make(chan answer, len(requests)), g.dev
	for i, r := range requests {
		go func() { answers <- answer{i, r.do(dev)} }()
	}
	var timeout <-chan time.Time
	if !g.native {
		timeout = time.After(g.timeout())
	}
	done := make([]bool, len(requests))
	for waiting := len(requests); waiting > 0; waiting-- {
		select {
		case a := <-answers:
			requests[a.i].answered(a.err)
			done[a.i], failed = a.err == nil, errors.Join(failed, a.err)
		case <-timeout:
			waiting, failed = 0, errors.Join(failed, errTimeout)
		}
	}
	for i, r := range requests {
		if !done[i] && r.givenUp != nil {
			r.givenUp()
		}
	}
	if failed != nil {
		g.leave(failed)
	}
	return failed
}

// expect fails the run unless the cluster may answer with err.
func (g *guest) expect(s span, what string, err error) {
	g.say(s, "%s: %v", what, err)
	switch {
	case isDisconnect(err), isFull(err) && g.w.wasFull.Load():
	case isIOError(err) && g.mayHalt():
	case g.client == nil && g.replacements.Load() > 0: // a reader's disk may be gone
	default:
		g.fail(s, "%s ends with an error that waiting would have avoided: %v", what, err)
	}
}

// read returns a read that passes the values to found.
func (g *guest) read(s span, found func([]model.Value)) request {
	p := make([]byte, s.length())
	return request{
		do: func(dev device) error { return dev.read(p, s.offset()) },
		answered: func(err error) {
			if err != nil {
				g.expect(s, "the read of "+s.String(), err)
				return
			}
			values, err := s.decode(p)
			if err != nil {
				g.fail(s, "%v", err)
			}
			found(values)
		},
	}
}

// judgedRead returns a read of the head.
func (g *guest) judgedRead(s span) request {
	r, began := g.model.Read(), time.Now()
	return g.read(s, func(values []model.Value) {
		r.Done()
		g.say(s, "has read %v from %v at %s in %.4f s", values, s, g.gateway, time.Since(began).Seconds())
		g.judge(r, s, values)
	})
}

func (g *guest) judge(r *model.Read, s span, values []model.Value) {
	for i, value := range values {
		if err := r.Found(s.first+i, value); err != nil {
			g.fail(span{s.first + i, 1}, "%v", err)
		}
	}
}

// change returns a write, or a zeroing if value is 0.
func (g *guest) change(s span, value model.Value, writeThrough bool) request {
	what := fmt.Sprintf("the write of %d to %v", value, s)
	if writeThrough {
		what += " (FUA)"
	}
	g.say(s, "sends %s to %s", what, g.gateway)
	ch := g.client.Change(s.first, slices.Repeat([]model.Value{value}, s.n), writeThrough)
	return request{
		do: func(dev device) error {
			switch {
			case value != 0:
				return dev.write(s.encode(value), s.offset(), writeThrough)
			case s.n == perObject:
				return dev.zero(s.offset(), 1<<objectShift, writeThrough)
			}
			return dev.zero(s.offset(), s.length(), writeThrough)
		},
		answered: func(err error) {
			if err != nil {
				g.expect(s, what, err)
			} else if g.say(s, "%s is answered", what); ch.Done() != nil {
				g.fail(s, "%s has succeeded, but its client had been detached", what)
			}
		},
		givenUp: ch.GiveUp,
	}
}

// flush returns an error unless a flush has been answered. That answer may be a loss.
func (g *guest) flush() (lost bool, err error) {
	f, began := g.client.Flush(), time.Now()
	var result error
	err = g.send(request{
		do: func(dev device) error {
			if result = dev.flush(); isIOError(result) {
				return nil // the connection is sound
			}
			return result
		},
		answered: func(err error) {
			switch lost = isIOError(result); {
			case lost:
				g.say(span{}, "the flush reports lost writes: %v", result)
				if err := f.Lost(); err != nil && !g.mayHalt() {
					g.fail(span{}, "%v", err)
				}
			case err != nil:
				g.expect(span{}, "the flush", err)
			default:
				g.say(span{}, "has flushed at %s in %.4f s", g.gateway, time.Since(began).Seconds())
				f.Done()
			}
		},
	})
	return lost, err
}

// step does a little random work.
func (g *guest) step() {
	if g.connect() != nil {
		return
	}
	time.Sleep(g.upTo(g.plan.pace))
	switch {
	case g.oneIn(25):
		g.wander()
	case g.client != nil && g.oneIn(g.plan.flushes):
		_, _ = g.flush() // the model has the result
	default:
		_ = g.send(g.randomRequests()...)
	}
}

// wander changes the sheep without need, or lets the way to the sheep stall.
func (g *guest) wander() {
	switch v, ok := g.dev.(*volume); {
	case g.oneIn(2) && !g.w.calm.Load() && !g.w.plan.harmless():
		d := g.upTo(expelAfter)
		g.say(span{}, "does not reach %s for %.1f s", g.gateway, d.Seconds())
		g.w.net.Stall(g.addr, g.gateway.addr, d)
	case ok:
		g.gateway = pick(g.dice, g.w.machines...)
		g.say(span{}, "moves to %s", g.gateway)
		v.failover.Move(g.gateway.addr.String())
	default:
		g.leave(errors.New("it wants another sheep"))
	}
}

// randomRequests returns a few requests for different cells.
func (g *guest) randomRequests() (requests []request) {
	var taken []span
	for range pick(g.dice, 1, 1, 2, 4) {
		s := randomSpan(g.dice)
		if slices.ContainsFunc(taken, s.overlaps) {
			continue
		}
		taken = append(taken, s)
		switch {
		case g.client == nil || g.IntN(5) < 2:
			requests = append(requests, g.judgedRead(s))
		case g.oneIn(8) || s.n == perObject && g.oneIn(2):
			requests = append(requests, g.change(s, 0, g.oneIn(3)))
		default:
			requests = append(requests, g.change(s, g.model.NewValue(), g.oneIn(3)))
		}
	}
	return requests
}

// insist repeats fn on new connections until it succeeds.
func (g *guest) insist(fn func() error) {
	for g.connect() != nil || fn() != nil {
		time.Sleep(g.upTo(time.Second))
	}
}

// finish writes, flushes and closes, however long that takes.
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
