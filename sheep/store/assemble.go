package store

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/store/catalog"
)

// assemble finds the disks that the store had at its last use, and their files. latest is
// the node's newest epoch.
func (d *Disks) assemble(last lastUse, latest sheep.Epoch) error {
	if err := d.loadJSON(disksFile, &d.list); err != nil {
		return err
	}
	if last == usedByC && d.list.ID != 0 {
		if err := d.dropDiskList(); err != nil {
			return err
		}
	}
	switch {
	case d.list.ID != 0:
		return d.assembleListed(latest)
	case last == usedByC && latest != 0 && len(d.cfg.Disks) > 0:
		return d.adoptDisks(latest)
	}
	home, err := d.openDisk(d.homePath)
	if err != nil {
		return err
	}
	d.addMember(home)
	if last == usedByC && latest != 0 {
		if err := d.checkHomeOfC(home); err != nil {
			return err
		}
	}
	if err := d.setUp(home); err != nil {
		return err
	}
	d.loadTrash(home)
	entries, err := d.survey(last != crashed, latest)
	if err != nil {
		return err
	}
	d.addLost(entries, last, latest)
	d.catalog.SetAll(entries)
	return nil
}

// setUp locks k and makes its missing directories.
func (d *Disks) setUp(k *disk) (err error) {
	if !k.isHome() {
		if k.lock, err = k.fs.Lock(markerFile); err != nil {
			return fmt.Errorf("lock the marker: %v", err) // vfs.ErrLocked is for the store directory
		}
		if err := k.spares.open(d.cfg); err != nil {
			return err
		}
	}
	return k.spares.retryIfFull(func() error { return cmp.Or(d.makeDirs(k), k.probeAttr()) })
}

// assembleListed looks for the listed disks at the configured paths and at their last ones.
// A disk that it does not find has failed.
func (d *Disks) assembleListed(latest sheep.Epoch) error {
	b, err := readFile(d.fs, catalogFile, 1<<36)
	if isMissing(err) {
		return fmt.Errorf("the file %q is missing, which says what each disk holds: put it back (no older version), or %s", catalogFile, startAfresh)
	}
	if err != nil {
		return err
	}
	entries, err := catalog.Decode(b)
	if err != nil {
		return fmt.Errorf("%s: %w: %s", catalogFile, err, startAfresh)
	}
	d.catalog.SetAll(entries)
	d.several.Store(true)
	paths := d.configured()
	for _, r := range d.list.Disks {
		k := d.absentDisk(r)
		d.addMember(k)
		paths = append(paths, k.path)
	}
	for _, name := range distinct(paths) {
		err := d.assembleOne(name, latest)
		if errors.Is(err, errStoreIsOlder) {
			return fmt.Errorf("disk %s: %w", name, err)
		}
		if k := d.memberAt(name); err != nil && k != nil && !k.works() {
			k.failure.Store(new(diskFault(err)))
		}
	}
	if len(d.working()) == 0 {
		k := d.members()[0]
		return fmt.Errorf("no disk works (%s: %s): mount them, or %s", k.path, k.problem(), startAfresh)
	}
	return d.advanceMarkers()
}

// configured returns the paths of Config.Disks that the operator has not unplugged.
func (d *Disks) configured() []string {
	return slices.DeleteFunc(distinct(d.cfg.Disks), func(name string) bool { return slices.Contains(d.list.Unplugged, name) })
}

// distinct returns the first occurrence of each path.
func distinct(paths []string) (first []string) {
	for _, name := range paths {
		if name = filepath.Clean(name); !slices.Contains(first, name) {
			first = append(first, name)
		}
	}
	return first
}

var (
	errNoMarker     = errors.New("the directory lacks the disk's marker: it is not mounted, or was emptied")
	errDiskIsOlder  = errors.New("the directory is an older image of the disk: mount the disk itself")
	errStoreIsOlder = errors.New("the store directory is an older image than this disk: mount the current one, or " + startAfresh)
)

// assembleOne puts the disk at name in the place of the absent member that its marker names.
func (d *Disks) assembleOne(name string, latest sheep.Epoch) error {
	k, err := d.openDisk(name)
	if err != nil {
		return err
	}
	absent, err := d.recognise(k)
	if err == nil {
		err = d.setUp(k)
	}
	if err == nil {
		err = d.weigh(k)
	}
	if err == nil {
		err = d.reconcile(k, absent.awaited, latest)
	}
	if err != nil {
		k.close()
		return err
	}
	k.draining.Store(absent.draining.Load())
	d.addMember(k)
	d.loadTrash(k)
	return nil
}

// recognise returns the failed or former member that the marker of k names, and gives k its identity.
func (d *Disks) recognise(k *disk) (*disk, error) {
	m, backup, err := k.readMarker()
	was := d.memberOrFormer(m.number)
	switch listed := was.generation.Load(); {
	case err != nil:
		return nil, err
	case m.list == 0 || m.list != d.list.ID || was == d.gone:
		return nil, errNoMarker
	case was.works():
		return nil, fmt.Errorf("the directory is the disk %s, or an image of it", was.path)
	case m.generation < listed:
		return nil, errDiskIsOlder
	case m.generation > listed+1:
		return nil, errStoreIsOlder
	}
	if weight, err := k.fs.DirAttr(k.root, weightAttr); weight == nil { // then labels and write epochs are gone too
		return nil, cmp.Or(err, errors.New("the disk was copied without extended attributes: copy it again with cp -a"))
	}
	if backup {
		if err := k.restoreMarker(m); err != nil {
			return nil, err
		}
	}
	k.number = m.number
	k.generation.Store(was.generation.Load())
	return was, nil
}

// reconcile durably removes the files of k that the catalog does not name. A crash leaves
// them behind, and so does the absence of the disk. With adopt it keeps those of unknown
// objects: a crash has interrupted their creation or their removal.
func (d *Disks) reconcile(k *disk, adopt bool, latest sheep.Epoch) error {
	err := d.eachFile(k, func(id sheep.ObjectID, p part) error {
		switch e, known := d.catalog.Lookup(id); {
		case isCodedAttr(id, p):
			d.coded.add(id, codedFile{k, p})
		case known && e.Disk == k.number && part(e.Part) == p:
		case !known && adopt:
			d.catalog.Set(id, k.entry(p, latest))
		default:
			return k.remove(d.pathOn(k, id, p))
		}
		return nil
	})
	if err != nil {
		return err
	}
	return cmp.Or(d.sweepDisk(k), k.syncDirs(d.log))
}
