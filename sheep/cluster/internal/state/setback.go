package state

import (
	"errors"
	"fmt"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster/internal/lineage"
)

// This file holds what the state decides by lineages.
//
// A store that was set back has a part of the cluster's past and nothing else. So the cluster
// may refill it. Each side of a fork has writes of its own, so only an operator may give one up.

// ErrSetBack says that this node's store was set back to an older state. The node has to make it
// a new store before it joins again.
var ErrSetBack = errors.New("the store was set back to an older state")

// ErrForked says that two stores have gone on without each other.
var ErrForked = errors.New("a store was set back to an older state, and has served clients since")

// SetBackError returns ErrSetBack for the store of a node.
func SetBackError(store sheep.Node) error {
	return fmt.Errorf("%w: other nodes have seen later writes in the store of %v", ErrSetBack, store)
}

// ForkError returns ErrForked for the two sides of a fork.
func ForkError(a sheep.Node, b string) error {
	return fmt.Errorf("%w: so %v and %s may each have writes that the other lacks; nothing is overwritten; "+
		"choose the side to keep as \"Stores that were set back\" in docs/concepts/membership.md describes", ErrForked, a, b)
}

// judge returns an error if the joiner was set back, or has forked from the members.
func (s *state) judge(h hello) error {
	if h.lineage.Position() > 0 {
		if i := slices.IndexFunc(s.members, func(m *member) bool { return m.level < LevelLineage }); i >= 0 {
			return fmt.Errorf("%w: the cluster of %v has used feature level %d, and the member %v has only %d: upgrade that node",
				sheep.ErrVersion, h.node, LevelLineage, s.members[i].node, s.members[i].level)
		}
	}
	if s.forkedFrom(h.lineage) && !s.lineage.ForcedWithout(h.lineage) && !h.lineage.ForcedWithout(s.lineage) {
		return ForkError(h.node, "the members "+addrs(s.present()))
	}
	if s.lineage.SetBack(h.node.ID(), h.lineage.Position()) {
		return SetBackError(h.node)
	}
	return nil
}

// ForkedFrom reports whether l has forked from the cluster's lineage. A cluster that has started
// has begun a run of its own, so no store may be ahead of it.
func (s *state) forkedFrom(l lineage.Lineage) bool {
	return !s.lineage.Continues(l) && (s.started || !l.Continues(s.lineage))
}

// accusesMember reports whether the joiner proves that a member of a waiting cluster was set back.
func (s *state) accusesMember(h hello) bool {
	return !s.started && !s.forkedFrom(h.lineage) &&
		slices.ContainsFunc(s.members, func(m *member) bool { return h.lineage.SetBack(m.node.ID(), m.position) })
}

// dismissAll makes all members of a waiting cluster join again. The cluster forgets what they
// have told it, because a store that was set back has told it of the past.
func (s *state) dismissAll(e Entry, fx *Effects) {
	for _, m := range s.members {
		fx.Refused = append(fx.Refused, refusal{m.inc, m.node, fmt.Errorf("%w: the store of a member was set back", ErrRejoin)})
	}
	s.restart(e, fx)
}

// learn takes over the lineage of a new member. Among the sides of a forced fork the newer epoch
// wins, as in join.
func (s *state) learn(m *member, h hello) {
	if h.lineage.Position() > 0 {
		s.setLevel(max(s.level, LevelLineage))
	}
	m.position = h.lineage.Position()
	m.behind = s.remembered.SetBack(m.node.ID(), m.position) || s.remembered.ForkedFrom(h.lineage)
	switch {
	case !s.forkedFrom(h.lineage):
		s.lineage.Merge(h.lineage)
	case !s.started && h.epoch > s.epoch:
		s.lineage = h.lineage
	}
}

// behindLog reports whether the log knows more of a member's store than that store does. If no
// other store accuses it, all present stores were set back together.
func (s *state) behindLog() bool {
	return slices.ContainsFunc(s.members, func(m *member) bool { return m.behind })
}

// recall continues the lineage that the log remembers, unless the stores disagree with it. An
// absent store may have saved more of it than the members.
func (s *state) recall() {
	if !s.behindLog() && !s.lineage.ForkedFrom(s.remembered) {
		s.lineage.Merge(s.remembered)
	}
	s.remembered = lineage.Lineage{}
}

// beginRun appends a run to the lineage. Its id differs from those of other branches, because
// these have other processes.
func (s *state) beginRun() {
	if s.level < LevelLineage {
		return
	}
	id := s.lineage.Position()
	for _, m := range s.members {
		id = id*31 + uint64(m.inc)
	}
	s.lineage.Begin(id)
}

// A MarkMsg says that the proposer's store has saved the lineage up to a position. It takes a
// position itself, so that the next mark can be a higher one.
type MarkMsg struct{ Position uint64 }

func (MarkMsg) kind() messageKind        { return kindMark }
func (MarkMsg) level() Level             { return LevelLineage }
func (m MarkMsg) append(b []byte) []byte { return le.AppendUint64(b, m.Position) }

func (m MarkMsg) apply(s *state, from *member, _ *Entry, fx *Effects) error {
	l := &s.lineage
	if !s.started || l.Position() == 0 || m.Position > l.Position() {
		return fmt.Errorf("%w: position %d of a lineage that ends at %d", sheep.ErrInvalid, m.Position, l.Position())
	}
	fx.FirstMark = !l.RunMarked(from.node.ID())
	l.Step(from.node.ID(), m.Position)
	return nil
}
