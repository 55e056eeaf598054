package access

import (
	"net/netip"
	"slices"
	"strings"

	"sheepdog/sheep"
)

// A Table holds the clients of all disks. The zero value is empty.
type Table struct {
	revision uint64                  // grows with each change
	offered  uint64                  // the revision of the offer that the table came from
	disks    map[string]*diskRecords // by name
}

// A Step is the log entry that changes a table.
type Step struct {
	Index uint64
	Time  int64 // nanoseconds since 1970
}

// of returns the records of a disk. The caller may change them only if the disk has some, and
// then calls edit.
func (t *Table) of(disk string) *diskRecords {
	if d := t.disks[disk]; d != nil {
		return d
	}
	return new(diskRecords)
}

// edit returns the records of a disk for a change by the entry with the index.
func (t *Table) edit(disk string, index uint64) *diskRecords {
	d := t.of(disk)
	if t.disks == nil {
		t.disks = make(map[string]*diskRecords)
	}
	t.disks[disk] = d
	t.Touch(index)
	return d
}

// Touch gives t a higher revision, at least index.
func (t *Table) Touch(index uint64) { t.revision = max(t.revision+1, index) }

// Revision returns a number that grows with each change.
func (t *Table) Revision() uint64 { return t.revision }

// Len returns the number of disks that have records.
func (t *Table) Len() int { return len(t.disks) }

// drop forgets a disk.
func (t *Table) drop(disk string, index uint64) {
	if t.disks[disk] != nil {
		delete(t.disks, disk)
		t.Touch(index)
	}
}

// Clear forgets all disks. It keeps the revision.
func (t *Table) Clear() { *t = Table{revision: t.revision} }

// Admits returns a *Refusal if w may not even open the disk: it is on the blocklist, or the
// disk is allowed to other machines only. A client that has the disk is no obstacle.
func (t *Table) Admits(disk string, w *Writer, at Gate) error {
	d := t.of(disk)
	return about(disk, d.admits(w, d.find(w, at)))
}

// Judge returns nil if w may change the disk now. claimed says that the log has granted a claim
// of w itself. The error is ErrUnclaimed, sheep.ErrOvertaken or a *Refusal.
func (t *Table) Judge(disk string, w *Writer, at Gate, claimed bool) error {
	_, err := t.of(disk).judge(w, at, claimed)
	return about(disk, err)
}

// A Standing is what the log says of one client of a disk.
type Standing struct {
	State sheep.AttachmentState // empty if the client has no attachment
	Loss  uint64                // the log index of a write loss that it has yet to hear of, or 0

	// LastLoss is the log index of the disk's latest write loss, whoever it concerns.
	LastLoss uint64

	// Claimant says that the last claim is that of the connection's group. Otherwise the
	// client may have written through another gateway.
	Claimant bool
}

// StandingOf returns the standing of w's client.
func (t *Table) StandingOf(disk string, w *Writer, at Gate) (s Standing) {
	d := t.of(disk)
	s.LastLoss = d.lost
	if r := d.find(w, at); r != nil && r.state != ended {
		s.State, s.Claimant = r.state, r.group == w.groupAt(at.Life)
		if d.lost > r.told && !r.flushed {
			s.Loss = d.lost
		}
	}
	return s
}

// ReadOnly reports whether an order has protected a disk.
func (t *Table) ReadOnly(disk string) bool { return t.of(disk).readOnly }

// Exclusive reports whether a client has a disk that is not shared.
func (t *Table) Exclusive(disk string) bool {
	d := t.of(disk)
	return !d.shared && len(d.holders()) > 0
}

// LockOf returns the attachment of a disk as the wire protocol shows it. Of the clients of a
// shared disk it shows a native one, because that keeps its own map.
func (t *Table) LockOf(disk string) sheep.Lock {
	l := sheep.Lock{State: sheep.Unlocked}
	for _, r := range t.of(disk).records {
		if r.state.Holds() && (l.State == sheep.Unlocked || r.client.Kind == sheep.KindNative) {
			l = r.lock()
		}
	}
	return l
}

// NativeProcesses returns the known processes that have sent LOCK_VDI for a disk, now or lately.
func (t *Table) NativeProcesses(disk string) (all []sheep.Process) {
	for _, r := range t.of(disk).records {
		if r.client.Kind == sheep.KindNative && r.client.Process.Boot != 0 {
			all = append(all, r.client.Process)
		}
	}
	return all
}

// All returns the clients and rules of all disks that have any, by the names of the disks.
func (t *Table) All() map[string]sheep.DiskAccess {
	all := make(map[string]sheep.DiskAccess)
	for name, d := range t.disks {
		if a, ok := d.access(); ok && !isRetired(name) {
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

// Concerning returns the clients that a gateway has to look after, in the order of their
// disks. These are its own, those of its machine that may have no connection, and those of
// the open disks that are away. open is sorted.
func (t *Table) Concerning(gateway netip.AddrPort, open []string) (all []Concern) {
	for name, d := range t.disks {
		for _, r := range d.records {
			unserved := (r.state != sheep.Attached || r.client.Kind == sheep.KindNative) && r.client.Machine == gateway.Addr()
			mine := r.state != ended && (unserved || r.gateway.Addr == gateway)
			if !mine && r.state == sheep.Away {
				_, mine = slices.BinarySearch(open, name)
			}
			if mine && !isRetired(name) {
				all = append(all, Concern{name, r.attachment()})
			}
		}
	}
	slices.SortStableFunc(all, func(a, b Concern) int { return strings.Compare(a.Disk, b.Disk) })
	return all
}
