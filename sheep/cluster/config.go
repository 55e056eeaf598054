package cluster

import (
	"context"
	"log/slog"
	"time"

	"sheepdog/sheep"
)

// The cluster flags, as the wire and stores have them: never renumber.
const (
	FlagStrict    uint16 = 0x01 // refuse writes with fewer zones than copies
	FlagDiskMode  uint16 = 0x02 // vnodes per disk; not supported
	FlagAutoVNode uint16 = 0x04 // weights follow the nodes' space
	FlagLocks     uint16 = 0x08 // LOCK_VDI locks
	FlagRecycle   uint16 = 0x10 // numbers of deleted VDIs are used again
	FlagAvoidFull uint16 = 0x20 // no recovery that would fill disks

	flagNoParity uint16 = 0x100 // ours: see View.MinParity
)

// Settings are the parameters that a cluster gets at its format.
type Settings struct {
	Ctime      uint64 // creation stamp: seconds<<32 | nanoseconds; 0 if never formatted
	Copies     uint8
	CopyPolicy uint8
	BlockShift uint8
	Flags      uint16
	Store      string // name of the store's layout, at most 15 bytes
}

// Policy returns the cluster's default redundancy: one copy before the format.
func (s Settings) Policy() sheep.Policy {
	p, err := sheep.PolicyFromWire(s.Copies, s.CopyPolicy)
	if err != nil {
		return sheep.Replicated(1)
	}
	return p
}

// A History is what this node's store remembers of the cluster. The zero value
// is that of a store that was never formatted.
type History struct {
	Epoch    sheep.Epoch // the newest epoch in the store
	Nodes    []sheep.Node
	Time     time.Time // of that epoch
	Settings Settings
	Forced   sheep.Epoch // the newest forced epoch known, 0 if none or not recorded
	Healed   sheep.Epoch // the newest epoch known that all its members were complete for
	VDIs     []KnownVDI  // of the inodes in the store, each VDI once
	Limits   Limits
	Lineage  Lineage

	Attachments AttachmentTable
}

// A KnownVDI is a VDI as one store's copy of its inode describes it.
type KnownVDI struct {
	VDI   sheep.VDI
	Epoch sheep.Epoch // the write epoch of that copy of the inode; 0 if the copy is unreadable or was set back
}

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

	History  History
	Witness  WitnessConfig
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
	Execute(ctx context.Context, t *Turn) (result []byte, changes []VDIChange, err error)
}

// A VDIChange is an effect of a plan on the VDI table.
type VDIChange struct {
	VDI  sheep.VDI
	Drop bool // forget the VDI, so that its number is free again
}
