package state

import (
	"errors"
	"fmt"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
)

// PlanMsg queues a plan. When the plan is open (queue.go), its executor takes the VDIs that
// it will change with FreezeMsg, and writes their objects. DoneMsg then changes the VDI table
// and frees these VDIs, in one entry. So no client can write between the end of the freeze
// and the change of the table.
//
// The log does not interpret a plan's payload. Of its progress it records only the commit
// (commit.go). The next executor starts from the beginning, under new generations. These
// fence the writes that the former executor still has on their way.
//
// tests/model/plans.pml is a model of this protocol.

// A plan is a logged cluster operation. Only the executor of an open plan may act.
type plan struct {
	index    uint64
	proposer sheep.Incarnation
	executor sheep.Incarnation
	kind     uint8
	payload  []byte
	retry    bool   // an executor that left has run a part of it
	ctime    uint64 // of the cluster
	open     bool
	frozen   []sheep.VDIID // ascending

	// These are zero for a plan without a scope.
	scope     sheep.Scope
	since     int64 // the time of its entry
	committed bool
	stuck     string // what the committed plan has long been waiting for
}

func (p *plan) scoped() bool { return p.scope != sheep.Scope{} }

// A Assignment tells an executor to run an open plan.
type Assignment struct {
	Index    uint64
	Executor sheep.Incarnation
	Kind     uint8
	Payload  []byte
	Retry    bool
}

// A planDone is the end of a plan.
type planDone struct {
	Index    uint64
	Proposer sheep.Incarnation
	Result   []byte
	Err      error
}

// maxPlans bounds the plans that wait.
const maxPlans = 4096

// PlanMsg logs a plan.
type PlanMsg struct {
	Kind    uint8
	Payload []byte
	Scope   sheep.Scope
}

func (m PlanMsg) kind() messageKind {
	if m.Scope == (sheep.Scope{}) {
		return kindPlan
	}
	return kindScopedPlan
}

func (m PlanMsg) append(b []byte) []byte {
	if b = codec.AppendBytes(append(b, m.Kind), m.Payload); m.kind() == kindPlan {
		return b
	}
	return appendScope(b, m.Scope)
}

func decodeScopedPlan(d *decoder) Message {
	m := PlanMsg{d.U8(), d.Bytes(), d.scope()}
	d.FailIf(m.kind() != kindScopedPlan)
	return m
}

func (m PlanMsg) apply(s *state, from *member, e *Entry, fx *Effects) error {
	if s.stopping {
		return sheep.ErrShutdown
	}
	if err := s.serving(); err != nil {
		return err
	}
	if len(s.plans) >= maxPlans {
		return fmt.Errorf("%w: %d plans wait", sheep.ErrAgain, len(s.plans))
	}
	p := &plan{
		index: e.Index, proposer: from.inc, executor: from.inc, kind: m.Kind, payload: m.Payload,
		ctime: s.settings.Ctime, scope: m.Scope,
	}
	if p.scoped() {
		p.since = e.Time
	}
	s.plans = append(s.plans, p)
	s.schedule(fx)
	fx.Reply.Plan = true
	return nil
}

func (p *plan) turn() Assignment {
	return Assignment{Index: p.index, Executor: p.executor, Kind: p.kind, Payload: p.payload, Retry: p.retry}
}

// passTurn drops the queued plans of a departed member, which have not begun. The oldest
// member takes over its open plans.
func (s *state) passTurn(gone sheep.Incarnation, fx *Effects) {
	s.plans = slices.DeleteFunc(s.plans, func(p *plan) bool { return !p.open && p.proposer == gone })
	if len(s.members) > 0 {
		s.retry(func(executor sheep.Incarnation) bool { return executor == gone }, fx)
		s.schedule(fx)
	}
}

// resume restarts the plans that were open when the last member left. It drops them if
// the stores belong to another cluster.
func (s *state) resume(fx *Effects) {
	if len(s.plans) > 0 && s.member(s.plans[0].executor) == nil && s.plans[0].ctime != s.settings.Ctime {
		s.plans = nil
		s.dropOwners(fx)
	}
	s.retry(func(executor sheep.Incarnation) bool { return s.member(executor) == nil }, fx)
}

// retry gives the open plans of the executors that are gone to the oldest member. The
// frozen VDIs pass directly to that member, so no client writes to a half-changed VDI.
func (s *state) retry(gone func(sheep.Incarnation) bool, fx *Effects) {
	for _, p := range s.plans {
		if !p.open || !gone(p.executor) {
			continue
		}
		next := s.members[0]
		p.executor, p.retry, p.stuck = next.inc, true, ""
		for _, vid := range p.frozen {
			o := s.owners[vid]
			o.Ownership = Ownership{Owner: next.inc, Node: next.node, Generation: sheep.Generation(s.index), Plan: true}
			s.setOwner(vid, o, fx)
		}
		fx.Turns = append(fx.Turns, p.turn())
	}
}

// FreezeMsg takes VDIs for an open plan. It also reserves the number of a new VDI.
type FreezeMsg struct {
	Plan uint64
	VDIs []sheep.VDIID
}

func (FreezeMsg) kind() messageKind { return kindFreeze }

func (m FreezeMsg) append(b []byte) []byte {
	b = le.AppendUint64(b, m.Plan)
	b = le.AppendUint32(b, uint32(len(m.VDIs)))
	for _, vid := range m.VDIs {
		b = appendVID(b, vid)
	}
	return b
}

func decodeFreeze(d *decoder) Message {
	m := FreezeMsg{Plan: d.U64()}
	m.VDIs = make([]sheep.VDIID, d.Count(4))
	for i := range m.VDIs {
		m.VDIs[i] = d.vid()
	}
	return m
}

func (m FreezeMsg) apply(s *state, from *member, _ *Entry, fx *Effects) error {
	p, err := s.plans.turnOf(from.inc, m.Plan)
	if err == nil {
		err = s.mayFreeze(p, m.VDIs)
	}
	if err != nil {
		return err
	}
	for _, vid := range m.VDIs {
		if o := s.owners[vid]; o.Plan {
			// The plan does not drain its own earlier writes.
			o.Generation = sheep.Generation(s.index)
			s.setOwner(vid, o, fx)
			continue
		}
		drains := s.owners[vid].prev != 0
		s.grant(vid, from, true, fx)
		if o := s.owners[vid]; p.scoped() && !drains && o.prev != 0 {
			o.onlyPlans = true
			s.owners[vid] = o
		}
		i, _ := slices.BinarySearch(p.frozen, vid)
		p.frozen = slices.Insert(p.frozen, i, vid)
	}
	return nil
}

// DoneMsg ends an open plan. Its changes apply even if the plan has failed: a deletion
// that stops half-way has still taken the disk's name.
type DoneMsg struct {
	Plan    uint64
	Fail    string // why it failed; empty if it did not
	Result  []byte
	Changes []sheep.VDIChange
}

func (DoneMsg) kind() messageKind { return kindDone }

func (m DoneMsg) append(b []byte) []byte {
	b = le.AppendUint64(b, m.Plan)
	b = codec.AppendString(b, m.Fail)
	b = codec.AppendBytes(b, m.Result)
	b = le.AppendUint32(b, uint32(len(m.Changes)))
	for _, c := range m.Changes {
		b = appendChange(b, c)
	}
	return b
}

func decodeDone(d *decoder) Message {
	m := DoneMsg{Plan: d.U64(), Fail: d.Text(), Result: d.Bytes()}
	m.Changes = make([]sheep.VDIChange, d.Count(vdiSize+1))
	for i := range m.Changes {
		m.Changes[i] = d.change()
	}
	return m
}

func (m DoneMsg) apply(s *state, from *member, _ *Entry, fx *Effects) error {
	p, err := s.plans.turnOf(from.inc, m.Plan)
	if err != nil {
		return err
	}
	for _, c := range m.Changes {
		if err := validVDI(c.VDI); err != nil && !c.Drop {
			return err
		}
	}
	names := s.vdis.namesOf(m.Changes)
	s.followVolumes(m.Changes, fx)
	for _, c := range m.Changes {
		if c.Drop {
			s.vdis.drop(c.VDI.ID)
		} else {
			s.vdis.put(c.VDI, true).epoch = 0
		}
	}
	s.vdis.moveLocks(m.Changes)
	s.vdis.moveLosses(m.Changes)
	s.dropUnusedNames(names, fx)
	s.lostInCache.follow(&s.vdis, m.Changes)
	if s.uncached.follow(&s.vdis, m.Changes) {
		fx.View = true
	}
	if s.deadlines.follow(&s.vdis, m.Changes) {
		fx.View = true
	}
	if m.Fail != "" {
		err = errors.New(m.Fail)
	}
	s.closePlan(p, m.Result, err, fx)
	return nil
}
