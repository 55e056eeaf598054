package cluster

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
)

// orderEvict is what a RELEASE_VDI of an operator asks for: all attachments end. It spares a
// client with a token the blocklist, because sheepfs of feature level 2 sends that request for
// its own lock when it fails over. No client can send this number.
const orderEvict sheep.AccessOrder = 255

// accessMsg carries an operator's order.
type accessMsg struct {
	disk   string
	order  sheep.AccessOrder
	holder string
}

func (accessMsg) kind() messageKind { return kindAccess }
func (accessMsg) level() Level      { return LevelAttachments }

func (m accessMsg) append(b []byte) []byte {
	return codec.AppendString(append(codec.AppendString(b, m.disk), byte(m.order)), m.holder)
}

func (m accessMsg) apply(s *state, _ *member, e *Entry, fx *effects) error {
	if err := s.serving(); err != nil {
		return err
	}
	if !s.vdis.exists(m.disk) {
		return sheep.ErrNoVDI
	}
	if err := m.check(s.attachments.of(m.disk)); err != nil {
		return err
	}
	d := s.attachments.edit(m.disk, s.index)
	switch m.order {
	case sheep.OrderAllow:
		m.unblock(d)
		m.setRule(d, true, e)
	case sheep.OrderUnblock:
		m.unblock(d)
	case sheep.OrderDetach, orderEvict:
		m.detach(d, e)
		s.fence(m.disk, nil, fx)
	default:
		d.shared = m.order == sheep.OrderShare
		for _, st := range s.vdis.heads(m.disk) {
			if d.shared {
				st.tenure.Since = 0 // anybody may write
			}
		}
	}
	d.trim()
	return nil
}

// machine returns the holder as the address of a machine, or the zero address.
func (m accessMsg) machine() netip.Addr {
	addr, _ := netip.ParseAddr(m.holder)
	return addr.Unmap().WithZone("")
}

// names reports whether the order concerns the client of r.
func (m accessMsg) names(r *record) bool {
	return r.state != ended && (m.holder == "" || r.client.Machine == m.machine() || r.client.String() == m.holder)
}

// check returns why the order cannot be carried out on d, or nil.
func (m accessMsg) check(d *diskRecords) error {
	known := func(rule sheep.MachineRule) bool { return rule.Machine == m.machine() }
	cachesMap := func(r *record) bool { return r.client.Kind == sheep.KindNative || r.client.Kind == sheep.KindSheepfs }
	switch m.order {
	case sheep.OrderAllow, sheep.OrderDetach:
		if m.machine().IsValid() && (len(d.machines) < maxMachines || slices.ContainsFunc(d.machines, known)) {
			return nil
		}
		if m.order == sheep.OrderDetach && m.holder != "" && !m.machine().IsValid() && slices.ContainsFunc(d.records, m.names) {
			return nil
		}
		return fmt.Errorf("%w: holder %q", sheep.ErrInvalid, m.holder)
	case sheep.OrderUnblock, orderEvict:
		return nil
	case sheep.OrderShare:
		if !d.shared && slices.ContainsFunc(d.holders(), cachesMap) {
			return fmt.Errorf("%w: its client keeps the map in memory, and would miss the writes of others", sheep.ErrVDILocked)
		}
		return nil
	case sheep.OrderUnshare:
		if d.shared && len(d.holders()) > 1 {
			return fmt.Errorf("%w: several clients have the disk", sheep.ErrVDILocked)
		}
		return nil
	}
	return fmt.Errorf("%w: order %d", sheep.ErrInvalid, m.order)
}

func (m accessMsg) detach(d *diskRecords, e *Entry) {
	for _, r := range d.holders() {
		switch {
		case !m.names(r):
		case m.order == orderEvict && r.client.Token != 0:
			r.end()
		default:
			r.evict(sheep.Detached, e)
		}
	}
	m.setRule(d, false, e)
}

func (m accessMsg) unblock(d *diskRecords) {
	for _, r := range d.records {
		if r.state.Blocked() && m.names(r) {
			r.end()
		}
	}
	d.machines = slices.DeleteFunc(d.machines, func(rule sheep.MachineRule) bool {
		return !rule.Allowed && (m.holder == "" || rule.Machine == m.machine())
	})
}

// setRule allows or blocks the holder, if that is a machine.
func (m accessMsg) setRule(d *diskRecords, allowed bool, e *Entry) {
	rule := sheep.MachineRule{Machine: m.machine(), Allowed: allowed, Since: codec.UnixTime(e.Time)}
	switch i := slices.IndexFunc(d.machines, func(o sheep.MachineRule) bool { return o.Machine == rule.Machine }); {
	case !rule.Machine.IsValid():
	case i < 0:
		d.machines = append(d.machines, rule)
	case d.machines[i].Allowed != allowed:
		d.machines[i] = rule
	}
}

// SetAccess logs an order; remote.Cluster.SetAccess lists its errors. After sheep.OrderDetach
// the holder's admitted changes go on until the disk's owner has drained.
func (c *Cluster) SetAccess(ctx context.Context, disk string, order sheep.AccessOrder, holder string) error {
	if order == orderEvict {
		return fmt.Errorf("%w: order %d", sheep.ErrInvalid, order)
	}
	return c.command(ctx, fmt.Sprintf("set the access to VDI %q", disk), accessMsg{disk, order, holder})
}

// Evict ends all attachments of a disk, or its exclusive lock at feature level 2.
func (c *Cluster) Evict(ctx context.Context, disk string) error {
	if head, ok := c.Head(disk); ok && c.View().Level < LevelAttachments {
		return c.Unlock(ctx, head, false, c.self)
	}
	return c.command(ctx, fmt.Sprintf("unlock VDI %q", disk), accessMsg{disk: disk, order: orderEvict})
}

// Attachments returns the clients and rules of all disks that have any, by the names of the
// disks. The caller owns the result.
func (c *Cluster) Attachments() map[string]sheep.DiskAccess {
	c.mu.RLock()
	defer c.mu.RUnlock()
	all := make(map[string]sheep.DiskAccess)
	for name, d := range c.state.attachments.disks {
		if a, ok := d.access(); ok {
			all[name] = a
		}
	}
	return all
}

// A Concern is an attachment, or an entry of the blocklist, with the name of its disk.
type Concern struct {
	Disk string
	sheep.Attachment
}

// Concerning returns the clients that this gateway has to look after, in the order of their
// disks. These are its own, those of its machine that may have no connection, and those of
// the open disks that are away. open is sorted.
func (c *Cluster) Concerning(open []string) (all []Concern) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for name, d := range c.state.attachments.disks {
		for _, r := range d.records {
			unserved := (r.state != sheep.Attached || r.client.Kind == sheep.KindNative) && r.client.Machine == c.self.Addr.Addr()
			mine := r.state != ended && (unserved || r.gateway.Addr == c.self.Addr)
			if !mine && r.state == sheep.Away {
				_, mine = slices.BinarySearch(open, name)
			}
			if mine {
				all = append(all, Concern{name, r.attachment()})
			}
		}
	}
	slices.SortStableFunc(all, func(a, b Concern) int { return strings.Compare(a.Disk, b.Disk) })
	return all
}
