package cluster

import (
	"context"

	"sheepdog/sheep"
)

// MaxMessage bounds the data of one message, in bytes.
const MaxMessage = 128 << 10

// MaxJoin bounds the data of a join entry, in bytes.
const MaxJoin = 1 << 20

// An EntryKind is the type of a log entry.
type EntryKind uint8

// The kinds of entries, as logs have them: never renumber.
const (
	EntryJoin    EntryKind = 1 // Member asks to be a member; Data is its hello
	EntryLeave   EntryKind = 2 // Member is gone; Data is the reason, for people
	EntryMessage EntryKind = 3 // Member proposed Data
)

// An Entry is one step of the cluster's log.
type Entry struct {
	Index  uint64 // larger than that of any entry before it, in the life of the cluster
	Kind   EntryKind
	Member sheep.Incarnation
	Time   int64 // when it was proposed, by the proposer's clock: nanoseconds since 1970
	Data   []byte

	// More makes a join or leave one step with the next entry. A step costs one epoch,
	// however many nodes restart or are expelled in it. If no member is alive, the next
	// entry may come much later.
	More bool

	// Fork marks a leave after which the log continues without its lost end. Other nodes
	// may then know newer epochs than the log.
	Fork bool
}

// A Driver orders the entries of a cluster's log and delivers them to every member.
//
// Every member gets the same entries in the same order, each once. Indexes grow and never
// repeat, even when the log starts over. Joins and leaves are part of the order. A dead
// member leaves by an entry, and no message of it follows that entry. A Sequencer keeps
// these rules for the driver.
//
// A driver may log one proposal twice. The state machine drops the repetition.
type Driver interface {
	// Run joins as self and delivers entries to m. It first restores m from a snapshot.
	// Then it applies the later entries, including self's join. When ctx ends, Run logs
	// self's leave, delivers up to it if it can, and returns nil. If the membership ends
	// otherwise, Run returns the reason. It is called once.
	Run(ctx context.Context, self Self, m Machine) error

	// Propose logs a message of at most MaxMessage bytes. After it returns nil, the
	// message will be delivered unless this member is expelled first. Propose need not
	// wait for the delivery, and does not keep data.
	Propose(ctx context.Context, data []byte) error

	// Sync returns nil when every entry that any member had logged before the
	// call has been applied to this member's machine.
	Sync(ctx context.Context) error

	// Lease returns nil while this member may answer requests: no other member
	// acts on its death before Lease has begun to fail. It is cheap and may be
	// called for every request. Its answer means nothing once the context of
	// Run has ended.
	Lease() error
}

// Self describes the joining member to its driver.
type Self struct {
	Incarnation sheep.Incarnation
	Hello       []byte // the data of the join entry, at most MaxJoin bytes

	// Health returns an error if this member's store fails or hangs. The driver then stops
	// renewing the lease. Health may be nil.
	Health func() error

	// Locate returns the node of a member whose join the machine has applied. The driver may
	// call it from any goroutine. Locate may be nil.
	Locate func(sheep.Incarnation) (sheep.Node, bool)

	// Witness is for a driver that keeps its log in the store. If the cause of the context of Run
	// is ErrSetBack, that driver must forget its log. Witness may be nil.
	Witness *Witness
}

// A Machine is what the log drives. The driver makes all calls from one
// goroutine.
type Machine interface {
	// Restore replaces the state by that of a snapshot, taken after the entry
	// with the index was applied. An empty snapshot is the state before the
	// first entry. The machine does not keep the slice.
	Restore(index uint64, snapshot []byte) error

	// Apply applies the next entry. The machine may keep e.Data.
	Apply(e Entry)

	// Snapshot returns the current state. Machines that have applied the same
	// entries return the same bytes.
	Snapshot() []byte
}
