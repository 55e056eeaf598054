package state

import (
	"maps"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
)

// Copies differ after a departure for two reasons. A gateway has died during a write, or a holder
// has lost writes that it had answered. An orderly departure rules out both: the member owns no
// VDI, and its store is up to date, durable and closed for requests. The living gateways repeat
// their unfinished writes in the next epoch, which raises the write epoch of these objects.
//
// So while all departures are orderly, copies with the same write epoch are equal. Recovery then
// compares no contents, neither at the departure nor at the return. tests/model/orderly.pml
// checks that.

// departures is what the state knows of them.
type departures struct {
	since  sheep.Epoch                   // all were orderly from this epoch on; 0 if unknown
	intact map[sheep.StoreID]sheep.Epoch // the stores that have left since, and their last epochs
}

// An IntactMsg says that the proposer's store is up to date in an epoch, is durable, and takes no
// more requests.
type IntactMsg struct{ Epoch sheep.Epoch }

func (IntactMsg) kind() messageKind        { return kindIntact }
func (IntactMsg) level() Level             { return LevelOrderly }
func (m IntactMsg) append(b []byte) []byte { return le.AppendUint32(b, uint32(m.Epoch)) }

func (m IntactMsg) apply(s *state, from *member, _ *Entry, _ *Effects) error {
	if m.Epoch > s.epoch {
		return &sheep.StaleEpochError{Sent: m.Epoch, Current: s.epoch}
	}
	from.closedIn = m.Epoch
	return nil
}

// noteDeparture judges the leave of a member, before the member loses its ownerships. A strict
// cluster has no orderly ones, because its gateways give writes up when a zone goes.
func (s *state) noteDeparture(gone *member) {
	if s.level < LevelOrderly {
		return
	}
	d := &s.departures
	owned := s.owners.where(func(o owner) bool { return o.Owner == gone.inc || o.prev == gone.inc })
	if gone.closedIn == 0 || len(owned) > 0 || s.settings.Flags&FlagStrict != 0 {
		*d = departures{since: s.epoch + 1}
		return
	}
	if d.since == 0 {
		d.since = s.epoch
	}
	if gone.node.VNodes > 0 {
		d.add(gone.node.ID(), gone.closedIn)
	}
}

func (d *departures) add(store sheep.StoreID, e sheep.Epoch) {
	if d.intact == nil {
		d.intact = make(map[sheep.StoreID]sheep.Epoch)
	}
	d.intact[store] = e
}

// noteReturn passes what is known of a store on to its new member.
func (d *departures) noteReturn(m *member) {
	m.intactIn = d.intact[m.node.ID()]
	delete(d.intact, m.node.ID())
}

// OrderlySince reports whether all members that have left in epoch e or later have left in order.
func (v *View) OrderlySince(e sheep.Epoch) bool { return v.orderlySince != 0 && v.orderlySince <= e }

// CrashedSince reports whether a member may have left without order in epoch e or later. Unlike the
// opposite of OrderlySince it is false while the log knows of no departure.
func (v *View) CrashedSince(e sheep.Epoch) bool { return v.orderlySince > e }

func (d departures) append(b []byte) []byte {
	return codec.AppendList(le.AppendUint32(b, uint32(d.since)), slices.Sorted(maps.Keys(d.intact)), func(b []byte, store sheep.StoreID) []byte {
		return le.AppendUint32(le.AppendUint64(b, uint64(store)), uint32(d.intact[store]))
	})
}

func (d *decoder) departures() departures {
	all := departures{since: sheep.Epoch(d.U32())}
	var last sheep.StoreID
	for range d.Count(12) {
		store := sheep.StoreID(d.U64())
		d.FailIf(store <= last)
		all.add(store, sheep.Epoch(d.U32()))
		last = store
	}
	return all
}
