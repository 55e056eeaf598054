package inflight

import (
	"context"
	"slices"

	"sheepdog/sheep"
)

// Objects is the link behind a Tracker.
type Objects interface {
	sheep.Objects
	sheep.Flusher
}

// A Tracker keeps each request in its Table while the next link serves it.
type Tracker struct {
	table *Table
	next  Objects
}

var _ Objects = Tracker{}

// Track returns a Tracker in front of next.
func (t *Table) Track(next Objects) Tracker { return Tracker{t, next} }

// Read implements sheep.Objects. The deadline cancels a read.
func (t Tracker) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	r := t.table.enter(ctx, ref.Caller, Read, ref.ID)
	ref.Caller = &r.caller
	return t.table.done(r, t.next.Read(r, ref, p, off))
}

// Write implements sheep.Objects. A write that has begun outlives its deadline, with a
// copy of w.
func (t Tracker) Write(ctx context.Context, ref sheep.Ref, w *sheep.Write) error {
	r := t.table.enter(ctx, ref.Caller, Write, ref.ID)
	ref.Caller = &r.caller
	if r.limit.duration == 0 {
		return t.table.done(r, t.next.Write(r, ref, w))
	}
	own := cloneWrite(w)
	return t.table.detach(r, len(own.Data), func() error { return t.next.Write(r, ref, own) })
}

func cloneWrite(w *sheep.Write) *sheep.Write {
	own := *w
	own.Data = slices.Clone(w.Data)
	if w.From != nil {
		own.From = new(*w.From)
	}
	return &own
}

// Remove implements sheep.Objects.
func (t Tracker) Remove(ctx context.Context, ref sheep.Ref) error {
	return t.Change(ctx, Remove, ref, t.next.Remove)
}

// Change tracks a change that sheep.Objects has no method for. fn may go on after the
// deadline has made Change return.
func (t Tracker) Change(ctx context.Context, op Op, ref sheep.Ref, fn func(context.Context, sheep.Ref) error) error {
	r := t.table.enter(ctx, ref.Caller, op, ref.ID)
	ref.Caller = &r.caller
	if r.limit.duration == 0 {
		return t.table.done(r, fn(r, ref))
	}
	return t.table.detach(r, 0, func() error { return fn(r, ref) })
}

// Flush implements sheep.Flusher for a flush that no client waits for.
func (t Tracker) Flush(ctx context.Context, vdi sheep.VDIID) error { return t.FlushFor(ctx, nil, vdi) }

// FlushFor flushes on behalf of a client. The deadline cancels a flush.
func (t Tracker) FlushFor(ctx context.Context, by *sheep.Caller, vdi sheep.VDIID) error {
	r := t.table.enter(ctx, by, Flush, sheep.InodeObject(vdi))
	return t.table.done(r, t.next.Flush(r, vdi))
}
