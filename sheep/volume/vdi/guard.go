package vdi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"

	"golang.org/x/sync/semaphore"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
)

var (
	_ sheep.Objects = (*Guard)(nil)
	_ sheep.Flusher = (*Guard)(nil)
)

// A Guard is the link between clients and the gateway. It ignores the policy and size in
// a client's Ref, and takes them from the table of VDIs. It is safe for concurrent use.
type Guard struct {
	*guardState
	caller  *sheep.Caller // nil unless onBehalf has made this Guard
	gateway Next
	next    Next // the gateway, on behalf of caller
}

// guardState is what the Guards of all callers share.
type guardState struct {
	table Table
	cfg   GuardConfig

	shape       inode.Shape // of hyper volumes; set once
	watchers    watchers
	pendingTags pendingTags
	entries     treeWriter
	creations   creations
	releasing   *semaphore.Weighted // what is left of maxReleasing

	noTrashUntil atomic.Int64 // nanoseconds since 1970; until then nothing is kept in the trash
}

// GuardConfig holds the options of a Guard. The zero value works.
type GuardConfig struct {
	// Attributes returns the policy of an attribute if no VDI has the hash of its name
	// as number. nil means three copies.
	Attributes func() sheep.Policy

	// Sync returns when the table has caught up with the cluster log. The Guard calls it
	// before it denies that a VDI exists. It may be nil.
	Sync func(ctx context.Context) error

	// Announce publishes the name and parent of a VDI whose inode a client has created
	// itself.
	Announce func(ctx context.Context, v sheep.VDI) error

	// AllKnown fails while absent nodes may know VDIs that the Table lacks. Such VDIs
	// could have any number and refer to any object. nil means that the Table is
	// complete.
	AllKnown func(ctx context.Context) error

	// Keep copies the first ref.Size bytes of an inode into the trash ref.Trash of its
	// holders. nil switches the trash off.
	Keep func(ctx context.Context, ref sheep.Ref) error

	// Go runs a task that outlives its request. With nil the request runs the task itself.
	Go func(task func(context.Context))

	Log *slog.Logger // nil discards
}

// NewGuard returns the Guard above next.
func NewGuard(next Next, table Table, cfg GuardConfig) *Guard {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.Attributes == nil {
		cfg.Attributes = func() sheep.Policy { return sheep.Replicated(3) }
	}
	if cfg.AllKnown == nil {
		cfg.AllKnown = func(context.Context) error { return nil }
	}
	state := &guardState{table: table, cfg: cfg, shape: inode.DefaultShape(), releasing: semaphore.NewWeighted(maxReleasing)}
	return &Guard{gateway: next, next: next, guardState: state}
}

// Read fills p from offset off of the object. What lies past its end reads as zero. The
// error is sheep.ErrNoObject if the object or its VDI does not exist.
func (g *Guard) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	by := ref.Caller
	ref, _, err := g.resolveFor(ctx, by, ref.ID)
	if err != nil {
		return noObject(err)
	}
	if inside := uint64(ref.Size) - min(uint64(off), uint64(ref.Size)); uint64(len(p)) > inside {
		clear(p[inside:])
		p, off = p[:inside], min(off, ref.Size)
	}
	ref.Caller = by
	return g.next.Read(ctx, ref, p, off)
}

// Write changes or creates the object. It refuses changes to a snapshot with
// sheep.ErrReadOnly. WriteOwned describes writes to inodes.
//
// A leaf written to proto.BTreeInbox updates the tree of a hyper volume. An entry with
// the VDI's own number adds an existing object; an entry with 0 releases one.
func (g *Guard) Write(ctx context.Context, ref sheep.Ref, w *sheep.Write) error {
	id, by := ref.ID, ref.Caller
	if w.Create || id.Kind() != sheep.KindData {
		g = g.onBehalf(by) // an overwrite is one request, and saves this allocation
	}
	ref, v, err := g.resolveFor(ctx, by, id)
	switch {
	case err != nil && !w.Create:
		return noObject(err)
	case err != nil:
		return err
	}
	if uint64(w.Off)+uint64(w.Len()) > uint64(ref.Size) {
		return fmt.Errorf("%w: %d bytes at %d of object %v", sheep.ErrInvalid, w.Len(), w.Off, id)
	}
	if k := id.Kind(); v.Snapshot && k != sheep.KindAttr && (k != sheep.KindInode || w.Create) {
		return sheep.ErrReadOnly
	}
	switch id.Kind() {
	case sheep.KindInode:
		if w.Create {
			return g.createInode(ctx, v, ref, w)
		}
		return g.writeInode(ctx, v, ref, w)
	case sheep.KindData:
		if !v.Hyper && id.Index() >= proto.MaxMapEntries {
			return fmt.Errorf("%w: object %v is beyond the map", sheep.ErrInvalid, id)
		}
		if v.Deleted {
			return sheep.ErrNoVDI
		}
	case sheep.KindBTree:
		switch {
		case isInbox(v, id):
			return g.writeInbox(ctx, v, w)
		case v.Hyper && w.Create && w.From == nil:
			return g.createNode(ctx, v, ref, w)
		case v.Hyper && w.From == nil:
			return g.writeNode(ctx, v, ref, w)
		}
	case sheep.KindVMState:
		if v.Deleted {
			return sheep.ErrNoVDI
		}
	}
	if w.From != nil {
		source, _, err := g.resolve(ctx, w.From.ID)
		if err != nil {
			return noObject(err)
		}
		copied := *w
		copied.From = &source
		w = &copied
	}
	if id.Kind() == sheep.KindData && w.Create {
		return g.createData(ctx, ref, w)
	}
	ref.Caller = by
	return g.next.Write(ctx, ref, w)
}

// Remove removes the object without counting references. It refuses the inode of an
// existing VDI with sheep.ErrInvalid, and a part of a snapshot with sheep.ErrReadOnly.
func (g *Guard) Remove(ctx context.Context, ref sheep.Ref) error {
	g, id := g.onBehalf(ref.Caller), ref.ID
	ref, v, err := g.resolve(ctx, id)
	if err != nil {
		return noObject(err)
	}
	if id.Kind() == sheep.KindInode && !v.Deleted && v.Name != "" {
		return fmt.Errorf("%w: the inode of VDI %v can only be deleted with it", sheep.ErrInvalid, v.ID)
	}
	if k := id.Kind(); (k == sheep.KindData || k == sheep.KindLedger) && !live(v) { // others may share the object
		if err := g.cfg.AllKnown(ctx); err != nil {
			return fmt.Errorf("remove object %v: %w", id, err)
		}
	}
	if used, err := g.inSnapshot(ctx, v, id); used || err != nil {
		return fmt.Errorf("remove object %v: %w", id, cmp.Or(err, sheep.ErrReadOnly))
	}
	if id.Kind() == sheep.KindData && !live(v) { // a head may reuse the id, so its objects skip the trash
		ref.Trash = g.familyOf(ctx, g.next, v)
	}
	return g.next.Remove(ctx, ref)
}

// Discard clears the slot of a data object, and so releases the object that the slot
// names. The range then reads as zeroes, even if a parent has data there. The change is
// durable on return. A snapshot refuses it with sheep.ErrReadOnly.
func (g *Guard) Discard(ctx context.Context, ref sheep.Ref) error {
	g, id := g.onBehalf(ref.Caller), ref.ID
	_, v, err := g.resolve(ctx, id)
	switch {
	case err != nil:
		return err
	case v.Hyper && id.Kind() == sheep.KindData:
		none := proto.BTreeNode{Depth: proto.BTreeLeafDepth, Entries: []proto.BTreeEntry{{Index: id.Index()}}}
		return g.writeInbox(ctx, v, &sheep.Write{Data: none.Append(nil)})
	case id.Kind() != sheep.KindData || id.Index() >= proto.MaxMapEntries:
		return fmt.Errorf("%w: discard object %v", sheep.ErrInvalid, id)
	}
	return g.writeInode(ctx, v, v.Ref(sheep.InodeObject(v.ID)), &sheep.Write{
		Off: inode.SlotOffset(id.Index()), Zero: proto.MapEntrySize, Durable: true,
	})
}

// Flush returns nil when every write to vdi that was answered is durable. An unknown VDI
// has no such writes, and is no error.
func (g *Guard) Flush(ctx context.Context, vdi sheep.VDIID) error {
	switch _, _, err := g.resolve(ctx, sheep.InodeObject(vdi)); {
	case errors.Is(err, sheep.ErrNoVDI):
		return nil
	case err != nil:
		return err
	}
	return g.next.Flush(ctx, vdi)
}

// Decref counts a release of the data object that id, or the ledger id, names. If an owner
// may have counted it, the retry asks for a recount. A mere refusal must not cause one,
// because a recount misses the releases that run beside it, and the object then leaks.
func (g *Guard) Decref(ctx context.Context, ref sheep.Ref, generation, count uint32) error {
	g = g.onBehalf(ref.Caller)
	ref, _, err := g.resolve(ctx, ref.ID.Data())
	if err != nil {
		return noObject(err)
	}
	return atOwner(ctx,
		func() error { return g.DecrefOwned(ctx, ref, generation, count) },
		func() error {
			uncertain, err := g.next.ForwardDecref(ctx, ref, generation, count)
			if uncertain {
				generation, count = recount, 0
			}
			return err
		})
}

// atOwner runs local, or forward if another gateway is the owner. It repeats that while
// the ownership moves. The loop does not spin: both functions wait for the log before
// they return sheep.ErrNotOwner.
func atOwner(ctx context.Context, local, forward func() error) error {
	for {
		err := local()
		if errors.Is(err, sheep.ErrNotOwner) {
			err = forward()
		}
		if !errors.Is(err, sheep.ErrNotOwner) {
			return err
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
}

// resolve looks up the VDI that id belongs to and completes the reference. A client that
// has come from another gateway may know of a VDI before this one does.
func (g *Guard) resolve(ctx context.Context, id sheep.ObjectID) (sheep.Ref, sheep.VDI, error) {
	return g.resolveFor(ctx, g.caller, id)
}

// resolveFor is resolve for a caller that may not be g's. The reference names no caller.
func (g *Guard) resolveFor(ctx context.Context, by *sheep.Caller, id sheep.ObjectID) (sheep.Ref, sheep.VDI, error) {
	v, ok := g.table.VDI(id.VDI())
	if !ok && id.Kind() != sheep.KindAttr && g.cfg.Sync != nil {
		if err := g.cfg.Sync(by.Waiting(ctx)); err != nil {
			return sheep.Ref{}, sheep.VDI{}, fmt.Errorf("object %v: %w", id, err)
		}
		v, ok = g.table.VDI(id.VDI())
	}
	switch {
	case ok:
		return v.Ref(id), v, nil
	case id.Kind() == sheep.KindAttr:
		v = sheep.VDI{ID: id.VDI(), Policy: g.cfg.Attributes()}
		return v.Ref(id), v, nil
	}
	return sheep.Ref{}, sheep.VDI{}, fmt.Errorf("object %v: %w", id, sheep.ErrNoVDI)
}

// noObject turns a missing VDI into a missing object, as clients of object requests
// expect.
func noObject(err error) error {
	if errors.Is(err, sheep.ErrNoVDI) {
		return sheep.ErrNoObject
	}
	return err
}
