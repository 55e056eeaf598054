package fanout

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"sheepdog/gateway/inflight"
	"sheepdog/sheep"
)

// readAny asks the holders one after the other: this node first, and last those
// that stand in for absent nodes. Only if none has the object are those asked again
// that would have to fetch it. An object that no holder has does not exist; any
// other failure of all of them is reported.
func (f *Fanout) readAny(ctx context.Context, v *nodes, ref sheep.Ref, holders []int, p []byte, off uint32) error {
	f.order(v, ref, holders)
	all := len(holders)
	var lost []int
	var failed error
	for _, ref.OnStale = range [...]sheep.OnStale{sheep.StaleReject, sheep.StaleSync} {
		stale := 0
		for _, i := range holders {
			err := f.readFrom(ctx, v, i, ref, p, off)
			switch {
			case err == nil:
				f.readRepair(ctx, v, ref, lost)
				return nil
			case errors.Is(err, sheep.ErrNoObject):
				lost = append(lost, i)
			case ref.OnStale == sheep.StaleReject && errors.Is(err, sheep.ErrStaleCopy):
				holders[stale] = i
				stale++
			default:
				failed = errors.Join(failed, err)
			}
		}
		holders = holders[:stale]
	}
	if len(lost) == all {
		return fmt.Errorf("read object %v: %w", ref.ID, sheep.ErrNoObject)
	}
	return failed
}

// readRepairTimeout bounds how long a finished read waits for its read repair.
const readRepairTimeout = time.Second

// readRepair tells the holders in lost that the object exists. They then fetch it.
func (f *Fanout) readRepair(ctx context.Context, v *nodes, ref sheep.Ref, lost []int) {
	if len(lost) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, readRepairTimeout)
	defer cancel()
	ref.PeersHaveIt = true
	f.checkCopies(ctx, v, ref, lost)
}

// order puts the holders into the order in which a read asks them.
func (f *Fanout) order(v *nodes, ref sheep.Ref, holders []int) {
	n := v.prefer(ref, holders)
	for _, group := range [...][]int{holders[:n], holders[n:]} {
		if k := slices.Index(group, v.Self); k >= 0 {
			group[0], group[k] = group[k], group[0]
			group = group[1:]
		}
		if len(group) > 1 {
			rotate(group, int(f.rotation.Add(1)%uint32(len(group))))
		}
	}
}

// rotate moves the first n elements of s to its end.
func rotate(s []int, n int) {
	slices.Reverse(s[:n])
	slices.Reverse(s[n:])
	slices.Reverse(s)
}

func (f *Fanout) readFrom(ctx context.Context, v *nodes, i int, ref sheep.Ref, p []byte, off uint32) error {
	inflight.Of(ctx).Asks(v.Epoch, v.Nodes, []int{i}, v.Self)
	return f.readCopy(ctx, v, i, ref, p, off)
}

func (f *Fanout) readCopy(ctx context.Context, v *nodes, i int, ref sheep.Ref, p []byte, off uint32) error {
	if i == v.Self {
		return f.local.Read(ctx, ref, p, off)
	}
	return f.peers.Read(ctx, v.peers[i], ref, p, off)
}

// With at least this many copies, a write does not wait for one holder that has yet to
// fetch the object.
const minCopiesForLaggingWrite = 3

// writeAll has all holders take w, and returns those that have.
//
// One holder that has yet to fetch the object does not hold up the write if it is on
// two others at least: it is told of it afterwards, and fetches what they have then.
func (f *Fanout) writeAll(ctx context.Context, v *nodes, ref sheep.Ref, w *sheep.Write, holders []int) (took []int, err error) {
	if w.Create || len(holders) < minCopiesForLaggingWrite {
		return holders, f.sendAll(ctx, v, ref, w, holders)
	}
	ref.OnStale = sheep.StaleReject
	n, err := f.send(ctx, v, ref, w, holders)
	if n == len(holders) || sheep.NextEpoch.MayCure(err) {
		return holders, err
	}
	took, ref.OnStale = holders, sheep.StaleSync
	if n == len(holders)-1 {
		took, ref.OnStale = holders[:n], sheep.StaleMarkDirty
	}
	return took, worse(err, f.sendAll(ctx, v, ref, w, holders[n:]))
}

// sendAll is send to holders who are to take w.
func (f *Fanout) sendAll(ctx context.Context, v *nodes, ref sheep.Ref, w *sheep.Write, holders []int) error {
	n, err := f.send(ctx, v, ref, w, holders)
	if n < len(holders) {
		err = worse(err, sheep.ErrStaleCopy)
	}
	return err
}

// send sends w to the holders at once and waits for all answers. This node's own
// copy comes last: it is written while the others travel. Those whose copies are not
// current, and who say so, are moved behind the others, of which there are n. If some
// have no such object and others have, it is sent to those again, as to somebody who
// has lost it.
func (f *Fanout) send(ctx context.Context, v *nodes, ref sheep.Ref, w *sheep.Write, holders []int) (n int, err error) {
	g := f.group(len(holders))
	g.request = inflight.Of(ctx)
	g.round = g.request.Asks(v.Epoch, v.Nodes, holders, v.Self)
	own := -1
	for k, i := range holders {
		if i == v.Self {
			own = k
			continue
		}
		f.peers.StartWrite(ctx, v.peers[i], ref, w, g.answers[k])
	}
	if own >= 0 {
		f.local.StartWrite(ctx, ref, w, g.answers[own])
	}
	stale, missing, err := g.wait()
	f.groups.Put(g)
	if stale|missing == 0 {
		return len(holders), err
	}
	n, lost := arrange(holders, stale, missing)
	switch {
	case lost == 0 || sheep.NextEpoch.MayCure(err):
		return n, err
	case lost == len(holders):
		return lost, worse(err, fmt.Errorf("write object %v: %w", ref.ID, sheep.ErrNoObject))
	}
	ref.PeersHaveIt = true
	found, again := f.send(ctx, v, ref, w, holders[n:n+lost])
	return n + found, worse(err, again)
}

// arrange orders the holders by their answers: those who took the request, then
// those who miss the object, then those whose copies are not current; the k-th bit
// tells of the k-th holder. It returns how many took it, and how many miss the object.
func arrange(holders []int, stale, missing uint32) (took, lost int) {
	was := slices.Clone(holders)
	holders = holders[:0]
	pick := func(mask uint32) int {
		for k, i := range was {
			if mask&(1<<k) != 0 {
				holders = append(holders, i)
			}
		}
		return len(holders)
	}
	took = pick(^(stale | missing))
	lost = pick(missing) - took
	pick(stale)
	return took, lost
}
