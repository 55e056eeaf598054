package fanout

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/inflight"
)

// replicas is the layout in which every holder has a whole copy of the object. A write
// needs an answer from every holder, and so a read needs only one. Each method makes one
// attempt in one epoch; retry repeats it.
type replicas struct{ *Fanout }

// read asks the holders one after the other. The first round skips holders that would
// have to fetch the object; the second round makes them fetch it. The error is
// sheep.ErrNoObject only if every holder says so.
func (f replicas) read(ctx context.Context, v *nodes, ref sheep.Ref, p []byte, off uint32) error {
	placed, err := place(v, ref)
	if err != nil {
		return err
	}
	holders := placed.list()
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
func (f replicas) readRepair(ctx context.Context, v *nodes, ref sheep.Ref, lost []int) {
	if len(lost) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, readRepairTimeout)
	defer cancel()
	ref.PeersHaveIt = true
	f.checkCopies(ctx, v, ref, lost)
}

// order sorts the holders for a read: the usual holders before the stand-ins, and in each
// group this node first. The remote holders take turns, to spread the load. A holder that has
// just been slow comes last in its group.
func (f replicas) order(v *nodes, ref sheep.Ref, holders []int) {
	n := v.prefer(ref, holders)
	for _, group := range [...][]int{holders[:n], holders[n:]} {
		remote := group
		if k := slices.Index(group, v.Self); k >= 0 {
			group[0], group[k] = group[k], group[0]
			remote = group[1:]
		}
		if len(remote) > 1 {
			rotate(remote, int(f.rotation.Add(1)%uint32(len(remote))))
		}
		v.shunnedLast(group)
	}
}

// rotate moves the first n elements of s to its end.
func rotate(s []int, n int) {
	slices.Reverse(s[:n])
	slices.Reverse(s[n:])
	slices.Reverse(s)
}

func (f replicas) readFrom(ctx context.Context, v *nodes, i int, ref sheep.Ref, p []byte, off uint32) error {
	inflight.Of(ctx).Asks(v.Epoch, v.Nodes, []int{i}, v.Self)
	began := time.Now()
	err := f.readCopy(ctx, v, i, ref, p, off)
	if err == nil {
		v.shuns[i].note(time.Since(began))
	}
	return err
}

func (f replicas) readCopy(ctx context.Context, v *nodes, i int, ref sheep.Ref, p []byte, off uint32) error {
	if i == v.Self {
		return f.local.Read(ctx, ref, p, off)
	}
	return f.peers.Read(ctx, v.peers[i], ref, p, off)
}

// With at least this many copies, a write does not wait for one holder that has yet to
// fetch the object.
const minCopiesForLaggingWrite = 3

// change runs attempt, which sends a change of ref to all holders, with a new number in ref.
//
// It starts again if a holder recalls the object meanwhile. That holder has compared its copy with
// others that may have lacked the change. So it may have lost a change that it has answered, or have
// found nothing amiss after one that it had no room for. In the second case one repetition suffices,
// because the others have the change by then. change also starts again if another change of the
// object fails meanwhile (numbers.go).
func (f replicas) change(v *nodes, ref *sheep.Ref, attempt func() error) error {
	for refused := false; ; {
		recalls, series := f.local.Recalls(ref.ID), f.numbers.begin(ref, v.run())
		err := attempt()
		recalled := f.local.Recalls(ref.ID) != recalls
		switch {
		case f.numbers.end(series, ref, err == nil && !recalled):
			return nil
		case recalled && !refused && errors.Is(err, sheep.ErrNoSpace):
			refused = true
		case err != nil:
			return err
		}
	}
}

// write sends w to all holders.
func (f replicas) write(ctx context.Context, v *nodes, ref sheep.Ref, w *sheep.Write) error {
	placed, err := placeForWrite(v, ref)
	if err != nil {
		return err
	}
	holders := placed.list()
	if !w.Create {
		f.precheck(ctx, v, ref, holders)
		if len(holders) >= minCopiesForLaggingWrite {
			ref.OnStale = sheep.StaleReject
		}
	}
	var took int
	err = f.change(v, &ref, func() (err error) {
		took, err = f.send(ctx, v, ref, w, holders)
		if took < len(holders) && !sheep.NextEpoch.MayCure(err) {
			more, again := f.sendToStale(ctx, v, ref, w, holders[took:])
			took, err = took+more, sheep.Worse(err, again)
		}
		return err
	})
	if err == nil && !w.Durable {
		f.deferred.note(v, ref, holders[:took])
	}
	return err
}

// sendToStale sends w again to the holders that rejected it, and returns how many of them
// have the data then. A single stale holder only records a dirty range, because at least
// two others have the write. Several stale holders must fetch the object first.
func (f replicas) sendToStale(ctx context.Context, v *nodes, ref sheep.Ref, w *sheep.Write, stale []int) (took int, err error) {
	switch {
	case ref.OnStale != sheep.StaleReject: // they were asked to fetch it, and could not
		return 0, sheep.ErrStaleCopy
	case len(stale) == 1:
		ref.OnStale = sheep.StaleMarkDirty
	default:
		ref.OnStale, took = sheep.StaleSync, len(stale)
	}
	n, err := f.send(ctx, v, ref, w, stale)
	if n < len(stale) {
		err = sheep.Worse(err, sheep.ErrStaleCopy)
	}
	return took, err
}

// send sends w to all holders at once and waits for their answers. It writes the local
// copy last, while the other requests travel. It moves the holders that answered
// sheep.ErrStaleCopy to holders[n:].
//
// If only some holders answer sheep.ErrNoObject, these have lost their copies. They get
// the write again with PeersHaveIt.
func (f replicas) send(ctx context.Context, v *nodes, ref sheep.Ref, w *sheep.Write, holders []int) (n int, err error) {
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
		return lost, sheep.Worse(err, fmt.Errorf("write object %v: %w", ref.ID, sheep.ErrNoObject))
	}
	ref.PeersHaveIt = true
	found, again := f.send(ctx, v, ref, w, holders[n:n+lost])
	return n + found, sheep.Worse(err, again)
}

// arrange sorts the holders into three runs: took the write, has no copy, is stale. Bit k
// of a mask stands for holders[k]. It returns the lengths of the first two runs.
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

// remove removes all copies. The error is sheep.ErrNoObject only if no attempt has found a copy.
func (f replicas) remove(ctx context.Context, v *nodes, ref sheep.Ref) error {
	var found bool
	var absent error
	err := f.change(v, &ref, func() error {
		errs, err := f.askAll(ctx, v, ref, f.local.Remove, f.peers.Remove)
		if err == nil {
			err = removed(errs)
		}
		if found = found || err == nil; errors.Is(err, sheep.ErrNoObject) {
			absent, err = err, nil
		}
		return err
	})
	if err == nil && !found {
		return absent
	}
	return err
}
