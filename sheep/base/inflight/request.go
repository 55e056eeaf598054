// Package inflight is the table of the client requests in flight on a node.
//
// A Tracker keeps each request in a Table while the chain serves it. The links below
// record in the Request what it waits for, so an operator sees the object, node and epoch
// of a request that hangs. A Request is also the context of its work. Tracking costs no
// allocation, and no lock that all requests share.
//
// The Table also enforces deadlines. At its deadline the client gets an error, and the
// request fares as if the client had gone: see sheep.Caller.
package inflight

import (
	"context"
	"sync"
	"time"

	"sheepdog/sheep"
)

// An Op says what a request does.
type Op uint8

// The operations.
const (
	Read Op = iota
	Write
	Remove
	Discard
	Flush
	Attach // the first change of a connection claims the disk
)

func (o Op) String() string {
	return [...]string{"read", "write", "remove", "discard", "flush", "attach"}[o]
}

// changes reports whether o must run to its end once it has begun.
func (o Op) changes() bool { return o != Read && o != Flush }

// A State says what a request waits for.
type State uint8

// The states of a request.
const (
	Working   State = iota // for nothing
	Log                    // for the cluster's log, which needs a majority where there is one
	HandOver               // for the former owner to drain
	Owner                  // for the gateway that owns the VDI to answer
	RangeLock              // for an earlier request to the same range
	Epoch                  // for the cluster to serve, or for its next epoch
	Peers                  // for the answers of holders
	Recovery               // for this node's copy to be up to date
	Holder                 // for another client to leave the disk
)

func (s State) String() string {
	return [...]string{"working", "log", "hand-over", "owner", "range-lock", "epoch", "peer", "recovery", "holder"}[s]
}

// A Request is one request in flight. The methods that record a wait accept a nil Request,
// because the node's own requests are not tracked.
type Request struct {
	context.Context // the deadline of a read or flush ends it

	// Table.enter sets these, and they do not change.
	shard *shard
	op    Op
	id    sheep.ObjectID
	since time.Time
	limit limit

	caller sheep.Caller // what the links below get: with the deadline

	next, prev *Request // guarded by shard.mu

	mu     sync.Mutex
	state  State         // guarded by mu
	epoch  sheep.Epoch   // guarded by mu; 0 if the epoch does not matter
	reason error         // guarded by mu; why, may be nil
	round  uint32        // guarded by mu; grows with each question to nodes
	asked  []*sheep.Node // guarded by mu; nil for a node that has answered
	self   int           // guarded by mu; this node among asked, or -1
	owner  sheep.Node    // guarded by mu; asked, if state is Owner
}

type requestKey struct{}

// Value implements context.Context.
func (r *Request) Value(key any) any {
	if key == (requestKey{}) {
		return r
	}
	return r.Context.Value(key)
}

// Of returns the Request that ctx is for, or nil.
func Of(ctx context.Context) *Request {
	if r, ok := ctx.(*Request); ok {
		return r
	}
	r, _ := ctx.Value(requestKey{}).(*Request)
	return r
}

// Waits records what the request waits for. e may be 0, and reason nil.
func (r *Request) Waits(s State, e sheep.Epoch, reason error) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.state, r.epoch, r.reason = s, e, reason
	r.asked = r.asked[:0]
	r.round++
}

// AsksOwner notes that the request has been sent to the owner of the VDI.
func (r *Request) AsksOwner(owner sheep.Node) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.state, r.epoch, r.reason, r.owner = Owner, 0, nil, owner
	r.asked = append(r.asked[:0], &r.owner)
	r.self = -1
	r.round++
}

// Asks records that the request waits for the nodes at the given indexes. self is the
// index of this node, or -1. The Request keeps nodes, so the caller must not change it.
func (r *Request) Asks(e sheep.Epoch, nodes []sheep.Node, indexes []int, self int) (round uint32) {
	if r == nil {
		return 0
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.state, r.epoch, r.reason, r.self = Peers, e, nil, -1
	r.asked = r.asked[:0]
	for k, i := range indexes {
		r.asked = append(r.asked, &nodes[i])
		if i == self {
			r.self = k
		}
	}
	r.round++
	return r.round
}

// Answered records the answer of the k'th node of a round. It ignores earlier rounds.
func (r *Request) Answered(round uint32, k int) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if round == r.round && k < len(r.asked) {
		r.asked[k] = nil
	}
}

// A Status is what a Request was at one moment.
type Status struct {
	Op      Op
	ID      sheep.ObjectID
	Client  sheep.Client
	Age     time.Duration
	State   State
	Epoch   sheep.Epoch  // 0 if it does not matter
	Nodes   []sheep.Node // the nodes that have not answered
	Reason  error        // may be nil
	GivenUp bool         // the client does not wait any more
}

// status returns what r is at the time now. The caller holds shard.mu.
func (r *Request) status(now time.Time) Status {
	status := Status{Op: r.op, ID: r.id, Client: r.caller.Client, Age: now.Sub(r.since), GivenUp: r.limit.passed()}
	r.mu.Lock()
	defer r.mu.Unlock()
	status.State, status.Epoch, status.Reason = r.state, r.epoch, r.reason
	own := false
	for k, n := range r.asked {
		if n != nil {
			status.Nodes = append(status.Nodes, *n)
			own = own || k == r.self
		}
	}
	switch {
	case status.State != Peers:
	case len(status.Nodes) == 0:
		status.State = Working
	case own && len(status.Nodes) == 1:
		status.State = Recovery
	}
	return status
}
