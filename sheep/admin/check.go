package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/internal/verify"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/placement"
	"sheepdog/sheep/rpc/proto"
)

// Checks compares and repairs the copies of objects. Clients may write meanwhile.
type Checks struct{ *session }

// Checks returns the calls that check and repair.
func (c *Client) Checks() Checks { return Checks{c.s} }

// A CheckRequest names a volume or a snapshot to check.
type CheckRequest struct {
	Ref
	Force    bool // also decide between copies that are equally new
	Progress Progress
}

// A Check is the result of checking one volume or snapshot.
type Check struct {
	Name    string   `json:"name"`
	Objects uint64   `json:"objects"` // compared
	Fixed   []Repair `json:"fixed"`
	Broken  []Damage `json:"broken"`
}

// A Repair is a copy that was replaced.
type Repair struct {
	Object ObjectID `json:"object"`
	What   string   `json:"what"`            // "replica" for a copy that differed, or "missing"
	Node   string   `json:"node"`            // host:port, whose copy was replaced
	From   string   `json:"from"`            // host:port of the source
	Why    string   `json:"why"`             // the source was chosen
	Strip  *int     `json:"strip,omitempty"` // index of a rebuilt strip, which has no single source
}

// A Damage describes what a check could not repair. It is one string in JSON.
type Damage struct{ Problem, Why string }

func (d Damage) String() string { return strings.TrimSuffix(d.Problem+": "+d.Why, ": ") }

// MarshalText implements encoding.TextMarshaler.
func (d Damage) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// A checkRun holds what the checks of one call share.
type checkRun struct {
	*verify.Verifier
	nodes    []sheep.Node
	policies remote.Policies
	checked  verify.Set
}

func (s *session) newCheckRun(ctx context.Context) (*checkRun, error) {
	m, err := s.members(ctx)
	if err != nil {
		return nil, err
	}
	policies, err := s.rc.Policies(ctx)
	if err != nil {
		return nil, failed(err, "Failed to get the states of the VDIs")
	}
	return &checkRun{Verifier: verify.New(s.rc, m, s.cfg.Pause), nodes: m.Nodes, policies: policies}, nil
}

// inspect returns the header of the VDI whose objects a call looks at.
func (s *session) inspect(ctx context.Context, ref Ref) (*proto.InodeHeader, *checkRun, error) {
	h, err := s.find(ctx, ref)
	if err != nil {
		return nil, nil, also(err, "FATAL: no inode objects")
	}
	run, err := s.newCheckRun(ctx)
	return h, run, err
}

// Volume compares and repairs the objects of a volume or a snapshot. Remaining damage is no error:
// the result lists it. After an error the result has the repairs so far.
func (s Checks) Volume(ctx context.Context, r CheckRequest) (Check, error) {
	h, run, err := s.inspect(ctx, r.Ref)
	if err != nil {
		return Check{}, err
	}
	return run.check(ctx, h, r.Force, r.Progress)
}

// check skips the objects that the run has checked already.
func (r *checkRun) check(ctx context.Context, h *proto.InodeHeader, force bool, progress Progress) (Check, error) {
	result := Check{Name: h.Name, Fixed: []Repair{}, Broken: []Damage{}}
	policy, err := h.Policy()
	if err != nil {
		return result, Refuse(Failed, "%v", err)
	}
	if policy.Erasure() && zones(r.nodes) < policy.Width() {
		return result, Refuse(Failed, "ABORT: Not enough active zones for consistency-checking erasure coded VDI")
	}
	m := progress.meter(0)
	for range r.Objects(ctx, h, &err) {
		m.total += 1 << h.BlockShift
	}
	type checked struct {
		id sheep.ObjectID
		verify.Verdict
	}
	for c := range remote.Ordered(r.Objects(ctx, h, &err), verify.Width, func(id sheep.ObjectID) checked {
		if !r.checked.Add(id) {
			return checked{}
		}
		return checked{id, r.Check(ctx, id, r.policies.Of(id, h), force)}
	}) {
		if ctx.Err() != nil {
			return result, interrupted()
		}
		result.add(c.id, c.Verdict)
		m.add(1 << h.BlockShift)
	}
	if err != nil {
		return result, readFailed(sheep.InodeObject(h.VDI), err)
	}
	return result, nil
}

func (c *Check) add(id sheep.ObjectID, v verify.Verdict) {
	c.Objects++
	for _, f := range v.Fixed {
		what := "replica"
		if f.Missing {
			what = "missing"
		}
		c.Fixed = append(c.Fixed, Repair{ObjectID(id), what, f.Node, f.From, f.Why, f.Strip})
	}
	for _, d := range v.Broken {
		c.Broken = append(c.Broken, Damage(d))
	}
}

// A MissingCopy is a copy that a node should have.
type MissingCopy struct {
	Node   string   `json:"node"` // host:port
	Object ObjectID `json:"object"`
}

// Missing lists the missing copies of a volume or a snapshot. It reads no data and repairs nothing.
func (s Checks) Missing(ctx context.Context, ref Ref) ([]MissingCopy, error) {
	h, run, err := s.inspect(ctx, ref)
	if err != nil {
		return nil, err
	}
	ring, wanted := placement.NewRing(run.nodes), make([][]sheep.ObjectID, len(run.nodes))
	for id := range run.Objects(ctx, h, &err) {
		for _, at := range ring.Place(id, run.policies.Of(id, h)) {
			wanted[at] = append(wanted[at], id)
		}
	}
	if err != nil {
		return nil, readFailed(sheep.InodeObject(h.VDI), err)
	}
	missing := []MissingCopy{}
	for at, n := range run.nodes {
		for batch := range slices.Chunk(wanted[at], verify.ExistBatch) {
			absent, err := s.rc.Missing(ctx, n, batch)
			if err != nil {
				return nil, failed(err, "Failed to ask %v which objects it has", n)
			}
			for _, id := range absent {
				missing = append(missing, MissingCopy{n.String(), ObjectID(id)})
			}
		}
	}
	return missing, nil
}

// A ClusterCheckRequest describes a check of all volumes. Its functions may be nil.
type ClusterCheckRequest struct {
	ForSweep bool               // wait longer before an object counts as leaked, which Sweep requires
	Begin    func(Volume)       // precedes the check of each volume or snapshot
	End      func(Check, error) // follows it
	Progress Progress           // starts anew for each
}

// A ClusterCheck is the result of checking all volumes.
type ClusterCheck struct {
	Volumes []Check    `json:"volumes"`
	Damaged bool       `json:"damaged"` // damage remains, or a check has failed
	Leaked  []ObjectID `json:"leaked"`  // no volume refers to them

	sweepable []sheep.ObjectID
}

// Cluster checks all volumes and snapshots, and then searches for leaked objects. A damaged volume
// does not stop it.
func (s Checks) Cluster(ctx context.Context, r ClusterCheckRequest) (ClusterCheck, error) {
	result := ClusterCheck{Volumes: []Check{}, Leaked: []ObjectID{}}
	all, err := s.headers(ctx, "")
	if CodeOf(err) == Unformatted {
		return result, nil
	}
	if err != nil {
		return result, err
	}
	var run *checkRun
	for _, h := range all {
		if run == nil {
			if run, err = s.newCheckRun(ctx); err != nil {
				return result, err
			}
		}
		if r.Begin != nil {
			r.Begin(newVolume(h))
		}
		check, err := run.check(ctx, h, false, r.Progress)
		if ctx.Err() != nil {
			return result, interrupted()
		}
		result.Volumes, result.Damaged = append(result.Volumes, check), result.Damaged || err != nil || len(check.Broken) > 0
		if r.End != nil {
			r.End(check, err)
		}
	}
	v, err := s.sweeper(ctx)
	if err != nil {
		return result, err
	}
	leaked, err := v.Leaks(ctx, r.ForSweep)
	if result.Leaked = objectIDs(leaked); r.ForSweep {
		result.sweepable = leaked
	}
	return result, noSweep(ctx, err)
}

// sweeper returns a Verifier for the present members.
func (s Checks) sweeper(ctx context.Context) (*verify.Verifier, error) {
	m, err := s.rc.Membership(ctx)
	if err != nil {
		return nil, noSweep(ctx, fmt.Errorf("the nodes cannot be listed: %s", Reason(err)))
	}
	return verify.New(s.rc, m, s.cfg.Pause), nil
}

// noSweep words an error that prevents a sweep. It returns nil for nil.
func noSweep(ctx context.Context, err error) error {
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return interrupted()
	}
	return Refuse(Failed, "Leaked objects cannot be told from others: %v", err)
}

// Sweepable returns an error unless Sweep accepts the check. A damaged map could make objects in
// use seem leaked.
func (c ClusterCheck) Sweepable() error {
	switch {
	case len(c.sweepable) < len(c.Leaked):
		return Refuse(Invalid, "The check was not made for a sweep")
	case c.Damaged:
		return Refuse(Failed, "Nothing is removed while VDIs are damaged")
	}
	return nil
}

// Sweep removes the leaked objects that a check has found, for good. It returns the removed ones,
// also with an error.
func (s Checks) Sweep(ctx context.Context, check ClusterCheck) ([]ObjectID, error) {
	if err := check.Sweepable(); err != nil {
		return nil, err
	}
	v, err := s.sweeper(ctx)
	if err != nil {
		return nil, err
	}
	removed, problems, err := v.Sweep(ctx, check.sweepable)
	if err != nil || len(problems) == 0 {
		return objectIDs(removed), noSweep(ctx, err)
	}
	return objectIDs(removed), &Error{Code: Failed, Message: problems[0], Notes: problems[1:]}
}
