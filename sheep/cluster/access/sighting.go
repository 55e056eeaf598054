package access

import "sheepdog/sheep"

// A Sighting is what a gateway has seen of a client. The numbers are the log's: never renumber.
type Sighting uint8

// The sightings.
const (
	Closed     Sighting = 1 // the client has closed in order, and all its changes have succeeded
	Released   Sighting = 2 // it has given the disk back; changes may still be in flight
	Exited     Sighting = 3 // its process has ended
	Broken     Sighting = 4 // it has no connection any more
	Suspended  Sighting = 5 // the same, and all its writes are flushed
	Reappeared Sighting = 6 // it has a connection again, or its process lives
)

// Sight changes the record of w's client, if the gateway is the one to know. Otherwise it does
// nothing, because the client has gone on elsewhere. A writer without a session stands for all
// connections of its client.
func (t *Table) Sight(disk string, w *Writer, seen Sighting, at Gate, index uint64) (fence Fence) {
	d := t.of(disk)
	r := d.find(w, at)
	if r == nil || r.state == ended || r.client.Resembles(w.Client) {
		return NoFence
	}
	claimant := r.group == w.groupAt(at.Life)
	here := r.life == at.Life && (w.Client.Token == 0 || w.Session == 0 || claimant)
	switch {
	case seen == Released && w.Anonymous() && r.state.Holds() && r.opens > 1:
		r.opens--
	case seen == Released && r.state.Holds() && (here || w.Anonymous() || w.Session == 0),
		seen == Closed && (here && claimant || (here || r.state == sheep.Away) && w.Client.Token == 0 && w.Client.Exact()),
		seen == Exited && r.client == w.Client:
		if r.state.Holds() && seen != Closed {
			fence = Drain
		}
		r.end()
	case seen == Broken && here:
		r.wentAway(index)
	case seen == Suspended && here:
		r.suspend(d, index)
	case seen == Reappeared && r.state == sheep.Away && !at.Quiet:
		r.returned(at, index)
	default:
		return NoFence
	}
	t.edit(disk, index).trim()
	return fence
}

// Depart marks the clients of a gateway that has left as away. Its leave fences their changes.
func (t *Table) Depart(life sheep.Incarnation, index uint64) {
	t.eachAt(life, index, func(_ *diskRecords, r *record) { r.wentAway(index) })
}

// Suspend marks the clients of a gateway as away. The gateway has flushed all their writes.
func (t *Table) Suspend(life sheep.Incarnation, index uint64) {
	t.eachAt(life, index, func(d *diskRecords, r *record) { r.suspend(d, index) })
}

// eachAt calls fn for the clients that are present at a gateway, and lets it change them. The
// order is random, so fn must have no other effect.
func (t *Table) eachAt(life sheep.Incarnation, index uint64, fn func(*diskRecords, *record)) {
	changed := false
	for _, d := range t.disks {
		for _, r := range d.records {
			if r.life == life {
				fn(d, r)
				changed = true
			}
		}
	}
	if changed {
		t.Touch(index)
	}
}

// Lose hands the write loss of the entry since on to the clients of a disk. The disk keeps that
// index for ever, and each client hears of it by itself. Lose reports whether the disk has records.
func (t *Table) Lose(disk string, since, index uint64) bool {
	if t.disks[disk] == nil {
		return false
	}
	d := t.edit(disk, index)
	d.lost = max(d.lost, since)
	return true
}

// Tell records that w's client has heard of the write losses up to loss, or had no part in them.
func (t *Table) Tell(disk string, w *Writer, loss uint64, at Gate, index uint64) {
	if r := t.of(disk).find(w, at); r != nil && !r.client.Resembles(w.Client) {
		r.told = max(r.told, loss)
		t.Touch(index)
	}
}
