package cluster

import "sheepdog/sheep/cluster/internal/state"

// The values of the replicated state. Package internal/state has their fields and methods.
type (
	View        = state.View        // the membership and the settings after some entry
	Status      = state.Status      // what the cluster does
	Member      = state.Member      // a daemon that is present
	PastEpoch   = state.PastEpoch   // an epoch that is over
	Absence     = state.Absence     // a storage node that has left and may come back
	Maintenance = state.Maintenance // a node whose departure starts no recovery
	Settings    = state.Settings    // what a cluster gets at its format
	Level       = state.Level       // a set of features that all members have
	Weight      = state.Weight      // a node's capacity for objects
	NodeClass   = state.NodeClass   // the class of a node's drives
	Limits      = state.Limits      // the table of I/O limits
	History     = state.History     // what a store remembers of the cluster
	KnownVDI    = state.KnownVDI    // a VDI as one store's copy of its inode describes it
	QueuedPlan  = state.QueuedPlan  // a plan that has not begun
	Ownership   = state.Ownership   // which gateway may write a VDI
	WriteLoss   = state.WriteLoss   // deferred writes that may have died with their holders
	Entry       = state.Entry       // one step of the log
	EntryKind   = state.EntryKind   // a join, a leave or a message
)

// The states of a cluster.
const (
	OK       = state.OK
	Wait     = state.Wait
	Shutdown = state.Shutdown
	Killed   = state.Killed
)

// The flags of Settings.
const (
	FlagStrict    = state.FlagStrict
	FlagAutoVNode = state.FlagAutoVNode
	FlagLocks     = state.FlagLocks
)

// The feature levels that other packages ask for.
const (
	BuildLevel       = state.BuildLevel
	LevelHolderCopy  = state.LevelHolderCopy
	LevelAttachments = state.LevelAttachments
	LevelOrders      = state.LevelOrders
	LevelBlocks      = state.LevelBlocks
	LevelVersions    = state.LevelVersions
	LevelOrderly     = state.LevelOrderly
)

// The kinds of entries, and the bounds of their data in bytes.
const (
	EntryJoin    = state.EntryJoin
	EntryLeave   = state.EntryLeave
	EntryMessage = state.EntryMessage
	MaxJoin      = state.MaxJoin
	MaxMessage   = state.MaxMessage
)

// Durations with a meaning of their own.
const (
	NoEnd     = state.NoEnd     // of a maintenance without a time limit
	AsCluster = state.AsCluster // the deadline of a VDI that has none of its own
)

// The reasons for which a membership ends.
var (
	ErrRefused = state.ErrRefused // the cluster does not admit this node
	ErrRejoin  = state.ErrRejoin  // this incarnation cannot be a member, but a new one can
	ErrSetBack = state.ErrSetBack // this node's store was set back to an older state
	ErrForked  = state.ErrForked  // two stores have gone on without each other
)
