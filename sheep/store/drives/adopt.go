package drives

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/store/catalog"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/vfs"
)

// C Sheepdog knows its drives only from its command line. So after C has used a store, the
// configured drives count, with all their files. The node then claims that it has every
// object. The checks here refuse a start that visibly lacks one of C's drives.

// adoptDrives makes the drive list and the catalog of a store of C Sheepdog.
func (a *assembler) adoptDrives(latest sheep.Epoch) error {
	a.drives.list.ID = newListID()
	for _, name := range a.drives.Configured() {
		if err := a.adoptDrive(name); err != nil {
			return fmt.Errorf("drive %s: %w", name, err)
		}
	}
	entries, err := a.survey(true, latest)
	if err != nil {
		return err
	}
	a.drives.Catalog.SetAll(entries)
	a.drives.several.Store(true)
	if err := a.drives.names.do(); err != nil {
		return err
	}
	return a.drives.saveList()
}

func newListID() uint64 { return rand.Uint64() | 1 }

func (a *assembler) adoptDrive(name string) error {
	d, err := a.drives.open(name)
	if err != nil {
		return err
	}
	d.Number = a.drives.list.Last + 1
	a.drives.addMember(d)
	if used, err := d.usedBefore(); !used {
		return cmp.Or(err, errors.New("the store comes from C Sheepdog, which has not used this directory: "+
			"mount the drive, or start without it and then run dog node md plug"))
	}
	if err := a.drives.setUp(d); err != nil {
		return err
	}
	a.drives.cfg.Trash.Load(d)
	return cmp.Or(a.drives.weigh(d), a.drives.enrol(d))
}

// usedBefore reports whether either implementation has prepared d for objects.
func (d *Drive) usedBefore() (bool, error) { return d.FS.Exists(path.Join(d.root, storedir.StaleDir)) }

// checkHomeOfC returns an error if C Sheepdog has kept the objects on other drives.
func (a *assembler) checkHomeOfC(home *Drive) error {
	if used, err := home.usedBefore(); used || err != nil || a.drives.cfg.Gateway || home.checkEmpty() != nil {
		return err
	}
	return errors.New("the store comes from C Sheepdog, which has kept its objects on other drives: name them as in DIR,DRIVE1,DRIVE2")
}

// dropList removes the list, the backlogs and the catalog, which C Sheepdog has outdated.
func (a *assembler) dropList() error {
	named := Distinct(a.drives.cfg.Paths)
	for _, r := range a.drives.list.Disks {
		name := cmp.Or(r.Path, a.drives.cfg.Home)
		if slices.Contains(named, name) || len(named) == 0 && name == a.drives.cfg.Home {
			continue
		}
		d, err := a.drives.open(name)
		if err != nil {
			continue
		}
		err = d.checkEmpty()
		d.Close()
		if err != nil {
			return fmt.Errorf("drive %s has objects and is not on the command line: name it if C Sheepdog has used it last, or else unmount or rename it", name)
		}
	}
	a.drives.list = driveList{}
	if err := vfs.RemoveMatching(a.drives.dir.FS, ".", func(name string) bool { return strings.HasPrefix(name, backlogPrefix) }); err != nil {
		return err
	}
	return a.drives.dir.RemoveFiles(storedir.ListFile, storedir.CatalogFile, storedir.VDIsFile)
}

// survey returns the entries of all files on the drives, and leaves one file per object.
// latest stands for their write epochs.
func (a *assembler) survey(clean bool, latest sheep.Epoch) (map[sheep.ObjectID]catalog.Entry, error) {
	entries := make(map[sheep.ObjectID]catalog.Entry)
	for _, d := range a.drives.Members() {
		err := a.drives.scan(d, func(id sheep.ObjectID, p Part) error {
			switch other, twice := entries[id]; {
			case isCodedAttr(id, p):
				a.drives.coded.add(id, codedFile{d, p})
			case !twice:
				entries[id] = d.Entry(p, latest)
			case other.Disk != d.Number && a.drives.preferred(id)[0] == d: // C uses this one
				entries[id] = d.Entry(p, latest)
				return a.dropDuplicate(a.drives.Member(other.Disk), id, Part(other.Part), clean)
			default:
				return a.dropDuplicate(d, id, p, clean)
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return entries, nil
}

// dropDuplicate takes an object's second file out of the object directory. After a crash
// the two are the old and the new file of an unanswered replacement: both are complete,
// so either may stay. After a clean stop the file is not ours to delete.
func (a *assembler) dropDuplicate(d *Drive, id sheep.ObjectID, p Part, clean bool) error {
	if !clean {
		return d.Remove(a.drives.PathOn(d, id, p))
	}
	a.drives.log.Warn("an object has two files: one moves to "+storedir.StaleDir, "disk", d.Path, "file", p.Name(id))
	return d.Rename(a.drives.PathOn(d, id, p), path.Join(d.root, storedir.StaleDir, p.Name(id)+".0"))
}

// UnfitForC returns why C Sheepdog would serve wrong data from the drives, or "".
func (s *Set) UnfitForC() string {
	switch {
	case len(s.MembersWhere((*Drive).Active)) < len(s.Members()):
		return "a drive has failed or is being drained"
	case len(s.Catalog.Select(func(_ sheep.ObjectID, e catalog.Entry) bool { return s.Member(e.Disk) == s.gone })) > 0:
		return "objects of an unplugged drive are not recovered yet"
	case s.tree.Load() && len(s.Misplaced()) > 0: // C searches the other drives only in the plain layout
		return "objects have yet to move between the drives"
	}
	return ""
}
