package drives

import (
	"cmp"
	"fmt"
	"slices"

	"sheepdog/sheep"
)

// A drive may be absent at a start only because it is mounted late. That must lose nothing.
//
// If the journal or a spill file has content for the drive, the store does not open, and so
// keeps that content. Config.StartWithout overrides this, and makes these objects bad.
//
// An object that is only in the intent log has all durable writes in its file. The store
// would just reset its checksums and raise its write epoch. That work goes into the drive's
// backlog, and is done before the drive serves again.

// MustAwait reports whether the store must not open without d if the journal has writes for it.
func (s *Set) MustAwait(d *Drive) bool {
	return d.awaited && !slices.Contains(Distinct(s.cfg.StartWithout), d.Path)
}

// StopAwaiting durably fails the drives without which the replay has ended.
func (s *Set) StopAwaiting() error {
	absent := s.MembersWhere(func(d *Drive) bool { return !d.Works() })
	if len(absent) == 0 {
		return nil
	}
	for _, d := range absent {
		s.logFailure(d)
		d.awaited = false
	}
	return cmp.Or(s.SyncNames(), s.saveList())
}

// A Backlog has the objects of one drive that a replay has skipped, or whose checksums were not
// durable when the drive failed. Each has a lower bound of its write epoch. Its file is
// in the store directory, in the format of the drive list.
type Backlog map[sheep.ObjectID]sheep.Epoch

const backlogPrefix = "backlog."

func backlogFile(disk uint32) string { return fmt.Sprint(backlogPrefix, disk) }

// AddToBacklog durably adds objects to the backlog of a failed drive.
func (s *Set) AddToBacklog(disk uint32, more Backlog) error {
	if len(more) == 0 {
		return nil
	}
	b := make(Backlog)
	if err := s.dir.LoadJSON(backlogFile(disk), &b); err != nil {
		return err
	}
	for id, epoch := range more {
		b[id] = max(b[id], epoch)
	}
	return s.dir.SaveJSON(backlogFile(disk), b)
}

// ApplyBacklog calls catchUp for each file in the backlog of d, and then removes the backlog.
func (s *Set) ApplyBacklog(d *Drive, catchUp func(sheep.ObjectID, Part, sheep.Epoch) error) error {
	var b Backlog
	if err := s.dir.LoadJSON(backlogFile(d.Number), &b); err != nil || b == nil {
		return err
	}
	for id, epoch := range b {
		if e, known := s.Catalog.Lookup(id); known && e.Disk == d.Number {
			if err := catchUp(id, Part(e.Part), epoch); err != nil {
				return err
			}
		}
	}
	if err := s.SyncNames(); err != nil {
		return err
	}
	return s.dir.RemoveFiles(backlogFile(d.Number))
}

// MarkLost enters an object into the catalog whose file no drive can have.
func (s *Set) MarkLost(id sheep.ObjectID, epoch sheep.Epoch) {
	s.Catalog.Set(id, s.gone.Entry(WholeCopy, epoch))
}
