package broadcast

import (
	"bytes"
	"hash/crc64"
	"maps"
	"slices"
	"time"

	"sheepdog/sheep/cluster/driver/external"
)

// A replica takes a checkpoint after checkpointCost bytes of records, and counts
// recordCost more for each. It then drops the records before the previous checkpoint, so
// a process that was cut off briefly can still catch up.
const (
	checkpointCost = 1 << 20
	recordCost     = 2 << 10
)

// A replica is the protocol of one process, without network and clock.
//
// The votes and acknowledgements of a replica that has a log depend only on the messages
// that it has received. So all such processes of a host say the same, sooner or later, and
// any of them may speak for the host.
type replica struct {
	id     uint64
	cfg    external.Config
	reader external.Reader
	hosts  int
	out    []message // to be sent

	round    uint64    // the largest seen
	promised ballot    // the latest that this process has voted in
	election election  // of promised
	calling  bool      // an own call has not come back yet
	warned   bool      // the operator knows that a majority is missing
	progress time.Time // when the election or the log last advanced

	log      uint64 // the round that founded the log; 0 for a process that has none yet
	accepted ballot // in which the history was last extended
	history
	delivered uint64 // base ≤ delivered ≤ prepared ≤ end
	prepared  uint64
	tally     tally // of accepted

	next history // the checkpoint that will replace that of history
	cost int     // of the records that were delivered since next

	pending []byte // the own record, until it is delivered
}

// A tally counts the acknowledgements of one ballot.
type tally struct {
	sum      uint64            // of all records of the ballot
	sums     map[uint64]uint64 // sum as it was at each position that is not prepared yet
	received map[uint32]uint64 // by host: up to where it has the same records
	prepared map[uint32]uint64 // by host
	due      bool              // this process has news to acknowledge
}

func checksum(sum uint64, b []byte) uint64 { return crc64.Update(sum, crc64.MakeTable(crc64.ECMA), b) }

func (r *replica) majority() int { return r.hosts/2 + 1 }

// open reports whether the log takes records: the latest election is over.
func (r *replica) open() bool { return r.log != 0 && r.accepted == r.promised }

func (r *replica) send(m message) {
	m.sender, m.ballot = r.id, r.promised
	r.out = append(r.out, m)
}

// propose sends a record now, and in each later ballot until it is delivered.
func (r *replica) propose(record []byte) {
	r.pending = record
	if r.open() && record != nil {
		r.send(message{kind: kindRecord, data: record})
	}
}

// flush returns the messages to send. The caller calls it after other calls, and at each
// heartbeat.
func (r *replica) flush(now time.Time) (out []message) {
	if r.open() && r.tally.due && r.hosts > 1 {
		r.tally.due = false
		r.send(message{kind: kindAck, position: r.end(), sum: r.tally.sum, prepared: r.prepared})
	}
	r.campaign(now)
	out, r.out = r.out, nil
	return out
}

// receive handles the next message of the Bus.
func (r *replica) receive(d delivery, now time.Time) error {
	m, err := decodeMessage(d.data)
	if err != nil {
		return err
	}
	r.round = max(r.round, m.ballot.round)
	switch {
	case m.kind == kindCall:
		r.vote(m, now)
		return nil
	case m.ballot != r.promised:
		return nil
	case !r.open():
		return r.elect(d.host, m, now)
	}
	switch t := &r.tally; m.kind {
	case kindRecord:
		r.records = append(r.records, m.data)
		t.sum, t.due = checksum(t.sum, d.data), true
		t.sums[r.end()] = t.sum
	case kindAck:
		if sum, ok := t.sums[m.position]; ok && sum == m.sum {
			t.received[d.host] = max(t.received[d.host], m.position)
		}
		t.prepared[d.host] = max(t.prepared[d.host], m.prepared)
	}
	return r.advance(now)
}

// advance prepares and delivers the records that have enough acknowledgements.
func (r *replica) advance(now time.Time) error {
	for upTo := r.agreed(r.tally.received); r.prepared < upTo; {
		r.prepared++
		delete(r.tally.sums, r.prepared)
		r.tally.due = true
	}
	for upTo := min(r.prepared, r.agreed(r.tally.prepared)); r.delivered < upTo; {
		r.progress = now
		if err := r.deliver(r.records[r.delivered-r.base]); err != nil {
			return err
		}
	}
	return nil
}

// agreed returns the largest position that a majority of the hosts has reached. A single
// host has one order, and needs no acknowledgements.
func (r *replica) agreed(positions map[uint32]uint64) uint64 {
	switch {
	case r.hosts == 1:
		return r.end()
	case len(positions) < r.majority():
		return 0
	}
	return slices.Sorted(maps.Values(positions))[len(positions)-r.majority()]
}

func (r *replica) deliver(record []byte) error {
	if err := r.reader.Apply(record); err != nil {
		return err
	}
	r.delivered++
	if bytes.Equal(record, r.pending) {
		r.pending = nil
	}
	if r.cost += len(record) + recordCost; r.cost < checkpointCost {
		return nil
	}
	if r.next.base > r.base {
		r.next.records = slices.Clone(r.records[r.next.base-r.base:])
		r.history = r.next
	}
	r.next, r.cost = history{base: r.delivered, checkpoint: r.reader.Checkpoint()}, 0
	return nil
}
