package drives

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/store/catalog"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/vfs"
)

// Assemble finds the members and their files. latest is the node's newest epoch.
func (s *Set) Assemble(last storedir.LastUse, latest sheep.Epoch) error {
	if err := (&assembler{s}).assemble(last, latest); err != nil {
		return err
	}
	return s.coded.settle(last)
}

// An assembler fills a new Set, while nothing else uses it.
type assembler struct{ drives *Set }

// assemble finds the drives that the store had at its last use, and their files. latest is
// the node's newest epoch.
func (a *assembler) assemble(last storedir.LastUse, latest sheep.Epoch) error {
	if err := a.drives.dir.LoadJSON(storedir.ListFile, &a.drives.list); err != nil {
		return err
	}
	if last == storedir.UsedByC && a.drives.list.ID != 0 {
		if err := a.dropList(); err != nil {
			return err
		}
	}
	switch {
	case a.drives.list.ID != 0:
		return a.assembleListed(latest)
	case last == storedir.UsedByC && latest != 0 && len(a.drives.cfg.Paths) > 0:
		return a.adoptDrives(latest)
	}
	home, err := a.drives.open(a.drives.cfg.Home)
	if err != nil {
		return err
	}
	a.drives.addMember(home)
	if last == storedir.UsedByC && latest != 0 {
		if err := a.checkHomeOfC(home); err != nil {
			return err
		}
	}
	if err := a.drives.setUp(home); err != nil {
		return err
	}
	a.drives.cfg.Trash.Load(home)
	entries, err := a.survey(last != storedir.Crashed, latest)
	if err != nil {
		return err
	}
	a.addLost(entries, last, latest)
	a.drives.Catalog.SetAll(entries)
	return nil
}

// setUp locks d and makes its missing directories.
func (s *Set) setUp(d *Drive) (err error) {
	if !d.IsHome() {
		if d.lock, err = d.FS.Lock(markerFile); err != nil {
			return fmt.Errorf("lock the marker: %v", err) // vfs.ErrLocked is for the store directory
		}
		if err := d.Spares.Open(); err != nil {
			return err
		}
	}
	return d.Spares.RetryIfFull(func() error { return cmp.Or(s.makeDirs(d), d.probeAttr()) })
}

// assembleListed looks for the listed drives at the configured paths and at their last ones.
// A drive that it does not find has failed.
func (a *assembler) assembleListed(latest sheep.Epoch) error {
	b, err := vfs.ReadFile(a.drives.dir.FS, storedir.CatalogFile, 1<<36)
	if vfs.IsMissing(err) {
		return fmt.Errorf("the file %q is missing, which says what each drive holds: put it back (no older version), or %s", storedir.CatalogFile, storedir.StartAfresh)
	}
	if err != nil {
		return err
	}
	entries, err := catalog.Decode(b)
	if err != nil {
		return fmt.Errorf("%s: %w: %s", storedir.CatalogFile, err, storedir.StartAfresh)
	}
	a.drives.Catalog.SetAll(entries)
	a.drives.several.Store(true)
	paths := a.drives.Configured()
	for _, r := range a.drives.list.Disks {
		d := a.drives.absentDrive(r)
		a.drives.addMember(d)
		paths = append(paths, d.Path)
	}
	for _, name := range Distinct(paths) {
		err := a.assembleOne(name, latest)
		if errors.Is(err, errStoreIsOlder) {
			return fmt.Errorf("drive %s: %w", name, err)
		}
		if d := a.drives.MemberAt(name); err != nil && d != nil && !d.Works() {
			d.failure.Store(new(Fault(err)))
		}
	}
	if len(a.drives.Working()) == 0 {
		d := a.drives.Members()[0]
		return fmt.Errorf("no drive works (%s: %s): mount them, or %s", d.Path, d.Problem(), storedir.StartAfresh)
	}
	return a.drives.AdvanceMarkers()
}

// Configured returns the paths of Config.Paths that the operator has not unplugged.
func (s *Set) Configured() []string {
	return slices.DeleteFunc(Distinct(s.cfg.Paths), func(name string) bool { return slices.Contains(s.list.Unplugged, name) })
}

// Distinct returns the first occurrence of each path.
func Distinct(paths []string) (first []string) {
	for _, name := range paths {
		if name = filepath.Clean(name); !slices.Contains(first, name) {
			first = append(first, name)
		}
	}
	return first
}

var (
	errNoMarker     = errors.New("the directory lacks the drive's marker: it is not mounted, or was emptied")
	errDriveIsOlder = errors.New("the directory is an older image of the drive: mount the drive itself")
	errStoreIsOlder = errors.New("the store directory is an older image than this drive: mount the current one, or " + storedir.StartAfresh)
)

// assembleOne puts the drive at name in the place of the absent member that its marker names.
func (a *assembler) assembleOne(name string, latest sheep.Epoch) error {
	d, err := a.drives.open(name)
	if err != nil {
		return err
	}
	absent, err := a.drives.recognise(d)
	if err == nil {
		err = a.drives.setUp(d)
	}
	if err == nil {
		err = a.drives.weigh(d)
	}
	if err == nil {
		err = a.drives.reconcile(d, absent.awaited, latest)
	}
	if err != nil {
		d.Close()
		return err
	}
	d.draining.Store(absent.draining.Load())
	a.drives.addMember(d)
	a.drives.cfg.Trash.Load(d)
	return nil
}

// recognise returns the failed or former member that the marker of d names, and gives d its identity.
func (s *Set) recognise(d *Drive) (*Drive, error) {
	m, backup, err := d.readMarker()
	was := s.memberOrFormer(m.number)
	switch listed := was.generation.Load(); {
	case err != nil:
		return nil, err
	case m.list == 0 || m.list != s.list.ID || was == s.gone:
		return nil, errNoMarker
	case was.Works():
		return nil, fmt.Errorf("the directory is the drive %s, or an image of it", was.Path)
	case m.generation < listed:
		return nil, errDriveIsOlder
	case m.generation > listed+1:
		return nil, errStoreIsOlder
	}
	if weight, err := d.FS.DirAttr(d.root, weightAttr); weight == nil { // then labels and write epochs are gone too
		return nil, cmp.Or(err, errors.New("the drive was copied without extended attributes: copy it again with cp -a"))
	}
	if backup {
		if err := d.restoreMarker(m); err != nil {
			return nil, err
		}
	}
	d.Number = m.number
	d.generation.Store(was.generation.Load())
	return was, nil
}

// reconcile durably removes the files of d that the catalog does not name. A crash leaves
// them behind, and so does the absence of the drive. With adopt it keeps those of unknown
// objects: a crash has interrupted their creation or their removal.
func (s *Set) reconcile(d *Drive, adopt bool, latest sheep.Epoch) error {
	return s.scan(d, func(id sheep.ObjectID, p Part) error {
		switch e, known := s.Catalog.Lookup(id); {
		case isCodedAttr(id, p):
			s.coded.add(id, codedFile{d, p})
		case known && e.Disk == d.Number && Part(e.Part) == p:
		case !known && adopt:
			s.Catalog.Set(id, d.Entry(p, latest))
		default:
			return d.Remove(s.PathOn(d, id, p))
		}
		return nil
	})
}

// addLost completes the entries of the files on the home drive by those of the last run.
func (a *assembler) addLost(found map[sheep.ObjectID]catalog.Entry, last storedir.LastUse, latest sheep.Epoch) {
	if last == storedir.UsedByC { // C may have removed objects
		return
	}
	known, err := a.formerEntries(last == storedir.StoppedClean || len(found) == 0, latest)
	if err != nil && !vfs.IsMissing(err) {
		a.drives.log.Error("the store cannot tell whether files of objects are missing: run dog cluster check", "err", err)
	}
	quarantined, _ := a.drives.Quarantined() // only for the count
	lost := 0
	for id, e := range known {
		if file, there := found[id]; there {
			if file.Part == e.Part {
				file = e // has the space
			}
			file.Epoch = e.Epoch // closer than latest; the replay raises it
			found[id] = file
			continue
		}
		found[id] = e
		if _, aside := quarantined[id]; !aside {
			lost++
		}
	}
	if lost > 0 {
		a.drives.log.Error("files of objects are missing from the store, and this node fetches them anew", "missing", lost, "of", len(found))
	}
}

// formerEntries returns the catalog of the last run. The previous release has kept NamesFile
// instead, which may name removed objects after a crash. That list counts only with useList.
func (a *assembler) formerEntries(useList bool, latest sheep.Epoch) (map[sheep.ObjectID]catalog.Entry, error) {
	list, err := vfs.ReadFile(a.drives.dir.FS, storedir.NamesFile, 1<<32)
	if vfs.IsMissing(err) {
		log, err := vfs.ReadFile(a.drives.dir.FS, storedir.CatalogFile, 1<<36)
		if err != nil {
			return nil, err
		}
		return catalog.Decode(log)
	}
	if !useList {
		return nil, err
	}
	entries := make(map[sheep.ObjectID]catalog.Entry)
	for name := range strings.FieldsSeq(string(list)) {
		if id, err := sheep.ParseObjectID(name); err == nil {
			entries[id] = catalog.Entry{Epoch: latest}
		}
	}
	return entries, err
}
