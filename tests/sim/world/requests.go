package world

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"sheepdog/tests/sim/door"
	"sheepdog/tests/sim/model"
)

var errTimeout = errors.New("no answer in time")

// A request is sent by do. The guest calls either answered with the result, or givenUp.
type request struct {
	do       func(door.Device) error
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
	if failed != nil && (!g.native || g.client == nil) { // a new Failover would be a new client
		g.leave(failed)
	}
	return failed
}

// expect fails the run unless the cluster may answer with err.
func (g *guest) expect(s span, what string, err error) {
	g.say(s, "%s: %v", what, err)
	switch {
	case door.IsDisconnect(err), door.IsFull(err) && g.w.wasFull.Load():
	case door.IsRefusal(err) && g.mayBeRefused():
		g.refused = true
	case door.IsRefusal(err):
		g.fail(s, "%s is refused without a reason: %v", what, err)
	case door.IsIOError(err) && g.mayHalt():
	case g.client == nil && g.replacements.Load() > 0: // a reader's disk may be gone
	default:
		g.fail(s, "%s ends with an error that waiting would have avoided: %v", what, err)
	}
}

// read returns a read that passes the values to found.
func (g *guest) read(s span, found func([]model.Value)) request {
	p := make([]byte, s.length())
	return request{
		do: func(dev door.Device) error { return dev.Read(p, s.offset()) },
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
		if !g.native || !g.mayBeRefused() { // a volume trusts its map until it hears that its lock is lost
			g.judge(r, s, values)
		}
	})
}

func (g *guest) judge(r *model.Read, s span, values []model.Value) {
	g.noteFailedPushes()
	for i, value := range values {
		if err := r.Found(s.first+i, value); err != nil {
			g.w.fail(about{disk: g.disk.name, cells: span{s.first + i, 1}, value: value}, "%s: %v", g.name, err)
		}
	}
}

// slowChange is the time after which the watchers look at a change that has no answer.
const slowChange = 10 * time.Millisecond

// change returns a write, or a zeroing if value is 0.
func (g *guest) change(s span, value model.Value, writeThrough bool) request {
	what := fmt.Sprintf("the write of %d to %v", value, s)
	if writeThrough {
		what += " (FUA)"
	}
	g.w.record(about{disk: g.disk.name, cells: s, value: value}, g.name, "sends %s to %s", what, g.gateway)
	ch, began := g.client.Change(s.first, slices.Repeat([]model.Value{value}, s.n), writeThrough), time.Now()
	return request{
		do: func(dev door.Device) error {
			defer time.AfterFunc(slowChange, func() { g.announce(s) }).Stop()
			switch {
			case value != 0:
				return dev.Write(s.encode(value), s.offset(), writeThrough)
			case s.n == perObject:
				return dev.Zero(s.offset(), 1<<objectShift, writeThrough)
			}
			return dev.Zero(s.offset(), s.length(), writeThrough)
		},
		answered: func(err error) {
			if err != nil {
				g.expect(s, what, err)
				return
			}
			g.say(s, "%s is answered", what)
			if value == 0 && g.isOusted() {
				return // the trim of a hole needs no right to the disk; the model still forbids any effect
			}
			if err := errors.Join(ch.Done(), g.admitted(began)); err != nil {
				g.fail(s, "%s has succeeded: %v", what, err)
			}
			g.announce(s)
			offer(g.w.changed, g.gateway)
		},
		givenUp: ch.GiveUp,
	}
}

// flush returns an error unless a flush has been answered. That answer may be a loss.
func (g *guest) flush() (lost bool, err error) {
	f, began := g.client.Flush(), time.Now()
	var result error
	err = g.send(request{
		do: func(dev door.Device) error {
			if result = dev.Flush(); door.IsIOError(result) {
				return nil // the connection is sound
			}
			return result
		},
		answered: func(err error) {
			switch lost = door.IsIOError(result); {
			case lost:
				g.say(span{}, "the flush reports lost writes: %v", result)
				g.noteFailedPushes()
				g.judgeLoss(f)
			case err != nil:
				g.expect(span{}, "the flush", err)
			default:
				g.say(span{}, "has flushed at %s in %.4f s", g.gateway, time.Since(began).Seconds())
				f.Done()
				offer(g.w.changed, g.gateway)
				g.losses = 0
			}
		},
	})
	return lost, err
}

// maxLosses bounds the flushes in a row that may fail after the faults. The owner and the log
// each report a loss, and the client's own replay may have one too.
const maxLosses = 3

// judgeLoss fails the run if the guest should not have heard of a loss. A guest without a name
// hears of one again, unless it had changed the disk on the connection that got the error.
func (g *guest) judgeLoss(f model.Flush) {
	if g.onlooker {
		g.client.Doubt()
	}
	g.locked(func() { g.onlooker = !g.named && !g.native && !g.w.plan.nvme && g.lastChange.Before(g.opened) })
	verdict := f.Lost()
	if g.w.calm.Load() {
		g.losses++
	}
	switch {
	case g.mayHalt(), g.native && g.mayBeRefused(): // these flushes fail for other reasons
		g.refused = g.refused || g.native && g.dev.(*door.Volume).Lock().Err() != nil
	case verdict != nil:
		g.fail(span{}, "%v", verdict)
	case g.losses > maxLosses:
		g.fail(span{}, "%d flushes in a row report lost writes", g.losses)
	}
}
