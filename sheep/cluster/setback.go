package cluster

import (
	"errors"
	"fmt"
	"slices"

	"sheepdog/sheep"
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

func setBackError(store sheep.Node) error {
	return fmt.Errorf("%w: other nodes have seen later writes in the store of %v", ErrSetBack, store)
}

func forkError(a sheep.Node, b string) error {
	return fmt.Errorf("%w: so %v and %s may each have writes that the other lacks; nothing is overwritten; "+
		"choose the side to keep as \"Stores that were set back\" in docs/concepts/membership.md describes", ErrForked, a, b)
}

// judge returns an error if the joiner was set back, or has forked from the members.
func (s *state) judge(h hello) error {
	if len(h.lineage.runs) > 0 {
		if i := slices.IndexFunc(s.members, func(m *member) bool { return m.level < LevelLineage }); i >= 0 {
			return fmt.Errorf("%w: the cluster of %v has used feature level %d, and the member %v has only %d: upgrade that node",
				sheep.ErrVersion, h.node, LevelLineage, s.members[i].node, s.members[i].level)
		}
	}
	if s.forkedFrom(h.lineage) && !s.lineage.forcedWithout(h.lineage) && !h.lineage.forcedWithout(s.lineage) {
		return forkError(h.node, "the members "+addrs(s.present()))
	}
	if s.lineage.setBack(h.node.ID(), h.lineage.position()) {
		return setBackError(h.node)
	}
	return nil
}

// forkedFrom reports whether l has forked from the cluster's lineage. A cluster that has started
// has begun a run of its own, so no store may be ahead of it.
func (s *state) forkedFrom(l Lineage) bool {
	return !s.lineage.continues(l) && (s.started || !l.continues(s.lineage))
}

// accusesMember reports whether the joiner proves that a member of a waiting cluster was set back.
func (s *state) accusesMember(h hello) bool {
	return !s.started && !s.forkedFrom(h.lineage) &&
		slices.ContainsFunc(s.members, func(m *member) bool { return h.lineage.setBack(m.node.ID(), m.position) })
}

// dismissAll makes all members of a waiting cluster join again. The cluster forgets what they
// have told it, because a store that was set back has told it of the past.
func (s *state) dismissAll(e Entry, fx *effects) {
	for _, m := range s.members {
		fx.refused = append(fx.refused, refusal{m.inc, fmt.Errorf("%w: the store of a member was set back", ErrRejoin)})
	}
	s.restart(e, fx)
}

// learn takes over the lineage of a new member. Among the sides of a forced fork the newer epoch
// wins, as in join.
func (s *state) learn(m *member, h hello) {
	if len(h.lineage.runs) > 0 {
		s.setLevel(max(s.level, LevelLineage))
	}
	m.position = h.lineage.position()
	m.behind = s.remembered.setBack(m.node.ID(), m.position) || s.remembered.forkedFrom(h.lineage)
	switch {
	case !s.forkedFrom(h.lineage):
		s.lineage.merge(h.lineage)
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
	if !s.behindLog() && !s.lineage.forkedFrom(s.remembered) {
		s.lineage.merge(s.remembered)
	}
	s.remembered = Lineage{}
}

// beginRun appends a run to the lineage. Its id differs from those of other branches, because
// these have other processes.
func (s *state) beginRun() {
	if s.level < LevelLineage {
		return
	}
	id := s.lineage.position()
	for _, m := range s.members {
		id = id*31 + uint64(m.inc)
	}
	s.lineage.begin(id)
}

// A markMsg says that the proposer's store has saved the lineage up to a position. It takes a
// position itself, so that the next mark can be a higher one.
type markMsg struct{ position uint64 }

func (markMsg) kind() messageKind        { return kindMark }
func (markMsg) level() Level             { return LevelLineage }
func (m markMsg) append(b []byte) []byte { return le.AppendUint64(b, m.position) }

func (m markMsg) apply(s *state, from *member, _ *Entry, fx *effects) error {
	l := &s.lineage
	if !s.started || len(l.runs) == 0 || m.position > l.position() {
		return fmt.Errorf("%w: position %d of a lineage that ends at %d", sheep.ErrInvalid, m.position, l.position())
	}
	fx.firstMark = l.marked[from.node.ID()] < l.began()
	l.mark(from.node.ID(), m.position)
	l.runs[len(l.runs)-1].end++
	return nil
}
