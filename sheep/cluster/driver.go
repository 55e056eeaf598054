package cluster

import (
	"context"
	"fmt"
	"time"

	"sheepdog/sheep"
)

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

// ErrQuorum refuses a recovery without a majority, because a majority is reachable or soon
// will be.
var ErrQuorum = fmt.Errorf("%w: a majority of the cluster's voters can be reached", sheep.ErrInvalid)

// A QuorumRecoverer is a driver that stands still when a majority of its voters
// is lost.
type QuorumRecoverer interface {
	// RecoverQuorum gives up all nodes that this one cannot reach. The reachable node with
	// the newest log begins a new log without members. All nodes join it with new
	// incarnations. The others restart by themselves. This node restarts when the caller
	// calls restart, so the caller can answer its client first. If a majority is
	// reachable, RecoverQuorum does nothing and returns ErrQuorum.
	RecoverQuorum(ctx context.Context) (restart func(), err error)
}

// A Peer is a node of the cluster, as its leader sees it.
type Peer struct {
	ID      string            `json:"id"`      // the same for all incarnations of the node
	Addr    string            `json:"addr"`    // of the cluster's traffic
	Member  sheep.Incarnation `json:"member"`  // 0 if it is not a member now
	Voter   bool              `json:"voter"`   // it counts for the majority
	Leader  bool              `json:"leader"`  // it has made this list
	Suspect bool              `json:"suspect"` // its heartbeat is late
	Silent  time.Duration     `json:"silent"`  // since its last heartbeat
}

// A Reporter is a driver whose leader monitors the nodes.
type Reporter interface {
	Peers(ctx context.Context) ([]Peer, error)
}

// Peers returns the nodes as the leader of the cluster sees them, or
// sheep.ErrNotSupported if the driver knows of no leader.
func (c *Cluster) Peers(ctx context.Context) ([]Peer, error) {
	r, ok := c.driver.(Reporter)
	if !ok {
		return nil, fmt.Errorf("members of the cluster: %w: the driver has no leader", sheep.ErrNotSupported)
	}
	return r.Peers(ctx)
}
