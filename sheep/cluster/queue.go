package cluster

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
	all := slices.Clone(f.named(p.scope.Name))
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
	for _, p := range s.openPlans() {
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

func (s *state) openPlans() []*plan {
	return slices.DeleteFunc(slices.Clone(s.plans), func(p *plan) bool { return !p.open })
}

// schedule opens the plans that wait for no other. It fails those that wait for a stuck one.
func (s *state) schedule(fx *effects) {
	open, refused := len(s.openPlans()), map[*plan]error{}
	s.blockers(func(p, blocker *plan) {
		switch {
		case blocker == nil && open < maxOpen:
			p.open = true
			open++
			fx.turns = append(fx.turns, p.turn())
		case blocker != nil && blocker.stuck != "":
			refused[p] = &sheep.StallError{Reason: fmt.Sprintf("an earlier operation on %q waits for %s", blocker.scope, blocker.stuck)}
		}
	})
	s.dropPlans(func(p *plan) error { return refused[p] }, fx)
}

// dropPlans ends the plans for which why returns an error. An executor loses its turn.
func (s *state) dropPlans(why func(*plan) error, fx *effects) {
	s.plans = slices.DeleteFunc(s.plans, func(p *plan) bool {
		err := why(p)
		if err != nil {
			fx.done = append(fx.done, planDone{p.index, p.proposer, nil, err})
		}
		return err != nil
	})
}

// errTaken refuses a freeze of a number that another plan has taken first.
var errTaken = fmt.Errorf("%w: another operation has taken the number", sheep.ErrAgain)

// mayFreeze returns nil if each VDI is of the families of p, or a number that nobody has.
func (s *state) mayFreeze(p *plan, vids []sheep.VDIID) error {
	find := s.subjects()
	own := find.of(p)
	for _, vid := range vids {
		if err := validVID(vid); err != nil {
			return err
		}
		if !p.scoped() || slices.Contains(p.frozen, vid) {
			continue
		}
		if st := s.vdis.all[vid]; s.owners[vid].Plan || st != nil && st.used && !slices.Contains(own, find.family(vid)) {
			return errTaken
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

// QueuedPlans returns the plans of this node that have a scope and have not begun, oldest first.
func (c *Cluster) QueuedPlans() (queued []QueuedPlan) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	c.state.blockers(func(p, blocker *plan) {
		if p.proposer != c.inc || !p.scoped() {
			return
		}
		q := QueuedPlan{Kind: p.kind, Scope: p.scope, Since: codec.UnixTime(p.since)}
		if blocker != nil {
			q.Behind = blocker.scope
		}
		queued = append(queued, q)
	})
	return queued
}
