package cluster

import (
	"context"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
)

// An executor may give a plan up until it logs the commit. It does that before its first write
// that cannot be left behind, so the next executor knows whether it may give up too. A committed
// plan can only wait. Its executor then says so in the log, and related plans fail at once.
//
// A plan may give up while the former owner of its disk still drains. That owner then calls
// the drain off, and goes on under its former generation: nobody has written under the later ones.

// commitMsg commits an open plan. With a reason it also says that the plan is stuck.
type commitMsg struct {
	plan  uint64
	stuck string
}

func (commitMsg) kind() messageKind { return kindCommit }
func (commitMsg) level() Level      { return LevelScopes }

func (m commitMsg) append(b []byte) []byte {
	return codec.AppendString(le.AppendUint64(b, m.plan), m.stuck)
}

func (m commitMsg) apply(s *state, from *member, _ *Entry, fx *effects) error {
	p, err := s.turnOf(from.inc, m.plan)
	if err != nil || !p.scoped() {
		return err
	}
	p.committed, p.stuck = true, m.stuck
	s.schedule(fx)
	return nil
}

// undrainMsg calls off the proposer's optional drain of generation gen.
type undrainMsg struct {
	vid sheep.VDIID
	gen sheep.Generation
}

func (undrainMsg) kind() messageKind { return kindUndrain }
func (undrainMsg) level() Level      { return LevelScopes }

func (m undrainMsg) append(b []byte) []byte {
	return le.AppendUint64(appendVID(b, m.vid), uint64(m.gen))
}

func (m undrainMsg) apply(s *state, from *member, _ *Entry, fx *effects) error {
	if o := s.owners[m.vid]; !o.Optional || o.prev != from.inc || o.prevGen != m.gen {
		return sheep.ErrStaleOwner
	}
	s.setOwner(m.vid, owner{Ownership: Ownership{Owner: from.inc, Node: from.node, Generation: m.gen}}, fx)
	return nil
}

// Undrain calls off this node's drain of generation gen, and so makes it the owner with that
// generation again. The error is sheep.ErrStaleOwner unless the drain is Optional. The caller must
// not call Drained for a drain that it has called off.
func (c *Cluster) Undrain(ctx context.Context, vid sheep.VDIID, gen sheep.Generation) error {
	return c.command(ctx, fmt.Sprintf("call off the drain of VDI %v", vid), undrainMsg{vid, gen})
}

func appendScope(b []byte, s sheep.Scope) []byte {
	return appendVID(codec.AppendString(b, s.Name), s.VDI)
}

func (d *decoder) scope() sheep.Scope { return sheep.Scope{Name: d.Text(), VDI: d.vid()} }

// appendProgress appends what LevelScopes has added to the state.
func (s *state) appendProgress(b []byte) []byte {
	for _, p := range s.plans {
		b = codec.AppendList(codec.AppendBool(b, p.open), p.frozen, appendVID)
		b = le.AppendUint64(appendScope(b, p.scope), uint64(p.since))
		b = codec.AppendString(codec.AppendBool(b, p.committed), p.stuck)
	}
	return codec.AppendList(b, s.ownedBy(func(o owner) bool { return o.onlyPlans }), appendVID)
}

// restoreProgress is the inverse of appendProgress. In an older state only the first plan is open.
func (s *state) restoreProgress(d *decoder) {
	if d.version < 8 {
		if len(s.plans) > 0 {
			s.plans[0].open, s.plans[0].frozen = true, s.frozen()
		}
		return
	}
	for _, p := range s.plans {
		p.open, p.frozen = d.Bool(), codec.List(d, 4, (*decoder).vid)
		p.scope, p.since = d.scope(), int64(d.U64())
		p.committed, p.stuck = d.Bool(), d.Text()
	}
	for _, vid := range codec.List(d, 4, (*decoder).vid) {
		o, ok := s.owners[vid]
		o.onlyPlans, o.Optional = true, !o.Plan
		s.owners[vid] = o
		d.FailIf(!ok)
	}
}
