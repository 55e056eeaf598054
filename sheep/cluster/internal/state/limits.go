package state

import (
	"cmp"
	"maps"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
)

// Limits is the table of the I/O limits. A limit covers a volume with its snapshots, and stands
// under the volume's present name. state.followVolumes keeps it with the volume.
type Limits struct {
	Revision uint64                 // the epoch of the last change in the high half, then a counter
	ByName   map[string]sheep.Limit // views share it, so a change makes a new map
}

// set changes one limit in the given epoch.
func (l *Limits) set(name string, limit sheep.Limit, epoch sheep.Epoch) {
	l.Revision = max(l.Revision+1, uint64(epoch)<<32)
	l.merge(map[string]sheep.Limit{name: limit})
	if limit == (sheep.Limit{}) {
		delete(l.ByName, name)
	}
}

// setLimit gives a name a limit, unless it has that already.
func (s *state) setLimit(name string, limit sheep.Limit, fx *Effects) {
	if s.limits.ByName[name] != limit {
		s.limits.set(name, limit, s.epoch)
		fx.View = true
	}
}

func (l *Limits) merge(more map[string]sheep.Limit) {
	all := make(map[string]sheep.Limit, len(l.ByName)+len(more))
	maps.Copy(all, l.ByName)
	maps.Copy(all, more)
	l.ByName = all
}

func (l Limits) append(b []byte) []byte {
	b = le.AppendUint64(b, l.Revision)
	return codec.AppendList(b, slices.Sorted(maps.Keys(l.ByName)), func(b []byte, name string) []byte {
		return codec.AppendLimit(codec.AppendString(b, name), l.ByName[name])
	})
}

func (d *decoder) limits() Limits {
	l, last := Limits{Revision: d.U64()}, ""
	for range d.Count(26) {
		name, limit := d.Text(), d.Limit()
		d.FailIf(name <= last || limit.Check() != nil)
		if l.ByName == nil {
			l.ByName = make(map[string]sheep.Limit)
		}
		l.ByName[name], last = limit, name
	}
	return l
}

// SetLimitMsg sets or removes the limit of a disk.
type SetLimitMsg struct {
	Name  string
	Limit sheep.Limit
}

func (SetLimitMsg) kind() messageKind { return kindSetLimit }
func (m SetLimitMsg) append(b []byte) []byte {
	return codec.AppendLimit(codec.AppendString(b, m.Name), m.Limit)
}

func (m SetLimitMsg) apply(s *state, _ *member, _ *Entry, fx *Effects) error {
	if err := cmp.Or(s.serving(), m.Limit.Check(), s.serves(m.Name)); err != nil {
		return err
	}
	s.limits.set(m.Name, m.Limit, s.epoch)
	fx.View = true
	return nil
}

// offerLimitsMsg carries a part of the table that a store has kept.
type offerLimitsMsg struct{ part Limits }

func (offerLimitsMsg) kind() messageKind        { return kindOfferLimits }
func (m offerLimitsMsg) append(b []byte) []byte { return m.part.append(b) }

func (m offerLimitsMsg) apply(s *state, _ *member, _ *Entry, fx *Effects) error {
	switch {
	case m.part.Revision > s.limits.Revision:
		s.limits, fx.View = m.part, true
	case m.part.Revision == s.limits.Revision:
		s.limits.merge(m.part.ByName)
		fx.View = true
	}
	return nil
}

func (l Limits) stamp() Stamp { return Stamp{l.Revision, len(l.ByName)} }

// limitsPerMessage keeps an offer with the longest names below MaxMessage.
const limitsPerMessage = 256

// offers implements Machine.Offers.
func (l Limits) offers(s *state) (offers []Message) {
	names := slices.Sorted(maps.Keys(l.ByName))
	for more := l.stamp().After(s.limits.stamp()); more; more = len(names) > 0 {
		part := Limits{Revision: l.Revision, ByName: make(map[string]sheep.Limit)}
		for ; len(names) > 0 && len(part.ByName) < limitsPerMessage; names = names[1:] {
			part.ByName[names[0]] = l.ByName[names[0]]
		}
		offers = append(offers, offerLimitsMsg{part})
	}
	return offers
}
