package drives

import (
	"cmp"
	"errors"
	"sync"

	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/vfs"
	"sheepdog/sheep/store/work"
)

// A complete node takes an object that it does not have for a removal, and other nodes then remove
// their copies. So every store keeps a catalog, and an object whose file is missing is a lost copy.
//
// With only the home drive, a start trusts the files that it finds. The catalog then need not have
// a creation before its answer, which would cost a sync. It gets it within seconds.

// SyncCatalog is SyncNames that makes the catalog durable in any store.
func (s *Set) SyncCatalog() error {
	s.catalogDue.Store(true)
	return s.SyncNames()
}

// SyncNames makes the names of the objects durable, except on the drives that have failed by
// its end. An error concerns every recent creation, so it fails the journal.
func (s *Set) SyncNames() error { return s.cfg.Objects.OrFail(s.names.do()) }

// commitNames syncs the directories before the catalog. So the catalog names no file that
// a crash can take away.
func (s *Set) commitNames() error {
	var records []byte
	var off int64
	several := s.Several()
	if due := s.catalogDue.Swap(false); due || several {
		records, off = s.Catalog.TakeLog()
	}
	if err := s.syncDrives(several); err != nil || len(records) == 0 {
		return err
	}
	if off == 0 {
		return s.dir.ReplaceFile(storedir.CatalogFile, records)
	}
	return s.dir.Spares.RetryIfFull(func() error { return vfs.WriteSynced(s.dir.FS, storedir.CatalogFile, 0, records, off) })
}

// syncDrives syncs the changed directories, and makes durable what has failed.
func (s *Set) syncDrives(several bool) error {
	if !several {
		return errors.Join(s.Members()[0].syncDirs(s.log), s.cfg.Objects.SaveCondemned())
	}
	work.Each(s.Working(), func(d *Drive) {
		if err := d.syncDirs(s.log); err != nil {
			d.trip(err)
		}
	})
	return s.recordFailures()
}

// RemoveReplaced durably removes an old file, if there is one. Its drive fails if the file
// stays, because a later start might take it for the object.
func (s *Set) RemoveReplaced(d *Drive, name string) error {
	err := d.Remove(name)
	if vfs.IsMissing(err) {
		return nil
	}
	return cmp.Or(s.cfg.Objects.OrFail(s.GiveUp(d, err)), s.SyncNames())
}

// A dirSync lets concurrent callers share one sync of a directory.
type dirSync struct {
	sync func() error // set once
	err  error        // of the running batch; a failed sync is never repeated

	mu      sync.Mutex
	running bool
	next    *batch // the callers that arrived during the running sync
}

// A batch is a group of callers that share one sync. Its first caller runs the sync.
type batch struct {
	turn chan struct{} // closed when the sync before has ended
	done chan struct{} // closed when err is set
	err  error
}

// do returns after a sync that began after the call. A sync that is already running may
// have missed the caller's rename, so the caller joins the next batch.
func (d *dirSync) do() error {
	d.mu.Lock()
	b, first := d.next, false
	switch {
	case !d.running:
		d.running = true
		b, first = newBatch(), true
		close(b.turn)
	case b == nil:
		b, first = newBatch(), true
		d.next = b
	}
	d.mu.Unlock()
	if !first {
		<-b.done
		return b.err
	}
	<-b.turn
	if d.err == nil {
		d.err = d.sync()
	}
	b.err = d.err
	close(b.done)
	d.pass()
	return b.err
}

func newBatch() *batch { return &batch{turn: make(chan struct{}), done: make(chan struct{})} }

// pass starts the next batch, if there is one.
func (d *dirSync) pass() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.running = d.next != nil
	if d.next != nil {
		close(d.next.turn)
		d.next = nil
	}
}
