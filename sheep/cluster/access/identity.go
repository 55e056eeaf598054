package access

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"sheepdog/sheep"
)

// The rules and the blocklist belong to a volume. Clients ask by name, so the table has them under
// the volume's present name. When a deleted volume gives up its name, they retire with its I/O
// limit to a row for its id. They come back with the volume, from the trash or from a backup.
//
// A process on the blocklist still has the deleted volume open, and redials by name. So its record
// also stays with the name, until the process ends.

// maxRetired bounds the rows of deleted volumes. The oldest one goes first.
const maxRetired = 1024

// retiredKey returns the key of a deleted volume's row. No name has a NUL.
func retiredKey(id sheep.DiskID) string { return "\x00" + strconv.FormatUint(uint64(id), 16) }

func isRetired(key string) bool { return strings.HasPrefix(key, "\x00") }

// Vacate records that the volume with the id has lost its head. Its snapshots keep the name.
func (t *Table) Vacate(disk string, id sheep.DiskID, index uint64) {
	if t.of(disk).former != id {
		t.edit(disk, index).former = id
	}
}

// Former returns the id that Vacate has recorded for a name, or 0.
func (t *Table) Former(disk string) sheep.DiskID { return t.of(disk).former }

// Retire takes the rules and the blocklist from a name. It keeps them and limit for the volume
// that has vacated the name, if that has an id.
func (t *Table) Retire(disk string, limit sheep.Limit, index uint64) {
	if t.disks[disk] == nil {
		return
	}
	d := t.edit(disk, index)
	kept := &diskRecords{shared: d.shared, machines: d.machines, limit: limit, retired: t.revision}
	for _, r := range d.records {
		if r.state.Blocked() {
			kept.records = append(kept.records, new(*r))
		}
	}
	if _, has := kept.access(); d.former != 0 && (has || limit != sheep.Limit{}) {
		t.disks[retiredKey(d.former)] = kept
		t.trimRetired()
	}
	d.shared, d.readOnly, d.machines, d.former = false, false, nil, 0
	for _, r := range d.records {
		if r.state.Blocked() && !r.staysWithName() {
			r.end()
		}
	}
	d.trim()
}

// staysWithName reports whether r keeps a process out that no new client can pass for.
func (r *record) staysWithName() bool {
	return r.state.Blocked() && r.client.Process.Boot != 0 && r.client.Name == "" && r.client.Token == 0
}

// Release drops the row of a name that no VDI has, but for the records that stay with the name.
func (t *Table) Release(disk string, index uint64) {
	var staying []*record
	for _, r := range t.of(disk).records {
		if r.staysWithName() {
			staying = append(staying, new(*r))
		}
	}
	if t.drop(disk, index); len(staying) > 0 {
		t.edit(disk, index).records = staying
	}
}

// Prune drops what Release has left of a row, if it keeps no process out any more.
func (t *Table) Prune(disk string, index uint64) {
	if _, has := t.of(disk).access(); !has {
		t.drop(disk, index)
	}
}

func (t *Table) trimRetired() {
	keys := slices.DeleteFunc(slices.Sorted(maps.Keys(t.disks)), func(key string) bool { return !isRetired(key) })
	if len(keys) > maxRetired {
		delete(t.disks, slices.MinFunc(keys, func(a, b string) int { return cmp.Compare(t.disks[a].retired, t.disks[b].retired) }))
	}
}

// Reinstate gives a name what Retire has kept for the volume with the id, and returns its limit.
func (t *Table) Reinstate(disk string, id sheep.DiskID, index uint64) sheep.Limit {
	kept := t.disks[retiredKey(id)]
	if kept == nil {
		return sheep.Limit{}
	}
	delete(t.disks, retiredKey(id))
	d := t.edit(disk, index)
	d.shared, d.machines = kept.shared, kept.machines
	d.inherit(kept.records)
	return kept.limit
}

// inherit adds the entries of a blocklist that d lacks.
func (d *diskRecords) inherit(records []*record) {
	for _, r := range records {
		listed := func(o *record) bool { return o.client == r.client && o.state.Blocked() }
		if r.state.Blocked() && !slices.ContainsFunc(d.records, listed) {
			d.records = append(d.records, r)
		}
	}
	d.trim()
}

// Rename moves the row of a volume to its new name. A client that has attached during the rename
// knows only the old name, and loses its attachment.
func (t *Table) Rename(from, to string, index uint64) {
	d := t.disks[from]
	if d == nil {
		return
	}
	for _, r := range d.holders() {
		r.end()
	}
	d.inherit(t.of(to).records)
	t.Release(from, index)
	t.disks[to] = d
}

// Holders returns the clients that have a disk.
func (t *Table) Holders(disk string) (clients []sheep.Initiator) {
	for _, r := range t.of(disk).holders() {
		clients = append(clients, r.client)
	}
	return clients
}
