package plans

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/volume/vdi"
)

// A plan holds its disk, so it must not wait for an absent node as a client's request does.
// It gives up when one of its requests has had no answer for the patience. What it leaves
// behind is at most a leak: an inode without a name, counts that are too high, objects to
// release. Before a write that leaves more than that, the plan commits. From then on it can
// only wait, and tells the cluster so.

// patience is longer than the cluster needs to expel a node that hangs.
const patience = 30 * time.Second

// haltPause lies between two attempts while the cluster has too few nodes.
const haltPause = time.Second

// A progress watches the waits of one execution of a plan.
type progress struct {
	task   Task
	began  time.Time
	giveUp context.CancelCauseFunc // ends the context of the execution
	stuck  func(reason string)

	mu        sync.Mutex
	committed bool     // guarded by mu
	waits     []*stall // guarded by mu; oldest first
	gaveUp    error    // guarded by mu
}

// A stall is a step that has not ended.
type stall struct {
	id     sheep.ObjectID // 0 if the step is no request to an object
	reason string
	since  time.Time
}

func (w *stall) String() string {
	if w.reason != "" {
		return w.reason
	}
	return fmt.Sprintf("object %v, which may be on an absent node (dog node recovery waiting)", w.id)
}

// await watches a step until the caller calls done. A nil progress watches nothing.
func (p *progress) await(id sheep.ObjectID, reason string) (done func()) {
	if p == nil {
		return func() {}
	}
	w := &stall{id, reason, time.Now()}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waits = append(p.waits, w)
	timer := time.AfterFunc(patience, func() { p.expire(w) })
	return func() {
		timer.Stop()
		p.mu.Lock()
		defer p.mu.Unlock()
		p.waits = slices.DeleteFunc(p.waits, func(other *stall) bool { return other == w })
	}
}

func (p *progress) expire(w *stall) {
	p.mu.Lock()
	committed := p.committed
	if !committed && p.gaveUp == nil {
		p.gaveUp = &sheep.StallError{Reason: fmt.Sprintf("the operation was abandoned after waiting %v for %v", patience, w)}
		p.giveUp(p.gaveUp)
	}
	p.mu.Unlock()
	if committed {
		p.stuck(w.String())
	}
}

// Commit implements vdi.Plan.
func (p *progress) Commit(ctx context.Context) error {
	p.setCommitted(true)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return p.task.Commit(ctx, "")
}

// Uncommit implements vdi.Plan.
func (p *progress) Uncommit() { p.setCommitted(false) }

func (p *progress) setCommitted(on bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.committed = on
}

// givenUp returns why the plan was given up, or nil.
func (p *progress) givenUp() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.gaveUp
}

// freeze is Task.Freeze under watch.
func (p *progress) freeze(ctx context.Context, vdis ...sheep.VDIID) error {
	defer p.await(0, "the requests that clients have in flight (dog node slow)")()
	return p.task.Freeze(ctx, vdis...)
}

// retryWhileHalted repeats an idempotent step while it fails with sheep.ErrHalt.
func (p *progress) retryWhileHalted(ctx context.Context, step func(context.Context) error) error {
	return p.retry(ctx, step, "more nodes", sheep.ErrHalt)
}

// insist is retryWhileHalted for a write after the commit, which also waits for space. Some copies may
// have that write already, so the plan cannot end without it.
func (p *progress) insist(ctx context.Context, step func(context.Context) error) error {
	return p.retry(ctx, step, "more nodes, or free space", sheep.ErrHalt, sheep.ErrNoSpace)
}

// retry repeats step while it fails with one of the errors. cure says what ends them.
func (p *progress) retry(ctx context.Context, step func(context.Context) error, cure string, errs ...error) error {
	err := step(ctx)
	if !sheep.IsAny(err, errs...) {
		return err
	}
	defer p.await(0, cure+" (dog cluster health)")()
	for sheep.IsAny(err, errs...) {
		select {
		case <-time.After(haltPause):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		err = step(ctx)
	}
	return err
}

// watched passes the requests of a plan to the gateway, under watch.
type watched struct {
	vdi.Next
	progress *progress
}

func (w watched) Read(ctx context.Context, ref sheep.Ref, buf []byte, off uint32) error {
	defer w.progress.await(ref.ID, "")()
	return w.Next.Read(ctx, ref, buf, off)
}

func (w watched) Write(ctx context.Context, ref sheep.Ref, data *sheep.Write) error {
	defer w.progress.await(ref.ID, "")()
	return w.Next.Write(ctx, ref, data)
}

func (w watched) Remove(ctx context.Context, ref sheep.Ref) error {
	defer w.progress.await(ref.ID, "")()
	return w.Next.Remove(ctx, ref)
}

func (w watched) Exclusive(ctx context.Context, ref sheep.Ref, fn func(*sheep.Caller, sheep.Objects) error) error {
	defer w.progress.await(ref.ID, "")()
	return w.Next.Exclusive(ctx, ref, fn)
}

func (w watched) ForwardWrite(ctx context.Context, ref sheep.Ref, data *sheep.Write) error {
	defer w.progress.await(ref.ID, "")()
	return w.Next.ForwardWrite(ctx, ref, data)
}

func (w watched) ForwardDecref(ctx context.Context, ref sheep.Ref, generation, count uint32) (bool, error) {
	defer w.progress.await(ref.ID, "")()
	return w.Next.ForwardDecref(ctx, ref, generation, count)
}
