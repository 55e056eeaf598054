package cluster

import (
	"fmt"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
)

// The messages by which gateways tell the log about their clients.

// A Claim asks for a disk on behalf of a connection.
type Claim struct {
	Disk   string
	Writer Writer

	// Lock marks a LOCK_VDI. Its client sends no change before it has the answer, so the
	// connection is not too old. A native client sends it only when it opens the disk, so that
	// client is a new one.
	Lock bool

	// Overdue is a log index. A client that went away then or earlier has outlasted its grace
	// time, and the claim displaces it.
	Overdue uint64

	// Final says that the client will not ask again. If the disk is in use and the client's
	// process is known, the process comes on the blocklist.
	Final bool
}

type claimMsg struct{ Claim }

func (claimMsg) kind() messageKind { return kindClaim }
func (claimMsg) level() Level      { return LevelAttachments }

func (m claimMsg) append(b []byte) []byte {
	b = appendWriter(codec.AppendString(b, m.Disk), m.Writer)
	return codec.AppendBool(le.AppendUint64(codec.AppendBool(b, m.Lock), m.Overdue), m.Final)
}

func decodeClaim(d *decoder) message {
	return claimMsg{Claim{Disk: d.Text(), Writer: d.writer(), Lock: d.Bool(), Overdue: d.U64(), Final: d.Bool()}}
}

// apply is an exception among the messages: a final claim that fails records the refusal.
func (m claimMsg) apply(s *state, from *member, e *Entry, fx *effects) error {
	if err := s.serving(); err != nil {
		return err
	}
	if !s.vdis.exists(m.Disk) {
		return sheep.ErrNoVDI
	}
	d, w, at := s.attachments.of(m.Disk), &m.Writer, s.gate(from.inc, from.node)
	r, err := m.judge(d, at)
	if err != nil {
		return about(m.Disk, err)
	}
	var rivals []*record
	switch {
	case m.Lock && w.Anonymous():
		rivals = d.rivals(w, nil, at)
	case r == nil || !r.state.Holds():
		rivals = d.rivals(w, r, at)
		if w.Anonymous() {
			return about(m.Disk, busy(w, rivals)) // the lock that it meant to join has ended
		}
	}
	if err := s.checkRoom(m.Disk, r, at); err != nil {
		return err
	}
	if slices.ContainsFunc(rivals, func(r *record) bool { return r.state != sheep.Away || r.left > m.Overdue }) {
		if m.Final && !m.Lock && w.Client.Process.PID != 0 {
			d = s.attachments.edit(m.Disk, s.index)
			d.raise(r, w, from.node).evict(sheep.Refused, e)
			d.trim()
		}
		return about(m.Disk, busy(w, rivals))
	}
	m.grant(s, r, rivals, from, e, fx)
	return nil
}

// judge returns the record that the claim would use, or nil for a new one. It fails if the
// claim would fail even without rivals.
func (m *claimMsg) judge(d *diskRecords, at gate) (*record, error) {
	w := &m.Writer
	if !m.Lock {
		r, err := d.judge(w, at, false)
		if refusal, ok := err.(*Refusal); err == ErrUnclaimed || ok && refusal.Reason == InUse {
			err = nil
		}
		return r, err
	}
	r := d.find(w, at)
	if !w.Anonymous() {
		return r, d.admits(w, r)
	}
	if r != nil && r.gateway.Addr != at.addr {
		r = nil // QEMU's driver knows one sheep, so this is another client of the same machine
	}
	return r, d.admits(w, nil)
}

// checkRoom fails if a client with the record r cannot join the holders of a disk, whoever
// these are.
func (s *state) checkRoom(disk string, r *record, at gate) error {
	d := s.attachments.of(disk)
	if r != nil && r.state.Holds() {
		return nil
	}
	if len(d.holders()) >= maxHolders {
		return fmt.Errorf("%w: %d clients have the disk; 'dog vdi attachments' lists them", sheep.ErrVDILocked, maxHolders)
	}
	for _, st := range s.vdis.heads(disk) {
		if at.locks && !d.shared && st.lock.State == sheep.Shared {
			return fmt.Errorf("%w: iSCSI targets share the disk; 'dog vdi lock list' lists them", sheep.ErrVDILocked)
		}
	}
	return nil
}

// grant attaches the client of a claim that has passed all tests. r is its record, or nil.
func (m *claimMsg) grant(s *state, r *record, displaced []*record, from *member, e *Entry, fx *effects) {
	d, w := s.attachments.edit(m.Disk, s.index), &m.Writer
	alone, g := !d.shared && s.gate(from.inc, from.node).locks, w.groupAt(from.inc)
	for _, other := range displaced {
		if other == r {
			r.end() // a new QEMU on the same machine
		} else {
			other.evict(sheep.Displaced, e)
		}
	}
	if w.Anonymous() && !m.Lock {
		w.Client = r.client // only its lock names a native client
	}
	r = d.raise(r, w, from.node)
	if len(displaced) > 0 || r.state.Holds() && r.group != g {
		next := from
		if !alone {
			next = nil
		}
		s.fence(m.Disk, next, fx)
	}
	if !r.state.Holds() {
		r.since, r.told, r.opens, r.flushed = e.Time, s.index, 0, false
		if m.Lock {
			r.claimed, r.foreign = 0, 0 // the client is new; QEMU has opened its connection for I/O before
		}
	}
	if r.group != g {
		r.group, r.foreign = g, r.claimed
	}
	r.claimed = s.index
	r.returned(from, s.index)
	switch {
	case m.Lock && w.Anonymous():
		r.opens++
	case m.Lock:
		r.told = s.index // the client replays or verifies its unflushed writes itself
	}
	for _, st := range s.vdis.heads(m.Disk) {
		if token := w.Client.Token; alone && (token == 0 || token != st.tenure.Writer || st.tenure.Since == 0) {
			st.tenure = sheep.Tenure{Writer: token, Since: e.Time}
		}
	}
	d.trim()
}

// raise moves r to the front of the records, and gives it to w's client at the gateway. If r is
// nil, raise makes an ended record.
func (d *diskRecords) raise(r *record, w *Writer, gateway sheep.Node) *record {
	if r == nil {
		r = new(record)
	}
	d.records = slices.Insert(slices.DeleteFunc(d.records, func(o *record) bool { return o == r }), 0, r)
	r.client, r.addr, r.gateway = w.Client, w.Addr, gateway
	return r
}

// returned records that the client is present at m.
func (r *record) returned(m *member, index uint64) {
	if r.flushed {
		r.told = index
	}
	r.state, r.gateway, r.life, r.flushed = sheep.Attached, m.node, m.inc, false
}

// wentAway records that no gateway sees the client. A command of dog never comes back.
func (r *record) wentAway(index uint64) {
	if r.state, r.life, r.left = sheep.Away, 0, index; r.client.Kind == sheep.KindCommand {
		r.end()
	}
}

// suspend is wentAway for a client of d whose writes are flushed. Later losses are not its own.
func (r *record) suspend(d *diskRecords, index uint64) {
	r.flushed = r.told >= d.lost
	r.wentAway(index)
}

// evict puts the client on the blocklist.
func (r *record) evict(state sheep.AttachmentState, e *Entry) {
	r.state, r.life, r.since, r.evicted = state, 0, e.Time, e.Index
}

// end ends the attachment, or takes the client off the blocklist.
func (r *record) end() { r.state, r.life, r.flushed = ended, 0, false }

// fence keeps the changes that were admitted before this entry apart from those after it. The
// owner of the disk drains, and then next owns the disk. If next is nil, the owner stays.
func (s *state) fence(disk string, next *member, fx *effects) {
	for _, st := range s.vdis.heads(disk) {
		s.fenceVDI(st.vdi.ID, next, fx)
	}
}

func (s *state) fenceVDI(vid sheep.VDIID, next *member, fx *effects) {
	fx.fenced = append(fx.fenced, vid)
	o := s.owners[vid]
	if o.onlyPlans {
		o.onlyPlans = false // the drain must not be called off any more
		s.setOwner(vid, o, fx)
	}
	if o.Owner == 0 || o.prev != 0 || o.Plan {
		return // nothing is admitted now
	}
	if next == nil {
		next = s.member(o.Owner)
	}
	s.grant(vid, next, false, fx)
}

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

// sightingMsg changes the record of a client, if the proposer is the one to know. Otherwise it
// does nothing, because the client has gone on elsewhere. A writer without a session stands for
// all connections of its client.
type sightingMsg struct {
	disk   string
	writer Writer
	seen   Sighting
}

func (sightingMsg) kind() messageKind { return kindSighting }
func (sightingMsg) level() Level      { return LevelAttachments }

func (m sightingMsg) append(b []byte) []byte {
	return append(appendWriter(codec.AppendString(b, m.disk), m.writer), byte(m.seen))
}

func (m sightingMsg) apply(s *state, from *member, _ *Entry, fx *effects) error {
	w := &m.writer
	r := s.attachments.of(m.disk).find(w, s.gate(from.inc, from.node))
	if r == nil || r.state == ended {
		return nil
	}
	claimant := r.group == w.groupAt(from.inc)
	here := r.life == from.inc && (w.Client.Token == 0 || w.Session == 0 || claimant)
	switch {
	case m.seen == Released && w.Anonymous() && r.state.Holds() && r.opens > 1:
		r.opens--
	case m.seen == Released && r.state.Holds() && (here || w.Anonymous() || w.Session == 0),
		m.seen == Closed && (here && claimant || (here || r.state == sheep.Away) && w.Client.Token == 0 && w.Client.Exact()),
		m.seen == Exited && r.client == w.Client:
		if r.state.Holds() && m.seen != Closed {
			s.fence(m.disk, nil, fx)
		}
		r.end()
	case m.seen == Broken && here:
		r.wentAway(s.index)
	case m.seen == Suspended && here:
		r.suspend(s.attachments.of(m.disk), s.index)
	case m.seen == Reappeared && r.state == sheep.Away && !from.quiet:
		r.returned(from, s.index)
	default:
		return nil
	}
	s.attachments.edit(m.disk, s.index).trim()
	return nil
}

// toldMsg says that a client has heard of the write losses up to an index, or had no part in them.
type toldMsg struct {
	disk   string
	writer Writer
	loss   uint64
}

func (toldMsg) kind() messageKind { return kindTold }
func (toldMsg) level() Level      { return LevelAttachments }

func (m toldMsg) append(b []byte) []byte {
	return le.AppendUint64(appendWriter(codec.AppendString(b, m.disk), m.writer), m.loss)
}

func (m toldMsg) apply(s *state, from *member, _ *Entry, _ *effects) error {
	if r := s.attachments.of(m.disk).find(&m.writer, s.gate(from.inc, from.node)); r != nil {
		r.told = max(r.told, m.loss)
		s.attachments.edit(m.disk, s.index)
	}
	return nil
}

// gate returns the terms on which a gateway admits clients.
func (s *state) gate(life sheep.Incarnation, n sheep.Node) gate {
	return gate{life: life, addr: n.Addr, locks: s.settings.Flags&FlagLocks != 0}
}

// eachAt calls fn for the clients that are present at a gateway, and lets it change them. The
// order is random, so fn must have no other effect.
func (s *state) eachAt(life sheep.Incarnation, fn func(*diskRecords, *record)) {
	changed := false
	for _, d := range s.attachments.disks {
		for _, r := range d.records {
			if r.life == life {
				fn(d, r)
				changed = true
			}
		}
	}
	if changed {
		s.attachments.touch(s.index)
	}
}

// detachGone marks the clients of a departed member as away. The member's leave fences its changes.
func (s *state) detachGone(life sheep.Incarnation) {
	s.eachAt(life, func(_ *diskRecords, r *record) { r.wentAway(s.index) })
}
