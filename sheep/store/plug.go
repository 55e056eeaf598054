package store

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
)

// maxDisks is how many disks the answer to MD_INFO can describe.
const maxDisks = 64

// Plug durably adds the directories at the absolute paths as disks. Objects then move to
// them in the background. A directory must hold no objects, unless it is a failed disk of
// this store, even an unplugged one. A draining disk becomes active again.
// If Plug refuses one path, it adds none.
func (s *Store) Plug(paths []string) error {
	if s.cfg.Gateway {
		return errors.New("this node is a gateway (-g), and stores nothing")
	}
	s.changing.Lock()
	defer s.changing.Unlock()
	if err := s.releaseFailed(); err != nil {
		return err
	}
	return s.plug(distinct(paths))
}

// plugConfigured adds the configured disks that are new to the store. The first ones take
// the place of the home disk, as in C Sheepdog.
func (s *Store) plugConfigured() error {
	named := s.configured()
	if len(named) < len(distinct(s.cfg.Disks)) {
		s.log.Warn("unplugged disks on the command line are ignored: dog node md plug adds them again", "unplugged", s.list.Unplugged)
	}
	fresh := slices.DeleteFunc(slices.Clone(named), func(name string) bool { return s.memberAt(name) != nil })
	if len(fresh) == 0 {
		return nil
	}
	replacesHome := !s.several.Load() && !slices.Contains(named, s.homePath)
	if err := s.plug(fresh); err != nil {
		return err
	}
	if replacesHome {
		if err := s.Unplug([]string{s.homePath}); err != nil {
			s.log.Warn("the store directory keeps its objects", "disk", s.homePath, "err", err)
		}
	}
	s.finishDrains()
	conf := s.Config()
	if conf.Ctime != 0 { // a member keeps its weight until dog cluster reweight
		return nil
	}
	conf.Space = 0
	for _, k := range s.membersWhere((*disk).active) {
		conf.Space += k.weight
	}
	return s.SetConfig(conf)
}

func (d *Disks) plug(paths []string) error {
	var disks []*disk
	defer func() {
		for _, k := range disks {
			if !slices.Contains(d.members(), k) {
				k.close()
			}
		}
	}()
	for _, name := range paths {
		k, err := d.candidate(name, disks)
		if err != nil {
			return fmt.Errorf("disk %s: %w", name, err)
		}
		disks = append(disks, k)
	}
	if err := d.exclusively(func() error { return d.join(disks) }); err != nil {
		return err
	}
	for _, k := range disks {
		d.log.Info("a disk is plugged", "disk", k.path, "bytes", k.weight)
	}
	d.fillSpares()
	d.moves.request()
	return nil
}

// candidate returns the disk at name, ready to join together with others.
func (d *Disks) candidate(name string, others []*disk) (*disk, error) {
	switch k := d.memberAt(name); {
	case !filepath.IsAbs(name):
		return nil, errors.New("the path is not absolute")
	case k != nil && k.active():
		return nil, fmt.Errorf("it is plugged already: %w", sheep.ErrUnchanged)
	case k != nil && k.works():
		return k, nil
	case k == nil && len(d.members())+len(others) >= maxDisks:
		return nil, fmt.Errorf("a node has at most %d disks", maxDisks)
	}
	for _, k := range append(d.working(), others...) {
		if strings.HasPrefix(name, k.path+"/") || strings.HasPrefix(k.path, strings.TrimSuffix(name, "/")+"/") {
			return nil, fmt.Errorf("it overlaps the disk %s", k.path)
		}
	}
	k, err := d.openDisk(name)
	if err != nil {
		return nil, err
	}
	k.number = d.list.Last + 1 + uint32(len(others))
	if err := d.vet(k); err != nil {
		k.close()
		return nil, err
	}
	return k, nil
}

// vet prepares k if it is empty, or a failed member that returns.
func (d *Disks) vet(k *disk) error {
	if isStore, _ := k.fs.Exists(path.Join(k.root, epochDir)); isStore {
		return errors.New("it is meta-store, the store directory of a node")
	}
	_, err := d.recognise(k)
	returns := err == nil
	if sheep.IsAny(err, errNoMarker, errDiskIsOlder) {
		err = cmp.Or(k.checkEmpty(), k.checkNotPrivate())
	}
	if err == nil {
		err = d.setUp(k)
	}
	switch {
	case err != nil:
		return err
	case returns: // most stale files go here, while requests go on
		err = d.reconcile(k, false, 0)
	}
	return cmp.Or(err, d.weigh(k))
}

// checkEmpty returns an error if k has objects, in either layout.
func (k *disk) checkEmpty() error {
	for _, dir := range append(k.objectDirs(true), k.root) {
		names, err := k.fs.List(dir)
		if err != nil && !isMissing(err) {
			return err
		}
		if slices.ContainsFunc(names, isObjectName) {
			return errors.New("it holds objects that may be outdated or belong to another store: plug another directory, and " + keepFiles)
		}
	}
	return nil
}

// checkNotPrivate returns an error if k is a directory that some store uses for itself.
func (k *disk) checkNotPrivate() error {
	parent, base := filepath.Split(k.path)
	if k.isHome() || !slices.Contains([]string{objectDir, epochDir, journalDir, spareDir, spillDir, trashDir, damagedDir}, base) {
		return nil
	}
	if _, err := os.Stat(filepath.Join(parent, configFile)); err == nil {
		return fmt.Errorf("it belongs to the store in %s", filepath.Clean(parent))
	}
	return nil
}

// enrol durably gives a new disk its marker.
func (d *Disks) enrol(k *disk) error {
	if d.list.ID == 0 {
		d.list.ID = newListID()
	}
	if err := k.spares.retryIfFull(func() error { return k.advance(d.list.ID, os.O_CREATE|os.O_TRUNC) }); err != nil {
		return err
	}
	return k.fs.SyncDir(k.root)
}

// join makes vetted disks members. The caller holds the gate for writing.
func (d *Disks) join(disks []*disk) error {
	fresh := slices.DeleteFunc(slices.Clone(disks), func(k *disk) bool { return slices.Contains(d.members(), k) })
	for _, k := range fresh {
		if err := d.finishVetting(k); err != nil {
			return fmt.Errorf("disk %s: %w", k.path, err)
		}
	}
	if !d.several.Load() {
		if err := d.enrolHome(); err != nil {
			return err
		}
	}
	if err := d.syncNames(); err != nil { // the catalog must be durable before the list
		return err
	}
	for _, k := range fresh {
		if replaced := d.memberAt(k.path); replaced != nil && replaced.number != k.number {
			d.dropMember(replaced)
		}
		d.addMember(k)
		d.loadTrash(k)
		d.unreadable.add(d.objectsOn(k)...) // recovery looks at the returned copies again
	}
	for _, k := range disks {
		k.draining.Store(false)
		k.stuck.Store(nil)
	}
	return d.orFail(d.saveDiskList())
}

// finishVetting marks a new disk, or brings one that returns up to date.
func (d *Disks) finishVetting(k *disk) error {
	if d.memberOrFormer(k.number) != d.gone {
		return cmp.Or(d.reconcile(k, false, 0), d.applyBacklog(k))
	}
	return cmp.Or(k.emptyTrash(), d.enrol(k))
}

// enrolHome prepares a store with only its home disk for further ones.
func (d *Disks) enrolHome() error {
	home := d.members()[0]
	if err := cmp.Or(d.weigh(home), d.enrol(home)); err != nil {
		return fmt.Errorf("disk %s: %w", home.path, err)
	}
	d.several.Store(true)
	return nil
}
