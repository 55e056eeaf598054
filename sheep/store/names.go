package store

import (
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/store/catalog"
)

// A complete node takes an object that it does not have for a removal, and other nodes then remove
// their copies. So every store keeps a catalog, and an object whose file is missing is a lost copy.
//
// With only the home disk, a start trusts the files that it finds. The catalog then need not have
// a creation before its answer, which would cost a sync. It gets it within probeEvery.

// syncCatalog is syncNames that makes the catalog durable in any store.
func (d *Disks) syncCatalog() error {
	d.catalogDue.Store(true)
	return d.syncNames()
}

// saveNewEntries calls syncCatalog if the catalog has changed.
func (d *Disks) saveNewEntries() {
	if d.catalog.Changed() && d.journal.Err() == nil {
		_ = d.syncCatalog() // Health reports it
	}
}

// addLost completes the entries of the files on the home disk by those of the last run.
func (d *Disks) addLost(found map[sheep.ObjectID]catalog.Entry, last lastUse, latest sheep.Epoch) {
	if last == usedByC { // C may have removed objects
		return
	}
	known, err := d.formerEntries(last == stoppedClean || len(found) == 0, latest)
	if err != nil && !isMissing(err) {
		d.log.Error("the store cannot tell whether files of objects are missing: run dog cluster check", "err", err)
	}
	quarantined, _ := d.quarantined() // only for the count
	lost := 0
	for id, e := range known {
		if file, there := found[id]; there {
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
		d.log.Error("files of objects are missing from the store, and this node fetches them anew", "missing", lost, "of", len(found))
	}
}

// formerEntries returns the catalog of the last run. The previous release has kept namesFile
// instead, which may name removed objects after a crash. That list counts only with useList.
func (d *Disks) formerEntries(useList bool, latest sheep.Epoch) (map[sheep.ObjectID]catalog.Entry, error) {
	list, err := readFile(d.fs, namesFile, 1<<32)
	if isMissing(err) {
		log, err := readFile(d.fs, catalogFile, 1<<36)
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
