package cluster

import (
	"context"
	"maps"
	"net/netip"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
)

// An AttachmentTable holds the clients of all disks.
//
// Some drivers lose their log when all nodes stop. So each store keeps the table too, and its
// node offers it to the starting cluster. The highest revision wins.
type AttachmentTable struct {
	revision uint64                  // grows with each change
	offered  uint64                  // the revision of the offer that the table came from
	disks    map[string]*diskRecords // by name
}

// of returns the records of a disk. The caller may change them only if the disk has some, and
// then calls edit.
func (t *AttachmentTable) of(disk string) *diskRecords {
	if d := t.disks[disk]; d != nil {
		return d
	}
	return new(diskRecords)
}

// edit returns the records of a disk for a change by the entry with the index.
func (t *AttachmentTable) edit(disk string, index uint64) *diskRecords {
	d := t.of(disk)
	if t.disks == nil {
		t.disks = make(map[string]*diskRecords)
	}
	t.disks[disk] = d
	t.touch(index)
	return d
}

func (t *AttachmentTable) touch(index uint64) { t.revision = max(t.revision+1, index) }

// dropUnusedAttachments drops the records of those names that no VDI has any more.
func (s *state) dropUnusedAttachments(names []string) {
	for _, name := range names {
		if s.attachments.disks[name] != nil && !s.vdis.exists(name) {
			delete(s.attachments.disks, name)
			s.attachments.touch(s.index)
		}
	}
}

// resetAccess drops the rules, the blocklist and the limit that a new disk would inherit through the
// snapshots of a deleted namesake. The caller has yet to apply the changes.
func (s *state) resetAccess(changes []VDIChange, fx *effects) {
	for _, c := range changes {
		v := c.VDI
		isNamesake := func(id sheep.VDIID) bool { return slices.Contains(s.vdis.named[v.Name], id) }
		if c.Drop || v.Snapshot || v.Deleted || isNamesake(v.ID) || isNamesake(v.Parent) || len(s.vdis.heads(v.Name)) > 0 {
			continue
		}
		if s.level >= LevelAttachments && s.limits.ByName[v.Name] != (sheep.Limit{}) {
			s.limits.set(v.Name, sheep.Limit{}, s.epoch)
			fx.view = true
		}
		if s.attachments.disks[v.Name] == nil {
			continue
		}
		d := s.attachments.edit(v.Name, s.index)
		d.shared, d.machines = false, nil
		accessMsg{}.unblock(d)
		d.trim()
	}
}

// SavedAttachments returns the table for a store, if its revision is above the given one.
// Otherwise it returns nil and that revision.
func (c *Cluster) SavedAttachments(saved uint64) (table []byte, revision uint64) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if t := &c.state.attachments; c.View().Joined && c.state.started && t.revision > saved {
		return t.append(nil), t.revision
	}
	return nil, saved
}

// DecodeAttachments decodes the table of SavedAttachments.
func DecodeAttachments(b []byte) (AttachmentTable, error) {
	d := newDecoder(b)
	t := d.attachments()
	return t, d.End()
}

// offerAttachmentsMsg carries a part of the table that a store has kept.
type offerAttachmentsMsg struct{ part AttachmentTable }

func (offerAttachmentsMsg) kind() messageKind        { return kindOfferAttachments }
func (m offerAttachmentsMsg) append(b []byte) []byte { return m.part.append(b) }

// apply also raises the level, which a new log does not know: the table proves that the cluster
// had it. A member of level 2 ignores the message, so all others do, too.
func (m offerAttachmentsMsg) apply(s *state, _ *member, _ *Entry, fx *effects) error {
	if slices.ContainsFunc(s.members, func(m *member) bool { return m.level < LevelAttachments }) {
		return sheep.ErrVersion
	}
	t := &s.attachments
	if m.part.revision > t.revision {
		*t = AttachmentTable{revision: m.part.revision, offered: m.part.revision, disks: make(map[string]*diskRecords)}
	}
	if m.part.revision != t.offered {
		return nil
	}
	for name, d := range m.part.disks {
		if t.disks[name] == nil && t.disks != nil {
			t.disks[name] = d.inNewLog(s.index)
		}
	}
	s.setLevel(max(s.level, LevelAttachments))
	fx.view = true
	return nil
}

// inNewLog returns d without the indexes of the lost log. No connection has outlived that log,
// and no gateway knows what was flushed. So each holder has a write loss, unless it had left
// nothing unflushed.
func (d *diskRecords) inNewLog(index uint64) *diskRecords {
	next := &diskRecords{shared: d.shared, machines: d.machines, lost: index}
	for _, r := range d.records {
		if r.state == ended || r.client.Kind == sheep.KindCommand {
			continue
		}
		kept := &record{client: r.client, addr: r.addr, state: r.state, since: r.since, gateway: r.gateway, opens: r.opens, flushed: r.flushed}
		if r.state.Holds() {
			kept.wentAway(index)
		}
		next.records = append(next.records, kept)
	}
	return next
}

// offerAttachments proposes the store's table if it is newer than the cluster's.
func (c *Cluster) offerAttachments(ctx context.Context) error {
	kept := &c.cfg.History.Attachments
	c.mu.RLock()
	have := &c.state.attachments
	more := kept.revision > have.revision || kept.revision == have.offered && len(kept.disks) > len(have.disks) && !c.state.started
	c.mu.RUnlock()
	for names := slices.Sorted(maps.Keys(kept.disks)); more; more = len(names) > 0 {
		part := AttachmentTable{revision: kept.revision, disks: make(map[string]*diskRecords)}
		for size := 0; len(names) > 0; names = names[1:] {
			d := kept.disks[names[0]]
			if size += len(appendDiskRecords(nil, d)) + len(names[0]); size > contributionSize && len(part.disks) > 0 {
				break
			}
			part.disks[names[0]] = d
		}
		if _, err := c.propose(ctx, offerAttachmentsMsg{part}); err != nil {
			return err
		}
	}
	return nil
}

func (t *AttachmentTable) append(b []byte) []byte {
	b = le.AppendUint64(le.AppendUint64(b, t.revision), t.offered)
	return codec.AppendList(b, slices.Sorted(maps.Keys(t.disks)), func(b []byte, name string) []byte {
		return appendDiskRecords(codec.AppendString(b, name), t.disks[name])
	})
}

func (d *decoder) attachments() AttachmentTable {
	t, last := AttachmentTable{revision: d.U64(), offered: d.U64(), disks: make(map[string]*diskRecords)}, ""
	for range d.Count(27) {
		name := d.Text()
		d.FailIf(name <= last)
		t.disks[name], last = d.diskRecords(), name
	}
	return t
}

func appendDiskRecords(b []byte, d *diskRecords) []byte {
	b = le.AppendUint64(le.AppendUint64(codec.AppendBool(b, d.shared), d.floor), d.lost)
	b = codec.AppendList(b, d.machines, func(b []byte, m sheep.MachineRule) []byte {
		return codec.AppendTime(codec.AppendBool(appendMachine(b, m.Machine), m.Allowed), m.Since)
	})
	return codec.AppendList(b, d.records, appendRecord)
}

func (d *decoder) diskRecords() *diskRecords {
	return &diskRecords{
		shared: d.Bool(), floor: d.U64(), lost: d.U64(),
		machines: codec.List(d, 10, func(d *decoder) sheep.MachineRule {
			return sheep.MachineRule{Machine: d.machine(), Allowed: d.Bool(), Since: d.Time()}
		}),
		records: codec.List(d, 100, (*decoder).record),
	}
}

func appendRecord(b []byte, r *record) []byte {
	b = codec.AppendString(codec.AppendString(appendInitiator(b, r.client), r.addr), string(r.state))
	b = codec.AppendBool(le.AppendUint32(codec.AppendNode(b, r.gateway), r.opens), r.flushed)
	for _, n := range [...]uint64{
		uint64(r.since), uint64(r.life), uint64(r.group.gateway), r.group.session, r.claimed, r.foreign, r.evicted, r.left, r.told,
	} {
		b = le.AppendUint64(b, n)
	}
	return b
}

func (d *decoder) record() *record {
	return &record{
		client: d.initiator(), addr: d.Text(), state: sheep.AttachmentState(d.Text()),
		gateway: d.Node(), opens: d.U32(), flushed: d.Bool(),
		since: int64(d.U64()), life: d.inc(), group: group{d.inc(), d.U64()},
		claimed: d.U64(), foreign: d.U64(), evicted: d.U64(), left: d.U64(), told: d.U64(),
	}
}

func appendWriter(b []byte, w Writer) []byte {
	return le.AppendUint64(le.AppendUint64(codec.AppendString(appendInitiator(b, w.Client), w.Addr), w.Session), w.Birth)
}

func (d *decoder) writer() Writer {
	return Writer{Client: d.initiator(), Addr: d.Text(), Session: d.U64(), Birth: d.U64()}
}

func appendInitiator(b []byte, i sheep.Initiator) []byte {
	b = le.AppendUint64(codec.AppendString(appendMachine(codec.AppendString(b, i.Kind), i.Machine), i.Name), i.Token)
	p := i.Process
	return le.AppendUint64(le.AppendUint32(le.AppendUint64(le.AppendUint64(b, p.Boot), p.Namespace), p.PID), p.Start)
}

func (d *decoder) initiator() sheep.Initiator {
	return sheep.Initiator{
		Kind: d.Text(), Machine: d.machine(), Name: d.Text(), Token: d.U64(),
		Process: sheep.Process{Boot: d.U64(), Namespace: d.U64(), PID: d.U32(), Start: d.U64()},
	}
}

func appendMachine(b []byte, a netip.Addr) []byte {
	return codec.AppendAddr(b, netip.AddrPortFrom(a, 0))
}

func (d *decoder) machine() netip.Addr {
	a := d.Addr()
	d.FailIf(a.Port() != 0)
	return a.Addr()
}
