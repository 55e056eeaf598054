package state

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/registry"
	"sheepdog/sheep/cluster/access"
	"sheepdog/sheep/cluster/internal/records"
)

// No inode has the limits, the attachments and the registry, and some
// drivers lose their log when all nodes stop. So each store keeps these tables too, and its node
// offers them to the cluster that it joins. The highest revision wins.
//
// A format empties the tables, in the state and in the store. A new setting belongs in the registry.

// A Table is a part of the state that the stores keep.
type Table struct {
	Name string // of its file

	// Prompt makes each node save a change before it answers the proposer. The other tables are
	// saved in the background.
	Prompt bool

	stamp  func(*state) Stamp
	append func(s *state, b []byte) []byte
	decode func(*decoder) Saved
}

// A Stamp orders the states of a table.
type Stamp struct {
	revision uint64
	rows     int // an offer comes in parts, which have the same revision
}

// After reports whether s is of a later table than other, or of the whole of which other is a part.
func (s Stamp) After(other Stamp) bool {
	return s.revision > other.revision || s.revision == other.revision && s.rows > other.rows
}

// Saved is a table as a store has kept it. The zero value is that of a store without the table.
type Saved struct {
	Stamp  Stamp
	offers func(*state) []Message
}

// RegistryTable is the name of the registry among the Tables.
const RegistryTable = "registry"

// Tables returns the tables that the stores keep.
func Tables() []Table {
	return []Table{{
		Name: "limits", Prompt: true,
		stamp:  func(s *state) Stamp { return s.limits.stamp() },
		append: func(s *state, b []byte) []byte { return s.limits.append(b) },
		decode: func(d *decoder) Saved { l := d.limits(); return Saved{l.stamp(), l.offers} },
	}, {
		Name:   "attachments",
		stamp:  func(s *state) Stamp { return Stamp{s.attachments.Revision(), s.attachments.Len()} },
		append: func(s *state, b []byte) []byte { return s.attachments.Append(b) },
		decode: decodeSavedAttachments,
	}, {
		Name: RegistryTable, Prompt: true,
		stamp: func(s *state) Stamp { return Stamp{revision: s.registry.Revision} },
		append: func(s *state, b []byte) []byte {
			return s.registry.Whole().Append(le.AppendUint64(b, s.settings.Ctime))
		},
		decode: decodeSavedRegistry,
	}}
}

// Decode is the inverse of Machine.Encode.
func (t *Table) Decode(b []byte) (Saved, error) {
	d := newDecoder(b)
	saved := t.decode(d)
	if err := d.End(); err != nil {
		return Saved{}, err
	}
	return saved, nil
}

// Stamp returns the stamp of a table. It is zero until the cluster has started, because a store
// may still offer a newer table.
func (mc *Machine) Stamp(t *Table) Stamp {
	if !mc.s.started {
		return Stamp{}
	}
	return t.stamp(mc.s)
}

// Encode returns a table as a store keeps it.
func (mc *Machine) Encode(t *Table) []byte { return t.append(mc.s, nil) }

// Offers returns the messages that bring a store's table into the state, or none if the state
// has a newer one. An empty table counts too: it overrules a store that has missed a removal.
func (mc *Machine) Offers(saved Saved) []Message {
	if saved.offers == nil {
		return nil
	}
	return saved.offers(mc.s)
}

// offerSize bounds the encoded rows of one message.
const offerSize = MaxMessage / 2

func decodeSavedAttachments(d *decoder) Saved {
	t := access.DecodeTable(d.Decoder)
	return Saved{Stamp{t.Revision(), t.Len()}, func(s *state) (offers []Message) {
		if s.attachments.Wants(&t, !s.started) {
			for _, part := range t.Parts(offerSize) {
				offers = append(offers, offerAttachmentsMsg{part})
			}
		}
		return offers
	}}
}

// AllKinds is the value of Effects.Records if any record may have changed. No record has this kind.
const AllKinds = "\x00"

// ErrOtherVersion is the error of a SwapMsg whose record has changed.
var ErrOtherVersion = errors.New("the record has another version")

// Registry returns the records themselves. The caller must not change them.
func (mc *Machine) Registry() *registry.Rows { return &mc.s.registry.Rows }

// SwapMsg is registry.Store.Swap.
type SwapMsg struct{ Record registry.Record }

func (SwapMsg) kind() messageKind        { return kindSwap }
func (SwapMsg) level() Level             { return LevelRegistry }
func (m SwapMsg) append(b []byte) []byte { return records.AppendRecord(b, m.Record) }

func (m SwapMsg) apply(s *state, _ *member, _ *Entry, fx *Effects) error {
	if err := s.serving(); err != nil {
		return err
	}
	if err := s.level.Permits(m); err != nil {
		return err
	}
	if swapped, err := s.registry.Swap(m.Record, s.epoch); !swapped {
		return cmp.Or(err, ErrOtherVersion)
	}
	fx.Records = m.Record.Kind
	return nil
}

// offerRegistryMsg carries a part of the registry that a store has kept.
type offerRegistryMsg struct {
	ctime uint64 // of the store's cluster; a format may overtake the offer
	part  records.Part
}

func (offerRegistryMsg) kind() messageKind        { return kindOfferRegistry }
func (m offerRegistryMsg) append(b []byte) []byte { return m.part.Append(le.AppendUint64(b, m.ctime)) }

func (m offerRegistryMsg) apply(s *state, _ *member, _ *Entry, fx *Effects) error {
	if LevelRegistry.exceeds(s.members) {
		return sheep.ErrVersion
	}
	if m.ctime != s.settings.Ctime {
		return nil
	}
	s.setLevel(max(s.level, LevelRegistry)) // as for attachments
	if fx.View = true; s.registry.Offer(m.part) {
		fx.Records = AllKinds
	}
	return nil
}

func decodeSavedRegistry(d *decoder) Saved {
	ctime, whole := d.U64(), records.DecodePart(d.Decoder)
	return Saved{Stamp{revision: whole.Revision}, func(s *state) (offers []Message) {
		if whole.Revision > s.registry.Revision {
			for _, part := range whole.Split(offerSize) {
				offers = append(offers, offerRegistryMsg{ctime, part})
			}
		}
		return offers
	}}
}

// followVolumes keeps limits, rules and blocklists with their volumes when names change hands. The
// caller has yet to apply the changes.
func (s *state) followVolumes(changes []sheep.VDIChange, fx *Effects) {
	for _, c := range changes {
		switch v, was := c.VDI, s.vdis.all[c.VDI.ID]; {
		case c.Drop:
		case c.RenamedFrom != "":
			s.followRename(c, fx)
		case v.Deleted && was != nil && was.isHead() && s.level >= LevelAttachments:
			s.attachments.Vacate(was.vdi.Name, c.Disk, s.index)
		case !v.Deleted && !v.Snapshot && !s.keepsName(c):
			s.retire(v.Name, fx)
			s.setLimit(v.Name, s.attachments.Reinstate(v.Name, c.Disk, s.index), fx)
		}
	}
}

// keepsName reports whether a head belongs to the volume that has had its name last. Without
// ids, it does if it stems from a VDI of that name.
func (s *state) keepsName(c sheep.VDIChange) bool {
	name := c.VDI.Name
	if len(s.vdis.heads(name)) > 0 || s.level < LevelAttachments {
		return true
	}
	if former := s.attachments.Former(name); former != 0 && c.Disk != 0 {
		return former == c.Disk
	}
	return slices.Contains(s.vdis.named[name], c.VDI.ID) || slices.Contains(s.vdis.named[name], c.VDI.Parent)
}

// followRename gives a VDI the settings of its parent, whose place it takes.
func (s *state) followRename(c sheep.VDIChange, fx *Effects) {
	v := c.VDI
	if value, ok := s.deadlines.vdis[v.Parent]; ok {
		s.deadlines.set(v.ID, time.Duration(value))
	}
	s.uncached.set(v.ID, s.uncached.has(v.Parent))
	if fx.View = true; !v.Snapshot {
		s.setLimit(v.Name, s.limits.ByName[c.RenamedFrom], fx)
		s.setLimit(c.RenamedFrom, sheep.Limit{}, fx)
		s.attachments.Rename(c.RenamedFrom, v.Name, s.index)
	}
}

// retire takes the limit, the rules and the blocklist from a name.
func (s *state) retire(name string, fx *Effects) {
	s.attachments.Retire(name, s.limits.ByName[name], s.index)
	s.setLimit(name, sheep.Limit{}, fx)
}

// dropUnusedNames drops the rows of those names that no VDI has any more.
func (s *state) dropUnusedNames(names []string, fx *Effects) {
	for _, name := range names {
		if !s.vdis.exists(name) {
			s.retire(name, fx)
			s.attachments.Release(name, s.index)
		}
	}
}
