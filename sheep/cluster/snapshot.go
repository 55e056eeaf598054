package cluster

import (
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
)

// A snapshot stands for all entries up to its index. A member that restores one must apply
// later entries exactly as a member that has seen the whole log. So a new field of the
// state needs a place in marshal and in restoreState. Both must skip it while
// state.level is below the field's Level, so that the previous release reads the snapshot.

// stateVersion is the first byte of a snapshot. restoreState also reads the older
// versions. Version 2 added deadlines and lock holders. Version 3 added state.moved.
// Version 4 added store ids, quiet gateways and tenures.
// Version 5 added the tickets and switches of object caches.
// Version 6 added the limits of disks and state.lostInCache.
// Version 7 added the feature levels and death.orderly.
// Version 8 added the attachments, the lineage, the departures and the scopes of plans. A
// cluster below LevelAttachments writes version 7.
const stateVersion = 8

// marshal encodes the state for restoreState. Equal states give equal bytes.
func (s *state) marshal() []byte {
	b := []byte{stateVersion, byte(s.status), byte(s.level)}
	b = le.AppendUint64(b, s.index)
	b = codec.AppendBool(b, s.started)
	b = codec.AppendBool(b, s.stopping)
	b = codec.AppendBool(b, s.inStep)
	b = codec.AppendBool(b, s.recoveryOff)
	b = appendHealing(b, s.healing)
	b = appendDeadlines(b, s.deadlines)
	b = codec.AppendList(b, s.uncached, appendVID)
	b = codec.AppendList(b, s.lostInCache, appendVID)
	b = s.limits.Append(b)
	b = appendSettings(b, s.settings)
	b = le.AppendUint32(b, uint32(s.epoch))
	b = le.AppendUint64(b, uint64(s.epochTime))
	b = le.AppendUint32(b, uint32(s.forced))
	b = le.AppendUint32(b, uint32(s.healed))
	b = le.AppendUint64(b, s.former.ctime)
	b = append(le.AppendUint32(b, uint32(s.former.epoch)), s.former.spare)
	b = codec.AppendList(b, s.nodes, codec.AppendNodeAndStore)
	b = codec.AppendList(b, s.deaths, func(b []byte, d death) []byte {
		return codec.AppendBool(le.AppendUint64(le.AppendUint32(b, uint32(d.zone)), d.index), d.orderly)
	})
	b = codec.AppendList(b, s.spans, func(b []byte, e span) []byte {
		return le.AppendUint64(le.AppendUint32(b, uint32(e.zones)), e.since)
	})
	b = codec.AppendBool(b, s.moved)
	b = codec.AppendList(b, s.members, appendMember)
	b = codec.AppendList(b, s.waiting, appendEntry)
	b = codec.AppendList(b, s.vdis.sorted(), func(b []byte, id sheep.VDIID) []byte {
		return appendVDIState(b, s.vdis.all[id])
	})
	b = codec.AppendList(b, s.ownedBy(func(owner) bool { return true }), func(b []byte, id sheep.VDIID) []byte {
		return appendOwner(b, id, s.owners[id])
	})
	b = codec.AppendList(b, s.plans, appendPlan)
	if b = codec.AppendBool(b, s.quieting); s.level < LevelAttachments {
		b[0] = 7
		return b
	}
	b = s.remembered.append(s.lineage.append(s.appendProgress(b)))
	for _, m := range s.members {
		b = codec.AppendBool(le.AppendUint64(b, m.position), m.behind)
		b = le.AppendUint32(le.AppendUint32(b, uint32(m.intactIn)), uint32(m.closedIn))
	}
	b = s.departures.append(b)
	return s.attachments.append(b)
}

// restoreState is the inverse of marshal. The error is sheep.ErrVersion for a snapshot of
// a newer build.
func restoreState(b []byte) (*state, error) {
	d := newDecoder(b)
	if d.version = d.U8(); d.version == 0 || d.version > stateVersion {
		return nil, fmt.Errorf("%w: state of the cluster has version %d, not %d", sheep.ErrVersion, d.version, stateVersion)
	}
	s := newState()
	s.status = Status(d.U8())
	if d.version >= 7 {
		s.level = Level(d.U8())
	}
	s.index = d.U64()
	s.started = d.Bool()
	s.stopping = d.Bool()
	s.inStep = d.Bool()
	s.recoveryOff = d.Bool()
	s.healing = d.healing()
	if d.version >= 2 {
		s.deadlines = d.deadlines()
	}
	if d.version >= 5 {
		s.uncached = d.vdiSet()
	}
	if d.version >= 6 {
		s.lostInCache = d.vdiSet()
		s.limits = d.limits()
	}
	s.settings = d.settings()
	s.epoch = sheep.Epoch(d.U32())
	s.epochTime = int64(d.U64())
	s.forced = sheep.Epoch(d.U32())
	s.healed = sheep.Epoch(d.U32())
	s.former = previousRun{ctime: d.U64(), epoch: sheep.Epoch(d.U32()), spare: d.U8()}
	s.nodes = codec.List(d, codec.NodeSize, (*decoder).nodeAndStore)
	s.deaths = codec.List(d, 12, func(d *decoder) death { return death{sheep.ZoneID(d.U32()), d.U64(), d.version >= 7 && d.Bool()} })
	s.spans = codec.List(d, 12, func(d *decoder) span { return span{int(d.U32()), d.U64()} })
	if d.version >= 3 {
		s.moved = d.Bool()
	}
	s.members = codec.List(d, 37+codec.NodeSize, (*decoder).member)
	s.waiting = codec.List(d, 29, (*decoder).entry)
	for _, st := range codec.List(d, vdiSize+16, (*decoder).vdiState) {
		*s.vdis.put(st.vdi, st.used) = *st
	}
	for range d.Count(37 + codec.NodeSize) {
		vid, o := d.owner()
		s.owners[vid] = o
	}
	s.plans = codec.List(d, 30, (*decoder).plan)
	if d.version >= 4 {
		s.quieting = d.Bool()
	}
	s.restoreProgress(d)
	if d.version >= 8 {
		s.lineage, s.remembered = d.lineage(), d.lineage()
		for _, m := range s.members {
			m.position, m.behind = d.U64(), d.Bool()
			m.intactIn, m.closedIn = sheep.Epoch(d.U32()), sheep.Epoch(d.U32())
		}
		s.departures = d.departures()
		s.attachments = d.attachments()
	}
	if err := d.End(); err != nil {
		return nil, fmt.Errorf("state of the cluster: %w", err)
	}
	return s, nil
}

func appendMember(b []byte, m *member) []byte {
	b = le.AppendUint64(b, uint64(m.inc))
	b = codec.AppendNodeAndStore(b, m.node)
	b = codec.AppendBool(b, m.fixed)
	b = le.AppendUint64(b, m.joined)
	b = le.AppendUint32(b, m.owed)
	b = le.AppendUint32(b, uint32(m.complete))
	b = le.AppendUint64(b, m.proposed.low)
	b = codec.AppendList(b, m.proposed.ahead, le.AppendUint64)
	return append(codec.AppendBool(codec.AppendBool(b, m.quiet), m.durable), byte(m.level))
}

func (d *decoder) member() *member {
	m := &member{
		inc:      d.inc(),
		node:     d.nodeAndStore(),
		fixed:    d.Bool(),
		joined:   d.U64(),
		owed:     d.U32(),
		complete: sheep.Epoch(d.U32()),
		proposed: dedupWindow{low: d.U64(), ahead: codec.List(d, 8, (*decoder).U64)},
	}
	if d.version >= 4 {
		m.quiet, m.durable = d.Bool(), d.Bool()
	}
	if d.version >= 7 {
		m.level = Level(d.U8())
	}
	return m
}

func appendEntry(b []byte, e Entry) []byte {
	b = le.AppendUint64(b, e.Index)
	b = append(b, byte(e.Kind))
	b = le.AppendUint64(b, uint64(e.Member))
	b = le.AppendUint64(b, uint64(e.Time))
	return codec.AppendBytes(b, e.Data)
}

func (d *decoder) entry() Entry {
	return Entry{
		Index:  d.U64(),
		Kind:   EntryKind(d.U8()),
		Member: d.inc(),
		Time:   int64(d.U64()),
		Data:   d.copied(),
	}
}

// copied reads bytes that outlive the decoder's buffer.
func (d *decoder) copied() []byte { return append([]byte(nil), d.Bytes()...) }

func appendVDIState(b []byte, st *vdiState) []byte {
	b = appendVDI(b, st.vdi)
	b = codec.AppendBool(b, st.used)
	b = le.AppendUint32(b, uint32(st.epoch))
	b = codec.AppendBool(b, st.orphaned)
	b = le.AppendUint64(b, st.loss.Since)
	b = codec.AppendBool(b, st.loss.Unverifiable)
	b = appendTicket(codec.AppendBool(b, st.loss.Resumable), st.ticket)
	b = le.AppendUint64(le.AppendUint64(b, st.tenure.Writer), uint64(st.tenure.Since))
	b = append(b, byte(st.lock.State))
	switch st.lock.State {
	case sheep.Exclusive:
		b = le.AppendUint64(codec.AppendNodeAndStore(b, st.lock.Owner), uint64(st.lock.Life))
		b = appendHolder(le.AppendUint64(b, st.lock.Session), st.lock.Holder)
	case sheep.Shared:
		b = codec.AppendList(b, st.lock.Participants, appendParticipant)
	}
	return b
}

func (d *decoder) vdiState() *vdiState {
	st := &vdiState{vdi: d.vdi(), used: d.Bool(), epoch: sheep.Epoch(d.U32())}
	st.orphaned = d.Bool()
	st.loss = WriteLoss{Since: d.U64(), Unverifiable: d.Bool()}
	if d.version >= 5 {
		st.loss.Resumable, st.ticket = d.Bool(), d.ticket()
	}
	if d.version >= 4 {
		st.tenure = sheep.Tenure{Writer: d.U64(), Since: int64(d.U64())}
	}
	st.lock.State = sheep.LockState(d.U8())
	switch st.lock.State {
	case sheep.Unlocked:
	case sheep.Exclusive:
		st.lock.Owner, st.lock.Life = d.nodeAndStore(), d.inc()
		if d.version >= 2 {
			st.lock.Session, st.lock.Holder = d.U64(), d.holder()
		}
	case sheep.Shared:
		st.lock.Participants = codec.List(d, codec.NodeSize+1, (*decoder).participant)
	default:
		d.FailIf(true)
	}
	return st
}

func appendParticipant(b []byte, p sheep.Participant) []byte {
	return appendHolder(append(codec.AppendNodeAndStore(b, p.Node), byte(p.State)), p.Holder)
}

func (d *decoder) participant() sheep.Participant {
	p := sheep.Participant{Node: d.nodeAndStore(), State: sheep.ShareState(d.U8())}
	if d.version >= 2 {
		p.Holder = d.holder()
	}
	return p
}

func appendHolder(b []byte, h sheep.Holder) []byte {
	return appendClient(codec.AppendTime(b, h.Since), h.Client)
}

func (d *decoder) holder() sheep.Holder {
	return sheep.Holder{Since: d.Time(), Client: d.client()}
}

func appendOwner(b []byte, vid sheep.VDIID, o owner) []byte {
	b = appendVID(b, vid)
	b = le.AppendUint64(b, uint64(o.Owner))
	b = codec.AppendNodeAndStore(b, o.Node)
	b = le.AppendUint64(b, uint64(o.Generation))
	b = codec.AppendBool(b, o.Plan)
	b = le.AppendUint64(b, uint64(o.prev))
	return le.AppendUint64(b, uint64(o.prevGen))
}

func (d *decoder) owner() (sheep.VDIID, owner) {
	vid := d.vid()
	var o owner
	o.Owner = d.inc()
	o.Node = d.nodeAndStore()
	o.Generation = d.gen()
	o.Plan = d.Bool()
	o.prev = d.inc()
	o.prevGen = d.gen()
	o.Draining = o.prev != 0
	return vid, o
}

func appendPlan(b []byte, p *plan) []byte {
	b = le.AppendUint64(b, p.index)
	b = le.AppendUint64(b, uint64(p.proposer))
	b = le.AppendUint64(b, uint64(p.executor))
	b = append(b, p.kind)
	b = codec.AppendBool(b, p.retry)
	b = le.AppendUint64(b, p.ctime)
	return codec.AppendBytes(b, p.payload)
}

func (d *decoder) plan() *plan {
	return &plan{
		index:    d.U64(),
		proposer: d.inc(),
		executor: d.inc(),
		kind:     d.U8(),
		retry:    d.Bool(),
		ctime:    d.U64(),
		payload:  d.copied(),
	}
}
