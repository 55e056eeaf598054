package plans

import (
	"context"

	"sheepdog/sheep"
	"sheepdog/sheep/volume/vdi"
)

// A Directory is what the operations need to know of the cluster.
type Directory interface {
	vdi.Table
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
