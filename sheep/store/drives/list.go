package drives

import (
	"cmp"
	"slices"

	"sheepdog/sheep/store/storedir"
)

// A driveList is the content of the file "disks": JSON, followed by its CRC-32C in four
// little-endian bytes. A store that has only ever used its home drive has no such file.
type driveList struct {
	ID        uint64   `json:"id"`   // random, never 0
	Last      uint32   `json:"last"` // the highest number of a drive so far
	Disks     []record `json:"disks"`
	Former    []record `json:"former"`    // failed drives that were given up, and may yet return
	Unplugged []string `json:"unplugged"` // a start ignores these paths
}

type record struct {
	Number     uint32 `json:"number"`
	Path       string `json:"path"` // empty for the home drive, which moves with the store
	Generation uint64 `json:"generation"`
	Draining   bool   `json:"draining"`
	Failed     bool   `json:"failed"` // the drive may have files that the store has removed since
}

// absentDrive returns the failed drive that stands for r until the store finds it.
func (s *Set) absentDrive(r record) *Drive {
	d := deadDrive(Fault(errNoMarker))
	d.Number, d.Path, d.awaited = r.Number, cmp.Or(r.Path, s.cfg.Home), !r.Failed
	d.generation.Store(r.Generation)
	d.draining.Store(r.Draining)
	d.retired.Store(true)
	return d
}

// saveList durably records the present members.
func (s *Set) saveList() error {
	s.listMu.Lock()
	defer s.listMu.Unlock()
	s.list.Disks = nil
	for _, d := range s.Members() {
		r := record{Number: d.Number, Generation: d.generation.Load(), Draining: d.draining.Load(), Failed: d.retired.Load() && !d.awaited}
		if d.Path != s.cfg.Home {
			r.Path = d.Path
		}
		s.list.Disks = append(s.list.Disks, r)
	}
	return s.dir.SaveJSON(storedir.ListFile, s.list)
}

// addMember makes d a member, in place of the failed drive that has its number.
func (s *Set) addMember(d *Drive) {
	s.listMu.Lock()
	defer s.listMu.Unlock()
	set := append(s.MembersWhere(func(m *Drive) bool { return m.Number != d.Number }), d)
	slices.SortFunc(set, func(a, b *Drive) int { return cmp.Compare(a.Number, b.Number) })
	s.current.Store(&set)
	s.list.Former = slices.DeleteFunc(s.list.Former, func(r record) bool { return r.Number == d.Number })
	s.list.Last = max(s.list.Last, d.Number)
	s.list.Unplugged = slices.DeleteFunc(s.list.Unplugged, func(name string) bool { return name == d.Path })
}

// dropMember ends the membership of d. The list remembers a failed drive, which still has files.
func (s *Set) dropMember(d *Drive) {
	s.listMu.Lock()
	defer s.listMu.Unlock()
	s.current.Store(new(s.MembersWhere(func(m *Drive) bool { return m != d })))
	s.list.Unplugged = append(s.list.Unplugged, d.Path)
	if !d.Works() {
		s.list.Former = append(s.list.Former, record{Number: d.Number, Path: d.Path, Generation: d.generation.Load(), Failed: true})
	}
}

// MemberAt returns the member with that path, or nil. It prefers a failed one, whose path
// another drive may have taken.
func (s *Set) MemberAt(name string) (found *Drive) {
	for _, d := range s.Members() {
		if d.Path == name && (found == nil || !d.Works()) {
			found = d
		}
	}
	return found
}

// Member returns the drive with that number. A drive that has left the store has failed.
func (s *Set) Member(number uint32) *Drive {
	for _, d := range s.Members() {
		if d.Number == number {
			return d
		}
	}
	return s.gone
}

// memberOrFormer is member, but also knows the failed drives that were given up.
func (s *Set) memberOrFormer(number uint32) *Drive {
	s.listMu.Lock()
	defer s.listMu.Unlock()
	for _, r := range s.list.Former {
		if r.Number == number {
			return s.absentDrive(r)
		}
	}
	return s.Member(number)
}
