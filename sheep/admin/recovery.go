package admin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// Recovery observes and controls how the cluster rebuilds missing copies. Its calls that ask all
// nodes return partial answers as those of Nodes do.
type Recovery struct{ *session }

// Recovery returns the calls on recovery.
func (c *Client) Recovery() Recovery { return Recovery{c.s} }

// A NodeRecovery says how far the recovery of a node is.
type NodeRecovery struct {
	Node
	Phase    Phase  `json:"phase"`
	Finished uint64 `json:"finished"` // objects
	Total    uint64 `json:"total"`

	// C's daemons do not tell these.
	Bytes    uint64   `json:"bytes"`      // fetched
	Left     uint64   `json:"bytes_left"` // at most
	Rate     uint64   `json:"bytes_per_second"`
	ETA      Duration `json:"eta_seconds"`         // 0 if not known
	Stalled  bool     `json:"stalled"`             // all remaining objects wait for absent nodes
	WaitsFor []string `json:"waits_for,omitempty"` // host:port of those nodes
	Waiting  uint64   `json:"waiting_objects"`
	Waits    Duration `json:"waits_seconds"` // until the first delay expires
}

// A Phase is a step of a node's recovery.
type Phase string

// The phases.
const (
	Idle      Phase = "idle"
	Preparing Phase = "preparing"
	Running   Phase = "running"
	Notifying Phase = "notifying"
	Blocked   Phase = "blocked" // it cannot finish without absent nodes
)

// Active reports whether the node is recovering.
func (r NodeRecovery) Active() bool { return r.Phase != Idle && r.Phase != Blocked }

// Of returns the recovery of a node. The zero Node is the entry node.
func (s Recovery) Of(ctx context.Context, n Node) (NodeRecovery, error) {
	state, err := s.rc.Control().Recovery(ctx, n.dialAddr())
	if err != nil {
		return NodeRecovery{}, requestFailed(err)
	}
	h, _ := remote.Report[report.Healing](ctx, s.rc, n.dialAddr()) // C's daemons have none
	r := NodeRecovery{
		Node: n, Phase: phaseOf(state), Finished: state.Finished, Total: state.Total,
		Bytes: h.Bytes, Left: h.Left, Rate: h.Rate, ETA: Duration(h.ETA), Waiting: h.Later,
	}
	if h.Later > 0 && len(h.Absent) > 0 {
		r.Stalled, r.Waits = h.Finished+h.Later >= h.Total, Forever
		for _, a := range h.Absent {
			r.WaitsFor, r.Waits = append(r.WaitsFor, a.Node.String()), min(r.Waits, Duration(a.Left))
		}
	}
	return r, nil
}

func phaseOf(state proto.RecoveryState) Phase {
	switch {
	case !state.Active && state.Phase == proto.RecoveryRunning:
		return Blocked
	case !state.Active:
		return Idle
	case state.Phase == proto.RecoveryPreparing:
		return Preparing
	case state.Phase == proto.RecoveryNotifying:
		return Notifying
	}
	return Running
}

// List lists the nodes that are recovering.
func (s Recovery) List(ctx context.Context) ([]NodeRecovery, error) {
	nodes, err := s.nodes(ctx)
	if err != nil {
		return nil, err
	}
	list, err := askEach(nodes, func(n Node) (NodeRecovery, error) {
		r, err := s.Of(ctx, n)
		if err != nil {
			return r, failed(err, "Failed to get recovery state of node %d", n.ID)
		}
		return r, nil
	})
	for _, r := range list {
		if r.Phase == Blocked {
			s.hint("Node %d cannot finish without absent nodes: see 'dog node recovery waiting'", r.ID)
		}
	}
	return slices.DeleteFunc(list, func(r NodeRecovery) bool { return !r.Active() }), err
}

// A WaitingObject is an object that a node cannot bring up to date yet.
type WaitingObject struct {
	Node
	Object ObjectID  `json:"object,omitzero"` // 0 stands for objects that only absent nodes may know
	Since  time.Time `json:"since"`
	Reason string    `json:"reason"`
}

// Waiting lists the objects that recovery cannot bring up to date yet.
func (s Recovery) Waiting(ctx context.Context) ([]WaitingObject, error) {
	nodes, err := s.nodes(ctx)
	if err != nil {
		return nil, err
	}
	lists, err := askEach(nodes, func(n Node) (rows []WaitingObject, _ error) {
		list, err := remote.Report[report.Waiting](ctx, s.rc, n.dialAddr())
		if err != nil {
			return nil, failed(err, "Failed to get what node %d waits for", n.ID)
		}
		for _, o := range list.Objects {
			rows = append(rows, WaitingObject{n, ObjectID(o.ID), unixStamp(o.Since), o.Reason})
		}
		if more := int(list.Total) - len(rows); more > 0 {
			s.warn("node %d has %d more", n.ID, more)
		}
		return rows, nil
	})
	return append([]WaitingObject{}, slices.Concat(lists...)...), err
}

// A Throttle slows the recovery of one node. A zero field does not limit.
type Throttle struct {
	Max      uint32 `json:"max"` // objects in each interval
	Interval uint64 `json:"interval_milliseconds"`
	Rate     uint64 `json:"bytes_per_second"`
}

// Throttle returns the throttle of the entry node.
func (s Recovery) Throttle(ctx context.Context) (Throttle, error) {
	t, err := s.rc.Control().Throttle(ctx)
	if err != nil {
		return Throttle{}, requestFailed(err)
	}
	h, _ := remote.Report[report.Healing](ctx, s.rc, "") // C's daemons have no rate
	return Throttle{t.Max, t.Interval, h.Limit}, nil
}

// SetThrottle sets the throttle of the entry node.
func (s Recovery) SetThrottle(ctx context.Context, t Throttle) error {
	if (t.Max == 0) != (t.Interval == 0) {
		return Refuse(Invalid, "Invalid interval max (%d), interval (%d)", t.Max, t.Interval)
	}
	if err := s.rc.Control().SetThrottle(ctx, proto.Throttle{Max: t.Max, Interval: t.Interval}); err != nil {
		return requestFailed(err)
	}
	if err := s.rc.Control().SetHealRate(ctx, t.Rate); t.Rate != 0 { // C's daemons have no rate to lift
		return requestFailed(err)
	}
	return nil
}

// SetEnabled switches automatic recovery on or off, for the whole cluster.
func (s Recovery) SetEnabled(ctx context.Context, on bool) error {
	op := proto.OpDisableRecover
	if on {
		op = proto.OpEnableRecover
	}
	return responseFailed(s.rc.Control().Simple(ctx, op, ""))
}

// responseFailed is requestFailed in the words that C's dog has for orders to the whole cluster.
func responseFailed(err error) error {
	if err == nil || unreachable(err) {
		return err
	}
	return failed(err, "Response's result")
}

// A Delay says how long the cluster waits for absent nodes before it rebuilds their copies.
type Delay struct {
	Delay      Duration      `json:"delay_seconds"`
	Absent     []Absence     `json:"absent"`
	Maintained []Maintenance `json:"maintained"`
}

// An Absence is a node that has left, and whose copies the cluster does not rebuild yet.
type Absence struct {
	Node       string    `json:"node"` // host:port
	Since      time.Time `json:"since"`
	Left       Duration  `json:"left_seconds"`
	Maintained bool      `json:"maintained"`
}

func (a Absence) String() string {
	why := "is absent"
	if a.Maintained {
		why = "is being maintained"
	}
	if a.Left == Forever {
		return fmt.Sprintf("Node %s %s: recovery waits until it is back", a.Node, why)
	}
	return fmt.Sprintf("Node %s %s: recovery waits another %s for it", a.Node, why, a.Left.Short())
}

// A Maintenance is a node whose departure starts no recovery.
type Maintenance struct {
	Node  string    `json:"node"`           // host:port
	Until time.Time `json:"until,omitzero"` // zero means until it is back
}

// Delay returns the delay, and the nodes that recovery waits for.
func (s Recovery) Delay(ctx context.Context) (Delay, error) {
	h, err := remote.Report[report.Healing](ctx, s.rc, "")
	return newDelay(h), responseFailed(err)
}

func newDelay(h report.Healing) Delay {
	d := Delay{Duration(h.Delay), []Absence{}, []Maintenance{}}
	for _, a := range h.Absent {
		d.Absent = append(d.Absent, Absence{a.Node.String(), unixStamp(a.Since), Duration(a.Left), a.Maintained})
	}
	for _, m := range h.Maintained {
		d.Maintained = append(d.Maintained, Maintenance{m.Node.String(), unixStamp(m.Until)})
	}
	return d
}

// SetDelay sets the delay. With 0 recovery starts immediately.
func (s Recovery) SetDelay(ctx context.Context, d time.Duration) error {
	return responseFailed(s.rc.Control().SetHealDelay(ctx, d))
}

// A Loss is an object that no node can read.
type Loss struct {
	Object      ObjectID `json:"object"`
	Offset      uint64   `json:"offset"` // in the volume
	Length      uint64   `json:"length"`
	Reason      string   `json:"reason"`
	Users       []Ref    `json:"users"`                // the volumes and snapshots that refer to it
	Replacement ObjectID `json:"replacement,omitzero"` // the parent snapshot's version; 0 means zeroes
}

// InspectLoss describes the loss of a data object, and refuses a readable one. It changes nothing.
func (s Checks) InspectLoss(ctx context.Context, ref Ref, index uint32) (Loss, error) {
	h, err := s.find(ctx, ref)
	if err != nil {
		return Loss{}, also(err, "FATAL: no inode objects")
	}
	id, err := s.choose(ctx, h, ObjectRequest{Index: &index})
	if err != nil {
		return Loss{}, err
	}
	why := s.unreadable(ctx, id)
	if why == nil {
		return Loss{}, Refuse(Failed, "Object %v can be read, nothing of it is lost", id)
	}
	l := Loss{
		Object: ObjectID(id), Offset: uint64(index) << h.BlockShift, Length: 1 << h.BlockShift, Reason: Reason(why),
		Replacement: ObjectID(s.parentVersion(ctx, id.VDI(), index)),
	}
	all, _ := s.headers(ctx, "") // the users only inform
	for _, h := range all {
		if owner, err := s.rc.Owner(ctx, h, index); err == nil && owner == id.VDI() {
			l.Users = append(l.Users, newVolume(h).Ref)
		}
	}
	return l, nil
}

// lossTimeout is how long InspectLoss tries to read an object. The read
// itself may wait for absent nodes for ever. The daemon decides whether the object is lost.
const lossTimeout = 5 * time.Second

// unreadable tries to read the first sector of an object, and returns the error.
func (s Checks) unreadable(ctx context.Context, id sheep.ObjectID) error {
	ctx, cancel := context.WithTimeoutCause(ctx, lossTimeout, fmt.Errorf("there is no answer in %v", lossTimeout))
	defer cancel()
	err := s.rc.Read(ctx, id, make([]byte, 512), 0)
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return err
}

// parentVersion returns the object at index of the owner's parent, or 0 if there is no
// readable one.
func (s Checks) parentVersion(ctx context.Context, owner sheep.VDIID, index uint32) sheep.ObjectID {
	h, err := s.rc.Header(ctx, owner)
	if err != nil || h.Parent == 0 {
		return 0
	}
	parent, err := s.rc.Header(ctx, h.Parent)
	if err != nil {
		return 0
	}
	older, err := s.rc.Owner(ctx, parent, index)
	if err != nil || older == 0 || older == owner {
		return 0
	}
	id := sheep.DataObject(older, index)
	if s.unreadable(ctx, id) != nil {
		return 0
	}
	return id
}

// AcceptLoss recreates a lost object from its replacement, and returns the node that has done so.
// The step is final, even if absent nodes return. If the volume has an owner, only that gateway
// can act, so AcceptLoss asks the nodes in turn.
func (s Checks) AcceptLoss(ctx context.Context, l Loss) (Node, error) {
	nodes, err := s.nodes(ctx)
	for _, n := range nodes {
		if err = s.rc.Control().AcceptLoss(ctx, n.dialAddr(), sheep.ObjectID(l.Object), sheep.ObjectID(l.Replacement)); err == nil {
			return n, nil
		}
		if remote.Result(err) != proto.ResultNotOwner && !unreachable(err) {
			break
		}
	}
	if remote.Result(err) == proto.ResultAgain {
		return Node{}, Refuse(Failed, "Object %v may only be slow, for no node reports it as lost; nothing was changed: see 'dog cluster health'", l.Object)
	}
	return Node{}, Refuse(Failed, "Failed to accept the loss of object %v: %s", l.Object, Reason(err)).because(err)
}

// A Doubtful is a last copy that a node cannot read, and that an operator may take as it is.
type Doubtful struct {
	Object  ObjectID `json:"id"`
	Size    uint32   `json:"size"`
	Doubts  []Range  `json:"doubts"`            // the bytes of the object that may be wrong afterwards
	Problem string   `json:"problem,omitempty"` // why the node cannot take the copy
}

// A Range is the bytes from Start up to, but without, End.
type Range struct {
	Start uint64 `json:"start"`
	End   uint64 `json:"end"`
}

// Salvageable lists the doubtful copies of the entry node: those of the given objects, or all.
func (s Drives) Salvageable(ctx context.Context, ids ...ObjectID) ([]Doubtful, error) {
	all, err := remote.Report[report.Salvageable](ctx, s.rc, "")
	if err != nil {
		return nil, failed(err, "Node %s does not list its unreadable copies", s.entryName())
	}
	for _, id := range ids {
		if !slices.ContainsFunc(all, func(d report.Doubtful) bool { return ObjectID(d.ID) == id }) {
			return nil, Refuse(NotFound, "Node %s has no copy of object %v to salvage", s.entryName(), id)
		}
	}
	list := []Doubtful{}
	for _, d := range all {
		if len(ids) > 0 && !slices.Contains(ids, ObjectID(d.ID)) {
			continue
		}
		row := Doubtful{ObjectID(d.ID), d.Size, []Range{}, d.Problem}
		for _, r := range d.Doubts {
			row.Doubts = append(row.Doubts, Range(r))
		}
		list = append(list, row)
	}
	return list, nil
}

// Salvage makes the entry node take its doubtful copy of an object as it is. Clients then read the
// ranges in doubt without an error.
func (s Drives) Salvage(ctx context.Context, id ObjectID) error {
	if err := s.rc.Control().Salvage(ctx, sheep.ObjectID(id)); err != nil {
		return failed(err, "Node %s cannot salvage object %v", s.entryName(), id)
	}
	return nil
}
