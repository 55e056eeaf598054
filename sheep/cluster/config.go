package cluster

import (
	"context"
	"log/slog"
	"time"

	"sheepdog/sheep"
)

// Config is what a Cluster needs. Node, Driver, Hooks and Executor are required.
type Config struct {
	// Node is this node with its configured vnodes. 0 vnodes make it a gateway. Under
	// automatic weights, its Space decides instead of any other number.
	Node sheep.Node

	// FixedVNodes is set if the operator gave the number of vnodes. A cluster admits
	// either only such nodes or only nodes with automatic weights.
	FixedVNodes bool

	// Incarnation is drawn at random if it is zero.
	Incarnation sheep.Incarnation

	// HealDelay is how long recovery waits for an absent node, until SetHealDelay
	// overrides it. It must be the same on all nodes.
	HealDelay time.Duration

	// StartTimeout is how long a restarting cluster waits for members that it can do
	// without. It counts from the latest join. 0 means 20 s.
	StartTimeout time.Duration

	// ProposalTook gets the time until this node has applied each of its proposals. It may be nil.
	ProposalTook func(time.Duration)

	// Changes returns another number after each durable change of Store. If it is nil, the store
	// keeps no lineage.
	Changes func() uint64

	History  History
	Store    Store // nil keeps no tables
	Driver   Driver
	Hooks    Hooks
	Executor Executor
	Health   func() error // see Self; may be nil
	Log      *slog.Logger // nil discards
}

// Hooks let the log act on the node. The goroutine that applies the log calls them one at
// a time, in log order. A slow hook delays the node, and a hook that waits for a proposal
// deadlocks. Lookups in a hook see the state after the entry.
type Hooks interface {
	// Install receives every new view before View returns it. If epochChanged is set, it
	// must record the epoch and its EpochTime durably. That also happens while the cluster
	// waits, when another member brings a newer epoch. An error ends Run.
	Install(v *View, epochChanged bool) error

	// Format must wipe the store and record s. It precedes Install when the cluster is
	// formatted, and when an unformatted node joins a running cluster. An error ends Run.
	Format(s Settings) error

	// Ownership tells every node that the owner of a VDI has changed. The zero Ownership
	// means no owner. A joining node gets a call for each owned VDI. Ownership must not
	// block.
	//
	// If new is Draining and old was an active ownership, the gateway old.Owner must
	// drain. It stops admitting requests, waits for those in flight, flushes, and calls
	// Drained with the old generation.
	Ownership(vid sheep.VDIID, old, new Ownership)

	// Stop is called at most once: the cluster shuts down (sheep.ErrShutdown),
	// or this node was refused or expelled. After a shutdown Run goes on until
	// its context is cancelled, otherwise it returns the reason.
	Stop(reason error)
}

// An Executor runs plans.
type Executor interface {
	// Execute runs the plan of t. The result goes to the caller of Plan. All members apply
	// the changes in one step, even if err is not nil.
	//
	// With t.Retry, an unknown part of the plan has already run. Either another node had
	// the turn, or Execute returned sheep.ErrCluster, which does not end a plan.
	//
	// One plan runs at a time in the whole cluster. An executor that has lost its turn may
	// notice that late. Its writes carry the generation of t.Freeze, so the holders refuse
	// them.
	Execute(ctx context.Context, t *Turn) (result []byte, changes []sheep.VDIChange, err error)
}
