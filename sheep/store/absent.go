package store

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/store/checksum"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/vfs"
)

// A disk may be absent at a start only because it is mounted late. That must lose nothing.
//
// If the journal or a spill file has content for the disk, the store does not open, and so
// keeps that content. Config.StartWithout overrides this, and makes these objects bad.
//
// An object that is only in the intent log has all durable writes in its file. The store
// would just reset its checksums and raise its write epoch. That work goes into the disk's
// backlog, and is done before the disk serves again.

// missRecord deals with a record that the object's disk cannot take.
func (d *Disks) missRecord(r *journal.Record) error {
	k, _ := d.locate(r.ID)
	if k == d.nowhere && r.Kind == journal.Clone { // it was on the disk of its source
		if source, _ := d.locate(sheep.ObjectID(r.Arg)); d.mustAwait(source) {
			k = source
		}
	}
	switch {
	case k == d.nowhere:
		d.catalog.Set(r.ID, d.gone.entry(wholeCopy, r.Epoch))
	case r.Kind == journal.Touched && !k.works():
		return nil // see saveBacklogs
	case d.mustAwait(k):
		return fmt.Errorf("the journal has writes for the absent disk %s (%s): mount it and start again, "+
			"or give up this node's copies of the written objects with --start-without %[1]s", k.path, k.problem())
	}
	d.table.condemn(r.ID, 0)
	return nil
}

func (d *Disks) mustAwait(k *disk) bool {
	return k.awaited && !slices.Contains(distinct(d.cfg.StartWithout), k.path)
}

// stopAwaiting durably fails the disks without which the replay has ended.
func (d *Disks) stopAwaiting() error {
	absent := d.membersWhere(func(k *disk) bool { return !k.works() })
	if len(absent) == 0 {
		return nil
	}
	for _, k := range absent {
		d.logFailure(k)
		k.awaited = false
	}
	return cmp.Or(d.syncNames(), d.saveDiskList())
}

// A backlog has the objects of one disk that a replay has skipped, or whose checksums were not
// durable when the disk failed. Each has a lower bound of its write epoch. Its file is
// in the store directory, in the format of the disk list.
type backlog map[sheep.ObjectID]sheep.Epoch

const backlogPrefix = "backlog."

func backlogFile(disk uint32) string { return fmt.Sprint(backlogPrefix, disk) }

// saveBacklogs durably adds the journal's objects to the backlogs of their failed disks.
func (d *Disks) saveBacklogs(horizons map[sheep.ObjectID]horizon) error {
	skipped := make(map[uint32]backlog)
	for id, h := range horizons {
		if e, known := d.catalog.Lookup(id); known && !d.member(e.Disk).works() {
			if skipped[e.Disk] == nil {
				skipped[e.Disk] = make(backlog)
			}
			skipped[e.Disk][id] = h.touchedEpoch()
		}
	}
	for number, b := range skipped {
		if err := d.addToBacklog(number, b); err != nil {
			return err
		}
	}
	return nil
}

// addToBacklog durably adds objects to the backlog of a failed disk.
func (d *Disks) addToBacklog(disk uint32, more backlog) error {
	if len(more) == 0 {
		return nil
	}
	b := make(backlog)
	if err := d.loadJSON(backlogFile(disk), &b); err != nil {
		return err
	}
	for id, epoch := range more {
		b[id] = max(b[id], epoch)
	}
	return d.saveJSON(backlogFile(disk), b)
}

// applyBacklog brings the files of k up to date, and removes its backlog. No file of k may
// be open. An object turns bad if its file has an I/O error.
func (d *Disks) applyBacklog(k *disk) error {
	var b backlog
	if err := d.loadJSON(backlogFile(k.number), &b); err != nil || b == nil {
		return err
	}
	for id, epoch := range b {
		e, known := d.catalog.Lookup(id)
		if !known || e.Disk != k.number {
			continue
		}
		err := k.spares.retryIfFull(func() error { return d.catchUp(k, id, part(e.Part), epoch) })
		switch {
		case !k.works() || vfs.IsFull(err) || isShort(err):
			return cmp.Or(err, k.Tripped())
		case err != nil:
			d.table.condemn(id, allChunks)
		case !d.started: // recovery compares the copies; while it runs, it has them as unreadable
			d.table.addIntent(id)
		}
	}
	if err := d.syncNames(); err != nil {
		return err
	}
	return d.removeFiles(backlogFile(k.number))
}

// catchUp durably raises the write epoch of a file, and resets the checksums of a whole copy.
func (d *Disks) catchUp(k *disk, id sheep.ObjectID, p part, epoch sheep.Epoch) (err error) {
	file, err := k.fs.Open(d.pathOn(k, id, p), 0)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	info, err := readInfo(file)
	if err == nil && info.WriteEpoch < epoch {
		err = file.SetAttr(epochAttr, encodeEpoch(epoch))
	}
	if err == nil && p == wholeCopy {
		var f *checksum.File
		if f, err = checksum.Open(file, info.Size, d.era); err == nil {
			f.Reset()
			err = f.Save()
		}
	}
	return cmp.Or(err, file.Sync())
}
