package store

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"
)

// A diskList is the content of the file "disks": JSON, followed by its CRC-32C in four
// little-endian bytes. A store that has only ever used its home disk has no such file, and
// no complete catalog.
type diskList struct {
	ID        uint64       `json:"id"`   // random, never 0
	Last      uint32       `json:"last"` // the highest number of a disk so far
	Disks     []diskRecord `json:"disks"`
	Unplugged []string     `json:"unplugged"` // a start ignores these paths
}

type diskRecord struct {
	Number     uint32 `json:"number"`
	Path       string `json:"path"` // empty for the home disk, which moves with the store
	Generation uint64 `json:"generation"`
	Draining   bool   `json:"draining"`
	Failed     bool   `json:"failed"` // the disk may have files that the store has removed since
}

// loadDiskList leaves the list zero if the store has none.
func (d *Disks) loadDiskList() error {
	b, err := readFile(d.fs, disksFile, 16<<20)
	if isMissing(err) {
		return nil
	}
	if err != nil {
		return err
	}
	if b, ok := cutSum(b); !ok || json.Unmarshal(b, &d.list) != nil {
		return fmt.Errorf("the file %q is damaged: %s", disksFile, startAfresh)
	}
	return nil
}

const startAfresh = "empty the store directory and its disks, and the cluster fills them again"

// saveDiskList durably records the present members.
func (d *Disks) saveDiskList() error {
	d.listMu.Lock()
	defer d.listMu.Unlock()
	d.list.Disks = nil
	for _, k := range d.members() {
		r := diskRecord{Number: k.number, Generation: k.generation.Load(), Draining: k.draining.Load(), Failed: k.retired.Load()}
		if k.path != d.homePath {
			r.Path = k.path
		}
		d.list.Disks = append(d.list.Disks, r)
	}
	b, err := json.Marshal(d.list)
	if err != nil {
		return err
	}
	return d.replaceFile(disksFile, binary.LittleEndian.AppendUint32(b, sum(b)))
}

// addMember makes k a member, in place of the failed disk that has its number.
func (d *Disks) addMember(k *disk) {
	d.listMu.Lock()
	defer d.listMu.Unlock()
	set := append(d.membersWhere(func(m *disk) bool { return m.number != k.number }), k)
	slices.SortFunc(set, func(a, b *disk) int { return cmp.Compare(a.number, b.number) })
	d.set.Store(&set)
	d.list.Last = max(d.list.Last, k.number)
	d.list.Unplugged = slices.DeleteFunc(d.list.Unplugged, func(name string) bool { return name == k.path })
}

// dropMember ends the membership of k.
func (d *Disks) dropMember(k *disk) {
	d.listMu.Lock()
	defer d.listMu.Unlock()
	d.set.Store(new(d.membersWhere(func(m *disk) bool { return m != k })))
	d.list.Unplugged = append(d.list.Unplugged, k.path)
}

// memberAt returns the member with that path, or nil. It prefers a failed one, whose path
// another disk may have taken.
func (d *Disks) memberAt(name string) (found *disk) {
	for _, k := range d.members() {
		if k.path == name && (found == nil || !k.works()) {
			found = k
		}
	}
	return found
}

// member returns the disk with that number. A disk that has left the store has failed.
func (d *Disks) member(number uint32) *disk {
	for _, k := range d.members() {
		if k.number == number {
			return k
		}
	}
	return d.gone
}
