package store

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/store/drives"
	"sheepdog/sheep/store/records"
	"sheepdog/sheep/store/space"
	"sheepdog/sheep/store/staging"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/trash"
	"sheepdog/sheep/store/work"
)

// A driveManager adds and removes drives, moves their objects, and closes the drives that fail.
type driveManager struct {
	log      *slog.Logger
	dir      *storedir.Dir
	jobs     *work.Group
	records  *records.Records
	drives   *drives.Set
	staging  *staging.Area
	trash    *trash.Bin
	space    *space.Budget
	table    *table
	bad      *badList
	objects  *objects
	trasher  *trasher
	replayer *replayer
	gateway  bool // the node stores no objects

	changing sync.Mutex // serialises changes of the members; taken before the gate
	moves    moves
}

// Plug durably adds the directories at the absolute paths as drives. Objects then move to
// them in the background. A directory must hold no objects, unless it is a failed drive of
// this store, even an unplugged one. A draining drive becomes active again.
// If Plug refuses one path, it adds none.
func (dm *driveManager) Plug(paths []string) error {
	if dm.gateway {
		return errors.New("this node is a gateway (-g), and stores nothing")
	}
	dm.changing.Lock()
	defer dm.changing.Unlock()
	if err := dm.releaseFailed(); err != nil {
		return err
	}
	return dm.plug(drives.Distinct(paths))
}

// plugConfigured adds the configured drives that are new to the store. The first ones take
// the place of the home drive, as in C Sheepdog.
func (dm *driveManager) plugConfigured() error {
	fresh := dm.drives.Fresh()
	if len(fresh) == 0 {
		return nil
	}
	home := dm.drives.Home()
	replacesHome := !dm.drives.Several() && !slices.Contains(dm.drives.Configured(), home.Path)
	if err := dm.plug(fresh); err != nil {
		return err
	}
	if replacesHome {
		if err := dm.Unplug([]string{home.Path}); err != nil {
			dm.log.Warn("the store directory keeps its objects", "disk", home.Path, "err", err)
		}
	}
	dm.finishDrains()
	conf := dm.records.Config()
	if conf.Ctime != 0 { // a member keeps its weight until dog cluster reweight
		return nil
	}
	conf.Space = 0
	for _, d := range dm.drives.MembersWhere((*drives.Drive).Active) {
		conf.Space += d.Weight
	}
	return dm.records.SetConfig(conf)
}

func (dm *driveManager) plug(paths []string) error {
	var all []*drives.Drive
	defer func() {
		for _, d := range all {
			if !slices.Contains(dm.drives.Members(), d) {
				d.Close()
			}
		}
	}()
	for _, name := range paths {
		d, err := dm.drives.Candidate(name, all)
		if err != nil {
			return fmt.Errorf("drive %s: %w", name, err)
		}
		all = append(all, d)
	}
	if err := dm.dir.Exclusively(func() error { return dm.join(all) }); err != nil {
		return err
	}
	for _, d := range all {
		dm.log.Info("a drive is plugged", "disk", d.Path, "bytes", d.Weight)
	}
	dm.space.FillSpares()
	dm.moves.request()
	return nil
}

// join makes vetted drives members. The caller holds the gate for writing.
func (dm *driveManager) join(all []*drives.Drive) error {
	before := dm.drives.Members()
	err := dm.drives.Join(all, dm.replayer.applyBacklog)
	for _, d := range dm.drives.Members() {
		if !slices.Contains(before, d) {
			dm.bad.unreadable.add(dm.drives.ObjectsOn(d)...) // recovery looks at the returned copies again
		}
	}
	return err
}

// Unplug durably begins to remove the drives at paths. A failed drive leaves at once. Any other
// is drained in the background, also after a restart, and leaves Usage when it is empty. If
// Unplug refuses one path, it removes none.
func (dm *driveManager) Unplug(paths []string) error {
	dm.changing.Lock()
	defer dm.changing.Unlock()
	var leaving []*drives.Drive
	for _, name := range drives.Distinct(paths) {
		d := dm.drives.MemberAt(name)
		if d == nil {
			return fmt.Errorf("%s is no drive of this node (see dog node md info): %w", name, sheep.ErrUnchanged)
		}
		leaving = append(leaving, d)
	}
	if err := dm.checkRemaining(leaving); err != nil {
		return err
	}
	failed := dm.drives.MembersWhere(func(d *drives.Drive) bool { return !d.Works() })
	if err := dm.releaseFailed(); err != nil {
		return err
	}
	defer dm.moves.request()
	return dm.dir.Exclusively(func() error { return dm.drives.Drain(leaving, failed) }) // every later creation avoids the drives
}

// FailSlowDrive makes the drive at path fail, if it is slow and the others have room for its objects.
// The caller must know that other nodes have them all. The files stay, and Plug takes them back.
func (dm *driveManager) FailSlowDrive(path string) error {
	dm.changing.Lock()
	defer dm.changing.Unlock()
	d := dm.drives.MemberAt(path)
	if d == nil || !d.Works() {
		return fmt.Errorf("%s is no working drive of this node: %w", path, sheep.ErrUnchanged)
	}
	if err := dm.checkRemaining([]*drives.Drive{d}); err != nil {
		return err
	}
	l := d.Latency()
	if !l.Slow {
		return fmt.Errorf("%s is not slow: %w", path, sheep.ErrUnchanged)
	}
	return dm.drives.GiveUp(d, fmt.Errorf("it was too slow: a sync took %v", l.Sync.Round(time.Millisecond)))
}

// checkRemaining returns an error unless the other drives can take the objects of leaving.
func (dm *driveManager) checkRemaining(leaving []*drives.Drive) error {
	var need, room uint64
	remaining, used := 0, dm.objects.syncer.used()
	for _, d := range dm.drives.Working() {
		if !d.Active() || slices.Contains(leaving, d) {
			need += used[d.Number]
		} else if c, err := dm.space.Of(d.FS); err == nil {
			remaining++
			room += max(c.Free+dm.trash.Bytes(d), c.Reserve) - c.Reserve
		}
	}
	switch {
	case remaining == 0:
		return errors.New("no drive would remain: plug another one first, or empty the node with dog node drain")
	case need > room:
		return fmt.Errorf("%d MiB would have to move, and the other drives have room for %d MiB: plug another one first", need>>20, room>>20)
	}
	return nil
}

// finishDrains removes the draining drives that have no objects left.
func (dm *driveManager) finishDrains() {
	dm.changing.Lock()
	defer dm.changing.Unlock()
	for _, d := range dm.drives.Working() {
		if d.Active() || len(dm.drives.ObjectsOn(d)) > 0 || dm.trash.Has(d) {
			continue
		}
		if err := dm.dir.Exclusively(func() error { return dm.removeDrained(d) }); err != nil {
			d.SetStuck(err)
		}
	}
}

// removeDrained removes d if it is still empty. The caller holds the gate for writing.
func (dm *driveManager) removeDrained(d *drives.Drive) error {
	if len(dm.drives.ObjectsOn(d)) > 0 { // an Install had chosen the drive before
		dm.moves.request()
		return nil
	}
	return dm.drives.RemoveDrained(d)
}

// failureLoop calls releaseFailed after each failure of a drive.
func (dm *driveManager) failureLoop() {
	for {
		select {
		case <-dm.jobs.Stopping():
			return
		case <-dm.drives.Failures():
		}
		dm.changing.Lock()
		_ = dm.releaseFailed() // Health reports a failed store
		dm.changing.Unlock()
	}
}

// releaseFailed closes the failed drives, and hands their objects to recovery. The caller
// holds d.changing.
func (dm *driveManager) releaseFailed() error {
	if err := dm.dir.Enter(); err != nil {
		return err
	}
	defer dm.dir.Leave()
	for _, d := range dm.drives.MembersWhere(func(d *drives.Drive) bool { return !d.Works() }) {
		if err := dm.drives.SyncNames(); err != nil {
			dm.closeFailed()
			return err
		}
		var open []sheep.ObjectID
		dm.table.eachOpenOn(d, func(o *object) { open = append(open, o.id) })
		for _, id := range open {
			dm.closeLost(id, d)
		}
		dm.trash.ForgetDrive(d)
		d.Close()
		dm.bad.unreadable.add(dm.drives.ObjectsOn(d)...)
	}
	return nil
}

// closeFailed lets the operator unmount the failed drives of a store that has failed with them. No
// object turns bad: the journal keeps its records for the next start.
func (dm *driveManager) closeFailed() {
	for _, d := range dm.drives.MembersWhere(func(d *drives.Drive) bool { return !d.Works() }) {
		d.Close()
	}
}

// closeLost closes the file of an object if it is on the failed drive d.
func (dm *driveManager) closeLost(id sheep.ObjectID, d *drives.Drive) {
	t := dm.table
	o, _ := t.acquire(id)
	defer t.release(o)
	o.mu.Lock()
	defer o.mu.Unlock()
	f := o.file
	if f == nil || f.Drive != d {
		return
	}
	t.mu.Lock()
	if o.lostWithDrive() {
		t.condemnLocked(id, 0)
	}
	t.setFile(o, nil)
	t.mu.Unlock()
	if o.bad.Load() {
		dm.staging.Drop(f.Strip)
	}
	_ = f.Close() // the drive has failed already
}
