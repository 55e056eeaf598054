package drives

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/vfs"
)

// maxDrives is how many drives the answer to MD_INFO can describe.
const maxDrives = 64

// Fresh returns the drives on the command line that are new to the store.
func (s *Set) Fresh() []string {
	named := s.Configured()
	if len(named) < len(Distinct(s.cfg.Paths)) {
		s.log.Warn("unplugged drives on the command line are ignored: dog node md plug adds them again", "unplugged", s.list.Unplugged)
	}
	return slices.DeleteFunc(named, func(name string) bool { return s.MemberAt(name) != nil })
}

// Candidate returns the drive at name, ready to join together with others.
func (s *Set) Candidate(name string, others []*Drive) (*Drive, error) {
	switch d := s.MemberAt(name); {
	case !filepath.IsAbs(name):
		return nil, errors.New("the path is not absolute")
	case d != nil && d.Active():
		return nil, fmt.Errorf("it is plugged already: %w", sheep.ErrUnchanged)
	case d != nil && d.Works():
		return d, nil
	case d == nil && len(s.Members())+len(others) >= maxDrives:
		return nil, fmt.Errorf("a node has at most %d drives", maxDrives)
	}
	for _, d := range append(s.Working(), others...) {
		if strings.HasPrefix(name, d.Path+"/") || strings.HasPrefix(d.Path, strings.TrimSuffix(name, "/")+"/") {
			return nil, fmt.Errorf("it overlaps the drive %s", d.Path)
		}
	}
	d, err := s.open(name)
	if err != nil {
		return nil, err
	}
	d.Number = s.list.Last + 1 + uint32(len(others))
	if err := s.vet(d); err != nil {
		d.Close()
		return nil, err
	}
	return d, nil
}

// vet prepares d if it is empty, or a failed member that returns.
func (s *Set) vet(d *Drive) error {
	if isStore, _ := d.FS.Exists(path.Join(d.root, storedir.EpochDir)); isStore {
		return errors.New("it is meta-store, the store directory of a node")
	}
	_, err := s.recognise(d)
	returns := err == nil
	if sheep.IsAny(err, errNoMarker, errDriveIsOlder) {
		err = cmp.Or(d.checkEmpty(), d.checkNotPrivate())
	}
	if err == nil {
		err = s.setUp(d)
	}
	switch {
	case err != nil:
		return err
	case returns: // most stale files go here, while requests go on
		err = s.reconcile(d, false, 0)
	}
	return cmp.Or(err, s.weigh(d))
}

// checkEmpty returns an error if d has objects, in either layout.
func (d *Drive) checkEmpty() error {
	for _, dir := range append(d.objectDirs(true), d.root) {
		names, err := d.FS.List(dir)
		if err != nil && !vfs.IsMissing(err) {
			return err
		}
		if slices.ContainsFunc(names, isObjectName) {
			return errors.New("it holds objects that may be outdated or belong to another store: plug another directory, and " + storedir.KeepFiles)
		}
	}
	return nil
}

// checkNotPrivate returns an error if d is a directory that some store uses for itself.
func (d *Drive) checkNotPrivate() error {
	parent, base := filepath.Split(d.Path)
	if d.IsHome() || !slices.Contains([]string{storedir.ObjectDir, storedir.EpochDir, storedir.JournalDir, storedir.SpareDir, storedir.SpillDir, storedir.TrashDir, storedir.DamagedDir}, base) {
		return nil
	}
	if _, err := os.Stat(filepath.Join(parent, storedir.ConfigFile)); err == nil {
		return fmt.Errorf("it belongs to the store in %s", filepath.Clean(parent))
	}
	return nil
}

// enrol durably gives a new drive its marker.
func (s *Set) enrol(d *Drive) error {
	if s.list.ID == 0 {
		s.list.ID = newListID()
	}
	if err := d.Spares.RetryIfFull(func() error { return d.advance(s.list.ID, os.O_CREATE|os.O_TRUNC) }); err != nil {
		return err
	}
	return d.FS.SyncDir(d.root)
}

// Join makes vetted drives members. It calls catchUp for each failed drive that returns. The caller
// holds the gate for writing.
func (s *Set) Join(drives []*Drive, catchUp func(*Drive) error) error {
	fresh := slices.DeleteFunc(slices.Clone(drives), func(d *Drive) bool { return slices.Contains(s.Members(), d) })
	for _, d := range fresh {
		if err := s.finishVetting(d, catchUp); err != nil {
			return fmt.Errorf("drive %s: %w", d.Path, err)
		}
	}
	if !s.Several() {
		if err := s.enrolHome(); err != nil {
			return err
		}
	}
	if err := s.SyncNames(); err != nil { // the catalog must be durable before the list
		return err
	}
	for _, d := range fresh {
		if replaced := s.MemberAt(d.Path); replaced != nil && replaced.Number != d.Number {
			s.dropMember(replaced)
		}
		s.addMember(d)
		s.cfg.Trash.Load(d)
	}
	for _, d := range drives {
		d.draining.Store(false)
		d.stuck.Store(nil)
	}
	return s.cfg.Objects.OrFail(s.saveList())
}

// finishVetting marks a new drive, or brings one that returns up to date.
func (s *Set) finishVetting(d *Drive, catchUp func(*Drive) error) error {
	if s.memberOrFormer(d.Number) != s.gone {
		return cmp.Or(s.reconcile(d, false, 0), catchUp(d))
	}
	return cmp.Or(s.cfg.Trash.Empty(d), s.enrol(d))
}

// enrolHome prepares a store with only its home drive for further ones.
func (s *Set) enrolHome() error {
	home := s.Members()[0]
	if err := cmp.Or(s.weigh(home), s.enrol(home)); err != nil {
		return fmt.Errorf("drive %s: %w", home.Path, err)
	}
	s.several.Store(true)
	return nil
}

// Drain durably makes the drives of leaving take no new files. Those that are also in released
// have failed and are closed, and leave at once. The caller holds the gate for writing.
func (s *Set) Drain(leaving, released []*Drive) error {
	for _, d := range leaving {
		d.stuck.Store(nil)
		d.draining.Store(true)
		if slices.Contains(released, d) {
			s.dropMember(d)
		}
	}
	return s.cfg.Objects.OrFail(s.saveList())
}

// RemoveDrained removes d, which has no objects left. The caller holds the gate for writing.
func (s *Set) RemoveDrained(d *Drive) error {
	if len(s.MembersWhere((*Drive).Active)) == 0 {
		return ErrOthersFailed
	}
	if err := s.SyncNames(); err != nil {
		return err
	}
	s.dropMember(d)
	defer d.Close()
	defer d.trip(errUnplugged)
	if err := s.cfg.Objects.OrFail(s.saveList()); err != nil {
		return err
	}
	// These files do no harm if they stay.
	_ = d.FS.Remove(d.markerPath())
	_ = d.FS.Remove(path.Join(d.root, storedir.StaleDir))
	if !d.IsHome() {
		d.Spares.RemoveAll()
		_ = d.FS.Remove(d.Private(storedir.TrashDir))
	}
	s.log.Info("a drive is unplugged: it holds no objects", "disk", d.Path)
	return nil
}

// ErrOthersFailed means that no drive can take the objects of one that is being drained.
var ErrOthersFailed = errors.New("all other drives have failed")
