package cluster

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
)

// Limits is the table of the I/O limits. A limit belongs to a name, so it covers the disk
// with its snapshots, and outlasts a rollback. It ends with the last VDI of that name, or when
// a new disk takes the name.
//
// Some drivers lose their log when all nodes stop. So each store keeps the table too, and
// its node offers it to the starting cluster. The highest revision wins.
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

func (l *Limits) merge(more map[string]sheep.Limit) {
	all := make(map[string]sheep.Limit, len(l.ByName)+len(more))
	maps.Copy(all, l.ByName)
	maps.Copy(all, more)
	l.ByName = all
}

// Append appends the encoded table to b.
func (l Limits) Append(b []byte) []byte {
	b = le.AppendUint64(b, l.Revision)
	return codec.AppendList(b, slices.Sorted(maps.Keys(l.ByName)), func(b []byte, name string) []byte {
		return appendLimit(codec.AppendString(b, name), l.ByName[name])
	})
}

// DecodeLimits is the inverse of Limits.Append.
func DecodeLimits(b []byte) (Limits, error) {
	d := newDecoder(b)
	l := d.limits()
	return l, d.End()
}

func (d *decoder) limits() Limits {
	l, last := Limits{Revision: d.U64()}, ""
	for range d.Count(26) {
		name, limit := d.Text(), d.limit()
		d.FailIf(name <= last || limit.Check() != nil)
		if l.ByName == nil {
			l.ByName = make(map[string]sheep.Limit)
		}
		l.ByName[name], last = limit, name
	}
	return l
}

func appendLimit(b []byte, l sheep.Limit) []byte {
	return le.AppendUint64(le.AppendUint64(le.AppendUint64(b, l.IOPS), l.Bandwidth), uint64(l.Burst))
}

func (d *decoder) limit() sheep.Limit {
	return sheep.Limit{IOPS: d.U64(), Bandwidth: d.U64(), Burst: time.Duration(d.U64())}
}

// dropUnusedLimits ends the limits of those names that no VDI has any more.
func (s *state) dropUnusedLimits(names []string, fx *effects) {
	for _, name := range names {
		if s.limits.ByName[name] != (sheep.Limit{}) && !s.vdis.exists(name) {
			s.limits.set(name, sheep.Limit{}, s.epoch)
			fx.view = true
		}
	}
}

// setLimitMsg sets or removes the limit of a disk.
type setLimitMsg struct {
	name  string
	limit sheep.Limit
}

func (setLimitMsg) kind() messageKind { return kindSetLimit }
func (m setLimitMsg) append(b []byte) []byte {
	return appendLimit(codec.AppendString(b, m.name), m.limit)
}

func (m setLimitMsg) apply(s *state, _ *member, _ *Entry, fx *effects) error {
	if err := cmp.Or(s.serving(), m.limit.Check()); err != nil {
		return err
	}
	if !s.vdis.exists(m.name) {
		return sheep.ErrNoVDI
	}
	s.limits.set(m.name, m.limit, s.epoch)
	fx.view = true
	return nil
}

// SetLimit sets the limit of a disk, or removes it if limit is zero. The error is
// sheep.ErrNoVDI for an unknown name, and sheep.ErrInvalid for a limit out of bounds.
func (c *Cluster) SetLimit(ctx context.Context, name string, limit sheep.Limit) error {
	return c.command(ctx, fmt.Sprintf("set the limit of VDI %q", name), setLimitMsg{name, limit})
}

// offerLimitsMsg carries a part of the table that a store has kept.
type offerLimitsMsg struct{ part Limits }

func (offerLimitsMsg) kind() messageKind        { return kindOfferLimits }
func (m offerLimitsMsg) append(b []byte) []byte { return m.part.Append(b) }

func (m offerLimitsMsg) apply(s *state, _ *member, _ *Entry, fx *effects) error {
	switch {
	case m.part.Revision > s.limits.Revision:
		s.limits, fx.view = m.part, true
	case m.part.Revision == s.limits.Revision:
		s.limits.merge(m.part.ByName)
		fx.view = true
	}
	return nil
}

// limitsPerMessage keeps an offer with the longest names below MaxMessage.
const limitsPerMessage = 256

// Newer reports whether l is a later table than other, or the whole of which other is a part.
func (l Limits) Newer(other Limits) bool {
	return l.Revision > other.Revision || l.Revision == other.Revision && len(l.ByName) > len(other.ByName)
}

// offerLimits proposes the store's table if it is newer than the cluster's. An empty table
// counts too: its revision overrules a store that has missed the last removal.
func (c *Cluster) offerLimits(ctx context.Context) error {
	kept := c.cfg.History.Limits
	names := slices.Sorted(maps.Keys(kept.ByName))
	for more := kept.Newer(c.View().Limits); more; more = len(names) > 0 {
		part := Limits{Revision: kept.Revision, ByName: make(map[string]sheep.Limit)}
		for ; len(names) > 0 && len(part.ByName) < limitsPerMessage; names = names[1:] {
			part.ByName[names[0]] = kept.ByName[names[0]]
		}
		if _, err := c.propose(ctx, offerLimitsMsg{part}); err != nil {
			return err
		}
	}
	return nil
}
