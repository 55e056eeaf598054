package cluster

import (
	"errors"
	"fmt"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
)

// planMsg queues a plan. When the plan is open (queue.go), its executor takes the VDIs that
// it will change with freezeMsg, and writes their objects. doneMsg then changes the VDI table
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

// A turn tells an executor to run an open plan.
type turn struct {
	index    uint64
	executor sheep.Incarnation
	kind     uint8
	payload  []byte
	retry    bool
}

// A planDone is the end of a plan.
type planDone struct {
	index    uint64
	proposer sheep.Incarnation
	result   []byte
	err      error
}

// maxPlans bounds the plans that wait.
const maxPlans = 4096

// planMsg logs a plan.
type planMsg struct {
	planKind uint8
	payload  []byte
	scope    sheep.Scope
}

func (m planMsg) kind() messageKind {
	if m.scope == (sheep.Scope{}) {
		return kindPlan
	}
	return kindScopedPlan
}

func (m planMsg) append(b []byte) []byte {
	if b = codec.AppendBytes(append(b, m.planKind), m.payload); m.kind() == kindPlan {
		return b
	}
	return appendScope(b, m.scope)
}

func decodeScopedPlan(d *decoder) message {
	m := planMsg{d.U8(), d.Bytes(), d.scope()}
	d.FailIf(m.kind() != kindScopedPlan)
	return m
}

func (m planMsg) apply(s *state, from *member, e *Entry, fx *effects) error {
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
		index: e.Index, proposer: from.inc, executor: from.inc, kind: m.planKind, payload: m.payload,
		ctime: s.settings.Ctime, scope: m.scope,
	}
	if p.scoped() {
		p.since = e.Time
	}
	s.plans = append(s.plans, p)
	s.schedule(fx)
	fx.reply.plan = true
	return nil
}

func (p *plan) turn() turn {
	return turn{index: p.index, executor: p.executor, kind: p.kind, payload: p.payload, retry: p.retry}
}

// passTurn drops the queued plans of a departed member, which have not begun. The oldest
// member takes over its open plans.
func (s *state) passTurn(gone sheep.Incarnation, fx *effects) {
	s.plans = slices.DeleteFunc(s.plans, func(p *plan) bool { return !p.open && p.proposer == gone })
	if len(s.members) > 0 {
		s.retry(func(executor sheep.Incarnation) bool { return executor == gone }, fx)
		s.schedule(fx)
	}
}

// resume restarts the plans that were open when the last member left. It drops them if
// the stores belong to another cluster.
func (s *state) resume(fx *effects) {
	if len(s.plans) > 0 && s.member(s.plans[0].executor) == nil && s.plans[0].ctime != s.settings.Ctime {
		s.plans = nil
		s.dropOwners(fx)
	}
	s.retry(func(executor sheep.Incarnation) bool { return s.member(executor) == nil }, fx)
}

// retry gives the open plans of the executors that are gone to the oldest member. The
// frozen VDIs pass directly to that member, so no client writes to a half-changed VDI.
func (s *state) retry(gone func(sheep.Incarnation) bool, fx *effects) {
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
		fx.turns = append(fx.turns, p.turn())
	}
}

// frozen returns the VDIs that the open plans have frozen, ascending.
func (s *state) frozen() []sheep.VDIID {
	return s.ownedBy(func(o owner) bool { return o.Plan })
}

// turnOf returns the plan with the index, if that is open and inc is its executor.
func (s *state) turnOf(inc sheep.Incarnation, index uint64) (*plan, error) {
	i := slices.IndexFunc(s.plans, func(p *plan) bool { return p.index == index && p.open && p.executor == inc })
	if i < 0 {
		return nil, fmt.Errorf("%w: the turn of plan %d is over", sheep.ErrStaleOwner, index)
	}
	return s.plans[i], nil
}

// freezeMsg takes VDIs for an open plan. It also reserves the number of a new VDI.
type freezeMsg struct {
	plan uint64
	vids []sheep.VDIID
}

func (freezeMsg) kind() messageKind { return kindFreeze }

func (m freezeMsg) append(b []byte) []byte {
	b = le.AppendUint64(b, m.plan)
	b = le.AppendUint32(b, uint32(len(m.vids)))
	for _, vid := range m.vids {
		b = appendVID(b, vid)
	}
	return b
}

func decodeFreeze(d *decoder) message {
	m := freezeMsg{plan: d.U64()}
	m.vids = make([]sheep.VDIID, d.Count(4))
	for i := range m.vids {
		m.vids[i] = d.vid()
	}
	return m
}

func (m freezeMsg) apply(s *state, from *member, _ *Entry, fx *effects) error {
	p, err := s.turnOf(from.inc, m.plan)
	if err == nil {
		err = s.mayFreeze(p, m.vids)
	}
	if err != nil {
		return err
	}
	for _, vid := range m.vids {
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

// doneMsg ends an open plan. Its changes apply even if the plan has failed: a deletion
// that stops half-way has still taken the disk's name.
type doneMsg struct {
	plan    uint64
	fail    string // why it failed; empty if it did not
	result  []byte
	changes []VDIChange
}

func (doneMsg) kind() messageKind { return kindDone }

func (m doneMsg) append(b []byte) []byte {
	b = le.AppendUint64(b, m.plan)
	b = codec.AppendString(b, m.fail)
	b = codec.AppendBytes(b, m.result)
	b = le.AppendUint32(b, uint32(len(m.changes)))
	for _, c := range m.changes {
		b = codec.AppendBool(appendVDI(b, c.VDI), c.Drop)
	}
	return b
}

func decodeDone(d *decoder) message {
	m := doneMsg{plan: d.U64(), fail: d.Text(), result: d.Bytes()}
	m.changes = make([]VDIChange, d.Count(vdiSize+1))
	for i := range m.changes {
		m.changes[i] = VDIChange{VDI: d.vdi(), Drop: d.Bool()}
	}
	return m
}

func (m doneMsg) apply(s *state, from *member, _ *Entry, fx *effects) error {
	p, err := s.turnOf(from.inc, m.plan)
	if err != nil {
		return err
	}
	for _, c := range m.changes {
		if err := validVDI(c.VDI); err != nil && !c.Drop {
			return err
		}
	}
	names := s.vdis.namesOf(m.changes)
	s.resetAccess(m.changes, fx)
	for _, c := range m.changes {
		if c.Drop {
			s.vdis.drop(c.VDI.ID)
		} else {
			s.vdis.put(c.VDI, true).epoch = 0
		}
	}
	s.vdis.moveLocks(m.changes)
	s.vdis.moveLosses(m.changes)
	s.dropUnusedLimits(names, fx)
	s.dropUnusedAttachments(names)
	s.lostInCache.follow(&s.vdis, m.changes)
	if s.uncached.follow(&s.vdis, m.changes) {
		fx.view = true
	}
	if s.deadlines.follow(&s.vdis, m.changes) {
		fx.view = true
	}
	if m.fail != "" {
		err = errors.New(m.fail)
	}
	s.closePlan(p, m.result, err, fx)
	return nil
}

// closePlan ends an open plan, frees what it froze, and opens the plans that waited for it.
func (s *state) closePlan(p *plan, result []byte, err error, fx *effects) {
	fx.done = append(fx.done, planDone{p.index, p.proposer, result, err})
	for _, vid := range p.frozen {
		o := s.owners[vid]
		o.Ownership = Ownership{}
		s.setOwner(vid, o, fx)
	}
	s.plans = slices.DeleteFunc(s.plans, func(other *plan) bool { return other == p })
	s.schedule(fx)
	if s.stopping && !s.quieting && len(s.plans) == 0 {
		s.beginStop(fx)
	}
}
