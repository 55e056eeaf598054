package state

import (
	"fmt"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
	"sheepdog/sheep/base/placement"
)

// Plans on related disks run one after the other, in the order of the log. Disks are related
// if they have the same name or a common ancestor, because they may then share attributes or
// objects. All other plans run side by side. A plan without a scope is related to every plan.
// Below LevelScopes no plan has one.

// maxOpen bounds the plans that run at once. Each takes some MiB.
const maxOpen = 32

// A subject is what related plans have in common: the hash of a name, or the oldest VDI of
// a family. The zero subject is that of a plan without a scope.
type subject struct {
	name, family sheep.VDIID
}

// subjects finds the subjects of plans. It remembers its answers, so it must not outlive
// a change of the table.
type subjects struct {
	vdis   *vdiTable
	roots  map[sheep.VDIID]sheep.VDIID
	ofName map[string][]subject
}

func (s *state) subjects() subjects {
	return subjects{&s.vdis, map[sheep.VDIID]sheep.VDIID{}, map[string][]subject{}}
}

// of returns the subjects of p. Those of a queued plan change when earlier plans give its
// name other VDIs.
func (f subjects) of(p *plan) []subject {
	if !p.scoped() {
		return []subject{{}}
	}
	var all []subject
	for name := range p.scope.Names() {
		all = append(all, f.named(name)...)
	}
	if p.scope.VDI != 0 {
		all = append(all, f.family(p.scope.VDI))
	}
	for _, vid := range p.frozen {
		all = append(all, f.family(vid))
	}
	return all
}

func (f subjects) named(name string) []subject {
	all, ok := f.ofName[name]
	if ok || name == "" {
		return all
	}
	all = []subject{{name: max(placement.HashName(name), 1)}}
	for _, vid := range f.vdis.named[name] {
		if family := f.family(vid); !slices.Contains(all, family) {
			all = append(all, family)
		}
	}
	f.ofName[name] = all
	return all
}

// family follows the parents of a VDI as far as the table has them. Clients can write inodes
// whose parents form a circle; any VDI of the circle then stands for it.
func (f subjects) family(vid sheep.VDIID) subject {
	var path []sheep.VDIID
	for f.roots[vid] == 0 {
		f.roots[vid], path = vid, append(path, vid)
		if st := f.vdis.all[vid]; st != nil && st.vdi.Parent != 0 {
			vid = st.vdi.Parent
		}
	}
	root := f.roots[vid]
	for _, descendant := range path {
		f.roots[descendant] = root
	}
	return subject{family: root}
}

// blockers calls fn for each queued plan in order, with a related plan that is open or earlier,
// or with nil. It prefers a stuck one.
func (s *state) blockers(fn func(p, blocker *plan)) {
	find, holders := s.subjects(), map[subject]*plan{}
	var first *plan
	hold := func(p *plan) {
		first = worse(first, p)
		for _, subject := range find.of(p) {
			holders[subject] = worse(holders[subject], p)
		}
	}
	for _, p := range s.plans.open() {
		hold(p)
	}
	for _, p := range slices.DeleteFunc(slices.Clone(s.plans), func(p *plan) bool { return p.open }) {
		blocker := holders[subject{}]
		if !p.scoped() {
			blocker = first
		}
		for _, subject := range find.of(p) {
			blocker = worse(blocker, holders[subject])
		}
		fn(p, blocker)
		if blocker == nil || blocker.stuck == "" {
			hold(p)
		}
	}
}

// worse returns a, unless that is nil or only b is stuck.
func worse(a, b *plan) *plan {
	if a == nil || b != nil && b.stuck != "" && a.stuck == "" {
		return b
	}
	return a
}

// A planQueue holds the plans in the order of the log.
type planQueue []*plan

func (q planQueue) open() planQueue {
	return slices.DeleteFunc(slices.Clone(q), func(p *plan) bool { return !p.open })
}

// turnOf returns the plan with the index, if that is open and inc is its executor.
func (q planQueue) turnOf(inc sheep.Incarnation, index uint64) (*plan, error) {
	i := slices.IndexFunc(q, func(p *plan) bool { return p.index == index && p.open && p.executor == inc })
	if i < 0 {
		return nil, fmt.Errorf("%w: the turn of plan %d is over", sheep.ErrStaleOwner, index)
	}
	return q[i], nil
}

// schedule opens the plans that wait for no other. It fails those that wait for a stuck one.
func (s *state) schedule(fx *Effects) {
	open, refused := len(s.plans.open()), map[*plan]error{}
	s.blockers(func(p, blocker *plan) {
		switch {
		case blocker == nil && open < maxOpen:
			p.open = true
			open++
			fx.Turns = append(fx.Turns, p.turn())
		case blocker != nil && blocker.stuck != "":
			refused[p] = &sheep.StallError{Reason: fmt.Sprintf("an earlier operation on %q waits for %s", blocker.scope, blocker.stuck)}
		}
	})
	s.dropPlans(func(p *plan) error { return refused[p] }, fx)
}

// dropPlans ends the plans for which why returns an error. An executor loses its turn.
func (s *state) dropPlans(why func(*plan) error, fx *Effects) {
	s.plans = slices.DeleteFunc(s.plans, func(p *plan) bool {
		err := why(p)
		if err != nil {
			fx.Done = append(fx.Done, planDone{p.index, p.proposer, nil, err})
		}
		return err != nil
	})
}

// ErrTaken refuses a freeze of a number that another plan has taken first.
var ErrTaken = fmt.Errorf("%w: another operation has taken the number", sheep.ErrAgain)

// mayFreeze returns nil if each VDI is of the families of p, or a number that nobody has.
func (s *state) mayFreeze(p *plan, vids []sheep.VDIID) error {
	find := s.subjects()
	own := find.of(p)
	for _, vid := range vids {
		if err := ValidVID(vid); err != nil {
			return err
		}
		if !p.scoped() || slices.Contains(p.frozen, vid) {
			continue
		}
		if st := s.vdis.all[vid]; s.owners[vid].Plan || st != nil && st.used && !slices.Contains(own, find.family(vid)) {
			return ErrTaken
		}
	}
	return nil
}

// A QueuedPlan is a plan that has not begun.
type QueuedPlan struct {
	Kind   uint8
	Scope  sheep.Scope
	Since  time.Time
	Behind sheep.Scope // of a plan that it waits for; zero if that has none, or if too many are open
}

// closePlan ends an open plan, frees what it froze, and opens the plans that waited for it.
func (s *state) closePlan(p *plan, result []byte, err error, fx *Effects) {
	fx.Done = append(fx.Done, planDone{p.index, p.proposer, result, err})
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

// An executor may give a plan up until it logs the commit. It does that before its first write
// that cannot be left behind, so the next executor knows whether it may give up too. A committed
// plan can only wait. Its executor then says so in the log, and related plans fail at once.
//
// A plan may give up while the former owner of its disk still drains. That owner then calls
// the drain off, and goes on under its former generation: nobody has written under the later ones.

// CommitMsg commits an open plan. With a reason it also says that the plan is stuck.
type CommitMsg struct {
	Plan  uint64
	Stuck string
}

func (CommitMsg) kind() messageKind { return kindCommit }
func (CommitMsg) level() Level      { return LevelScopes }

func (m CommitMsg) append(b []byte) []byte {
	return codec.AppendString(le.AppendUint64(b, m.Plan), m.Stuck)
}

func (m CommitMsg) apply(s *state, from *member, _ *Entry, fx *Effects) error {
	p, err := s.plans.turnOf(from.inc, m.Plan)
	if err != nil || !p.scoped() {
		return err
	}
	p.committed, p.stuck = true, m.Stuck
	s.schedule(fx)
	return nil
}

// UndrainMsg calls off the proposer's optional drain of generation gen.
type UndrainMsg struct {
	VDI        sheep.VDIID
	Generation sheep.Generation
}

func (UndrainMsg) kind() messageKind { return kindUndrain }
func (UndrainMsg) level() Level      { return LevelScopes }

func (m UndrainMsg) append(b []byte) []byte {
	return le.AppendUint64(appendVID(b, m.VDI), uint64(m.Generation))
}

func (m UndrainMsg) apply(s *state, from *member, _ *Entry, fx *Effects) error {
	if o := s.owners[m.VDI]; !o.Optional || o.prev != from.inc || o.prevGen != m.Generation {
		return sheep.ErrStaleOwner
	}
	s.setOwner(m.VDI, owner{Ownership: Ownership{Owner: from.inc, Node: from.node, Generation: m.Generation}}, fx)
	return nil
}
