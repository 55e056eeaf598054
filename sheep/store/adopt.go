package store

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
)

// C Sheepdog knows its disks only from its command line. So after C has used a store, the
// configured disks count, with all their files. The node then claims that it has every
// object. The checks here refuse a start that visibly lacks one of C's disks.

// adoptDisks makes the disk list and the catalog of a store of C Sheepdog.
func (d *Disks) adoptDisks(latest sheep.Epoch) error {
	d.list.ID = newListID()
	for _, name := range d.configured() {
		if err := d.adoptDisk(name); err != nil {
			return fmt.Errorf("disk %s: %w", name, err)
		}
	}
	entries, err := d.survey(true, latest)
	if err != nil {
		return err
	}
	d.catalog.SetAll(entries)
	d.several.Store(true)
	if err := d.names.do(); err != nil {
		return err
	}
	return d.saveDiskList()
}

func newListID() uint64 { return rand.Uint64() | 1 }

func (d *Disks) adoptDisk(name string) error {
	k, err := d.openDisk(name)
	if err != nil {
		return err
	}
	k.number = d.list.Last + 1
	d.addMember(k)
	if used, err := k.usedBefore(); !used {
		return cmp.Or(err, errors.New("the store comes from C Sheepdog, which has not used this directory: "+
			"mount the disk, or start without it and then run dog node md plug"))
	}
	if err := d.setUp(k); err != nil {
		return err
	}
	d.loadTrash(k)
	return cmp.Or(d.weigh(k), d.enrol(k))
}

// usedBefore reports whether either implementation has prepared k for objects.
func (k *disk) usedBefore() (bool, error) { return k.fs.Exists(path.Join(k.root, staleDir)) }

// checkHomeOfC returns an error if C Sheepdog has kept the objects on other disks.
func (d *Disks) checkHomeOfC(home *disk) error {
	if used, err := home.usedBefore(); used || err != nil || d.cfg.Gateway || home.checkEmpty() != nil {
		return err
	}
	return errors.New("the store comes from C Sheepdog, which has kept its objects on other disks: name them as in DIR,DISK1,DISK2")
}

// dropDiskList removes the list, the backlogs and the catalog, which C Sheepdog has outdated.
func (d *Disks) dropDiskList() error {
	named := distinct(d.cfg.Disks)
	for _, r := range d.list.Disks {
		name := cmp.Or(r.Path, d.homePath)
		if slices.Contains(named, name) || len(named) == 0 && name == d.homePath {
			continue
		}
		k, err := d.openDisk(name)
		if err != nil {
			continue
		}
		err = k.checkEmpty()
		k.close()
		if err != nil {
			return fmt.Errorf("disk %s has objects and is not on the command line: name it if C Sheepdog has used it last, or else unmount or rename it", name)
		}
	}
	d.list = diskList{}
	if err := removeMatching(d.fs, ".", func(name string) bool { return strings.HasPrefix(name, backlogPrefix) }); err != nil {
		return err
	}
	return d.removeFiles(disksFile, catalogFile, vdisFile)
}

// survey returns the entries of all files on the disks, and leaves one file per object.
// latest stands for their write epochs.
func (d *Disks) survey(clean bool, latest sheep.Epoch) (map[sheep.ObjectID]catalog.Entry, error) {
	entries := make(map[sheep.ObjectID]catalog.Entry)
	for _, k := range d.members() {
		err := d.eachFile(k, func(id sheep.ObjectID, p part) error {
			switch other, twice := entries[id]; {
			case isCodedAttr(id, p):
				d.coded.add(id, codedFile{k, p})
			case !twice:
				entries[id] = k.entry(p, latest)
			case other.Disk != k.number && d.preferred(id)[0] == k: // C uses this one
				entries[id] = k.entry(p, latest)
				return d.dropDuplicate(d.member(other.Disk), id, part(other.Part), clean)
			default:
				return d.dropDuplicate(k, id, p, clean)
			}
			return nil
		})
		if err := cmp.Or(err, d.sweepDisk(k), k.syncDirs(d.log)); err != nil {
			return nil, err
		}
	}
	return entries, nil
}

// dropDuplicate takes an object's second file out of the object directory. After a crash
// the two are the old and the new file of an unanswered replacement: both are complete,
// so either may stay. After a clean stop the file is not ours to delete.
func (d *Disks) dropDuplicate(k *disk, id sheep.ObjectID, p part, clean bool) error {
	if !clean {
		return k.remove(d.pathOn(k, id, p))
	}
	d.log.Warn("an object has two files: one moves to "+staleDir, "disk", k.path, "file", p.name(id))
	return k.rename(d.pathOn(k, id, p), path.Join(k.root, staleDir, p.name(id)+".0"))
}

// unfitForC returns why C Sheepdog would serve wrong data from the disks, or "".
func (d *Disks) unfitForC() string {
	switch {
	case len(d.Staging()) > 0:
		return "strips have staged writes"
	case len(d.membersWhere((*disk).active)) < len(d.members()):
		return "a disk has failed or is being drained"
	case len(d.catalog.Select(func(_ sheep.ObjectID, e catalog.Entry) bool { return d.member(e.Disk) == d.gone })) > 0:
		return "objects of an unplugged disk are not recovered yet"
	case d.tree.Load() && len(d.misplaced()) > 0: // C searches the other disks only in the plain layout
		return "objects have yet to move between the disks"
	}
	return ""
}
