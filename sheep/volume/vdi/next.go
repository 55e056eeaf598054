package vdi

import (
	"context"

	"sheepdog/sheep"
)

// Next is the gateway as the Guard sees it.
type Next interface {
	sheep.Objects // ordered per object and range at the owner, forwarded there if that is another node
	sheep.Flusher

	// Exclusive runs fn at the owner, while no other request to ref.ID is in flight.
	// Requests to below bypass the gateway's ordering. fn names part as the Caller of its
	// other requests, so that a drain does not wait for itself. At another gateway
	// Exclusive fails with sheep.ErrNotOwner.
	Exclusive(ctx context.Context, ref sheep.Ref, fn func(part *sheep.Caller, below sheep.Objects) error) error

	// ExclusiveRange is Exclusive for the bytes [from, to) of the object.
	ExclusiveRange(ctx context.Context, ref sheep.Ref, from, to uint64, fn func(part *sheep.Caller, below sheep.Objects) error) error

	// ForwardWrite sends a write that Exclusive refused to WriteOwned of the
	// owner's Guard.
	ForwardWrite(ctx context.Context, ref sheep.Ref, w *sheep.Write) error

	// ForwardUpkeep is ForwardWrite for UpkeepOwned.
	ForwardUpkeep(ctx context.Context, ref sheep.Ref, u sheep.Upkeep) error

	// ForwardDecref sends a release that Exclusive refused to DecrefOwned of
	// the owner's Guard. With uncertain, the owner may have counted it despite the error.
	ForwardDecref(ctx context.Context, ref sheep.Ref, generation, count uint32) (uncertain bool, err error)
}

// A Table is the list of VDIs that the cluster log gives to every node.
type Table interface {
	VDI(id sheep.VDIID) (sheep.VDI, bool)

	// VDIs returns all VDIs, deleted ones included, by ascending number.
	VDIs() []sheep.VDI
}

// A Directory is what the operations need to know of the cluster.
type Directory interface {
	Table
	VDIsNamed(name string) []sheep.VDI // in any order
	UsedBitmap() []byte                // bit v%8 of byte v/8: number v is taken
	LockOf(id sheep.VDIID) sheep.Lock
	Defaults() sheep.Defaults

	// Sync returns when the Directory has caught up with the cluster log.
	Sync(ctx context.Context) error
}

// A Planner logs plans and has them executed. Plans on related disks run one at a time.
type Planner interface {
	Plan(ctx context.Context, scope sheep.Scope, kind uint8, payload []byte) (result []byte, err error)
}

// A Task is a plan to execute. The context that comes with it ends when the turn is lost.
type Task struct {
	Index   uint64 // of the plan in the log
	Kind    uint8
	Payload []byte
	Scope   sheep.Scope
	Retry   bool // another execution may have done a part of it

	// Committed says that another execution may have called Commit.
	Committed bool

	// Grant lets the requests of the task pass to the VDIs that it has frozen.
	Grant sheep.Grant

	// Frozen are the VDIs that other executions have frozen. Reserved are those of other plans.
	Frozen, Reserved []sheep.VDIID

	// Freeze gives this task the ownership of the VDIs until it ends. It returns when
	// the former owners have drained and flushed.
	Freeze func(ctx context.Context, vdis ...sheep.VDIID) error

	// Commit logs that the plan must be finished. stuck is empty, or says what the plan has
	// long been waiting for.
	Commit func(ctx context.Context, stuck string) error
}
