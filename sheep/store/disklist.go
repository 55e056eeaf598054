package store

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
)

// A diskList is the content of the file "disks": JSON, followed by its CRC-32C in four
// little-endian bytes. A store that has only ever used its home disk has no such file.
type diskList struct {
	ID        uint64       `json:"id"`   // random, never 0
	Last      uint32       `json:"last"` // the highest number of a disk so far
	Disks     []diskRecord `json:"disks"`
	Former    []diskRecord `json:"former"`    // failed disks that were given up, and may yet return
	Unplugged []string     `json:"unplugged"` // a start ignores these paths
}

type diskRecord struct {
	Number     uint32 `json:"number"`
	Path       string `json:"path"` // empty for the home disk, which moves with the store
	Generation uint64 `json:"generation"`
	Draining   bool   `json:"draining"`
	Failed     bool   `json:"failed"` // the disk may have files that the store has removed since
}

// loadJSON reads a file that saveJSON has written. It leaves v alone if the file is missing.
func (d *Disks) loadJSON(name string, v any) error {
	b, err := readFile(d.fs, name, 64<<20)
	if isMissing(err) {
		return nil
	}
	if err != nil {
		return err
	}
	if b, ok := cutSum(b); !ok || json.Unmarshal(b, v) != nil {
		return fmt.Errorf("the file %q is damaged: %s", name, startAfresh)
	}
	return nil
}

// saveJSON durably replaces a file with v and its checksum.
func (d *Disks) saveJSON(name string, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return d.replaceFile(name, appendSum(b))
}

// Advice for the operator. Files that the store cannot use may still be the only copies.
const (
	keepFiles   = "keep the old files until dog cluster check finds every object"
	startAfresh = "start with a new store directory and new disk directories, which the cluster fills; " + keepFiles
)

// absentDisk returns the failed disk that stands for r until the store finds it.
func (d *Disks) absentDisk(r diskRecord) *disk {
	k := deadDisk(diskFault(errNoMarker))
	k.number, k.path, k.awaited = r.Number, cmp.Or(r.Path, d.homePath), !r.Failed
	k.generation.Store(r.Generation)
	k.draining.Store(r.Draining)
	k.retired.Store(true)
	return k
}

// saveDiskList durably records the present members.
func (d *Disks) saveDiskList() error {
	d.listMu.Lock()
	defer d.listMu.Unlock()
	d.list.Disks = nil
	for _, k := range d.members() {
		r := diskRecord{Number: k.number, Generation: k.generation.Load(), Draining: k.draining.Load(), Failed: k.retired.Load() && !k.awaited}
		if k.path != d.homePath {
			r.Path = k.path
		}
		d.list.Disks = append(d.list.Disks, r)
	}
	return d.saveJSON(disksFile, d.list)
}

// addMember makes k a member, in place of the failed disk that has its number.
func (d *Disks) addMember(k *disk) {
	d.listMu.Lock()
	defer d.listMu.Unlock()
	set := append(d.membersWhere(func(m *disk) bool { return m.number != k.number }), k)
	slices.SortFunc(set, func(a, b *disk) int { return cmp.Compare(a.number, b.number) })
	d.set.Store(&set)
	d.list.Former = slices.DeleteFunc(d.list.Former, func(r diskRecord) bool { return r.Number == k.number })
	d.list.Last = max(d.list.Last, k.number)
	d.list.Unplugged = slices.DeleteFunc(d.list.Unplugged, func(name string) bool { return name == k.path })
}

// dropMember ends the membership of k. The list remembers a failed disk, which still has files.
func (d *Disks) dropMember(k *disk) {
	d.listMu.Lock()
	defer d.listMu.Unlock()
	d.set.Store(new(d.membersWhere(func(m *disk) bool { return m != k })))
	d.list.Unplugged = append(d.list.Unplugged, k.path)
	if !k.works() {
		d.list.Former = append(d.list.Former, diskRecord{Number: k.number, Path: k.path, Generation: k.generation.Load(), Failed: true})
	}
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

// memberOrFormer is member, but also knows the failed disks that were given up.
func (d *Disks) memberOrFormer(number uint32) *disk {
	d.listMu.Lock()
	defer d.listMu.Unlock()
	for _, r := range d.list.Former {
		if r.Number == number {
			return d.absentDisk(r)
		}
	}
	return d.member(number)
}
