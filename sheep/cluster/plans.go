package cluster

import (
	"errors"
	"fmt"
	"slices"

	"sheepdog/sheep"
)

// A plan takes three kinds of entries. planMsg queues it. When it is first in the queue,
// its executor takes the VDIs that it will change with freezeMsg, and writes their
// objects. doneMsg then changes the VDI table and frees these VDIs, in one entry. So no
// client can write between the end of the freeze and the change of the table.
//
// The log does not interpret a plan's payload, and does not record its progress. The next
// executor starts from the beginning, under new generations. These fence the writes that
// the former executor still has on their way.

// A plan is a logged cluster operation. Plans form a queue. Only the first is open, and
// only its executor may act.
type plan struct {
	index    uint64
	proposer sheep.Incarnation
	executor sheep.Incarnation
	kind     uint8
	payload  []byte
	retry    bool   // an executor that left has run a part of it
	ctime    uint64 // of the cluster
}

// A turn tells an executor to run the open plan.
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
}

func (planMsg) kind() messageKind        { return kindPlan }
func (m planMsg) append(b []byte) []byte { return appendBytes(append(b, m.planKind), m.payload) }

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
	s.plans = append(s.plans, &plan{
		index: e.Index, proposer: from.inc, executor: from.inc, kind: m.planKind, payload: m.payload,
		ctime: s.settings.Ctime,
	})
	if len(s.plans) == 1 {
		s.open(fx)
	}
	fx.reply.plan = true
	return nil
}

// open gives the turn to the executor of the first plan.
func (s *state) open(fx *effects) {
	if len(s.plans) == 0 {
		return
	}
	p := s.plans[0]
	fx.turn = &turn{index: p.index, executor: p.executor, kind: p.kind, payload: p.payload, retry: p.retry}
}

// passTurn drops the queued plans of a departed member, which have not begun. If it was
// executing the open plan, the oldest member takes over.
func (s *state) passTurn(gone sheep.Incarnation, fx *effects) {
	if len(s.plans) == 0 {
		return
	}
	open := s.plans[0]
	s.plans = slices.DeleteFunc(s.plans, func(p *plan) bool { return p != open && p.proposer == gone })
	if open.executor != gone || len(s.members) == 0 {
		return
	}
	s.retry(fx)
}

// resume restarts the plan that was open when the last member left. It drops the plan if
// the stores belong to another cluster.
func (s *state) resume(fx *effects) {
	if len(s.plans) == 0 || s.member(s.plans[0].executor) != nil {
		return
	}
	if s.plans[0].ctime != s.settings.Ctime {
		s.plans = nil
		s.dropOwners(fx)
		return
	}
	s.retry(fx)
}

// retry gives the open plan to the oldest member. The frozen VDIs pass directly to that
// member, so no client writes to a half-changed VDI.
func (s *state) retry(fx *effects) {
	open, next := s.plans[0], s.members[0]
	open.executor, open.retry = next.inc, true
	for _, vid := range s.frozen() {
		o := s.owners[vid]
		o.Ownership = Ownership{Owner: next.inc, Node: next.node, Generation: sheep.Generation(s.index), Plan: true}
		s.setOwner(vid, o, fx)
	}
	s.open(fx)
}

// frozen returns the VDIs that the open plan has frozen, ascending.
func (s *state) frozen() []sheep.VDIID {
	return s.ownedBy(func(o owner) bool { return o.Plan })
}

// hasTurn returns nil if the plan with the index is open and m is its executor.
func (s *state) hasTurn(m *member, index uint64) error {
	if len(s.plans) == 0 || s.plans[0].index != index || s.plans[0].executor != m.inc {
		return fmt.Errorf("%w: the turn of plan %d is over", sheep.ErrStaleOwner, index)
	}
	return nil
}

// freezeMsg takes VDIs for the open plan.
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
	m := freezeMsg{plan: d.u64()}
	m.vids = make([]sheep.VDIID, d.count(4))
	for i := range m.vids {
		m.vids[i] = d.vid()
	}
	return m
}

func (m freezeMsg) apply(s *state, from *member, _ *Entry, fx *effects) error {
	if err := s.hasTurn(from, m.plan); err != nil {
		return err
	}
	for _, vid := range m.vids {
		if err := validVID(vid); err != nil {
			return err
		}
	}
	for _, vid := range m.vids {
		if o := s.owners[vid]; o.Plan {
			// The plan does not drain its own earlier writes.
			o.Generation = sheep.Generation(s.index)
			s.setOwner(vid, o, fx)
			continue
		}
		s.grant(vid, from, true, fx)
	}
	return nil
}

// doneMsg ends the open plan. Its changes apply even if the plan has failed: a deletion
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
	b = appendString(b, m.fail)
	b = appendBytes(b, m.result)
	b = le.AppendUint32(b, uint32(len(m.changes)))
	for _, c := range m.changes {
		b = appendBool(appendVDI(b, c.VDI), c.Drop)
	}
	return b
}

func decodeDone(d *decoder) message {
	m := doneMsg{plan: d.u64(), fail: d.string(), result: d.bytes()}
	m.changes = make([]VDIChange, d.count(vdiSize+1))
	for i := range m.changes {
		m.changes[i] = VDIChange{VDI: d.vdi(), Drop: d.bool()}
	}
	return m
}

func (m doneMsg) apply(s *state, from *member, _ *Entry, fx *effects) error {
	if err := s.hasTurn(from, m.plan); err != nil {
		return err
	}
	for _, c := range m.changes {
		if err := validVDI(c.VDI); err != nil && !c.Drop {
			return err
		}
	}
	names := s.vdis.namesOf(m.changes)
	s.resetAccess(m.changes)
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
	var err error
	if m.fail != "" {
		err = errors.New(m.fail)
	}
	s.closePlan(m.result, err, fx)
	return nil
}

// closePlan ends the open plan, frees what it froze, and opens the next.
func (s *state) closePlan(result []byte, err error, fx *effects) {
	p := s.plans[0]
	fx.done = append(fx.done, planDone{p.index, p.proposer, result, err})
	for _, vid := range s.frozen() {
		o := s.owners[vid]
		o.Ownership = Ownership{}
		s.setOwner(vid, o, fx)
	}
	s.plans = s.plans[1:]
	s.open(fx)
	if s.stopping && !s.quieting && len(s.plans) == 0 {
		s.beginStop(fx)
	}
}

// dropPlans ends all plans with err. The executor of the open one loses its turn.
func (s *state) dropPlans(err error, fx *effects) {
	s.dropQueue(err, fx)
	for _, p := range s.plans {
		fx.done = append(fx.done, planDone{p.index, p.proposer, nil, err})
	}
	s.plans = nil
}

// dropQueue ends the plans that are not open with err.
func (s *state) dropQueue(err error, fx *effects) {
	if len(s.plans) < 2 {
		return
	}
	for _, p := range s.plans[1:] {
		fx.done = append(fx.done, planDone{p.index, p.proposer, nil, err})
	}
	s.plans = s.plans[:1]
}
