package access

import (
	"maps"
	"slices"

	"sheepdog/sheep"
)

// Some drivers lose their log when all nodes stop. So each store keeps the table too, and its
// node offers it to the starting cluster. The highest revision wins.

// Wants reports whether an offer of saved would add to t. A starting cluster also wants the rest
// of the table that it has a part of.
func (t *Table) Wants(saved *Table, starting bool) bool {
	return saved.revision > t.revision || saved.revision == t.offered && len(saved.disks) > len(t.disks) && starting
}

// Parts cuts t into tables that take about size bytes at most. An empty table has one part.
func (t *Table) Parts(size int) []Table {
	parts, used := []Table{{revision: t.revision, disks: map[string]*diskRecords{}}}, 0
	for _, name := range slices.Sorted(maps.Keys(t.disks)) {
		n := len(appendDiskRecords(nil, t.disks[name])) + len(name)
		if used > 0 && used+n > size {
			parts, used = append(parts, Table{revision: t.revision, disks: map[string]*diskRecords{}}), 0
		}
		parts[len(parts)-1].disks[name] = t.disks[name]
		used += n
	}
	return parts
}

// Accept adds a part of a store's table. It reports false if t is newer.
func (t *Table) Accept(part Table, index uint64) bool {
	if part.revision > t.revision {
		*t = Table{revision: part.revision, offered: part.revision, disks: make(map[string]*diskRecords)}
	}
	if part.revision != t.offered {
		return false
	}
	for name, d := range part.disks {
		if t.disks[name] == nil && t.disks != nil {
			t.disks[name] = d.inNewLog(index)
		}
	}
	return true
}

// inNewLog returns d without the indexes of the lost log. No connection has outlived that log,
// and no gateway knows what was flushed. So each holder has a write loss, unless it had left
// nothing unflushed.
func (d *diskRecords) inNewLog(index uint64) *diskRecords {
	next := &diskRecords{shared: d.shared, readOnly: d.readOnly, machines: d.machines, lost: index, former: d.former, limit: d.limit, retired: d.retired}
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
