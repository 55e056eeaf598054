package store

import (
	"errors"
	"sync"
)

// syncNames makes the names of the objects durable, except on the disks that have failed by
// its end. An error concerns every recent creation, so it fails the journal.
func (d *Disks) syncNames() error { return d.orFail(d.names.do()) }

// commitNames syncs the directories before the catalog. So the catalog names no file that
// a crash can take away.
func (d *Disks) commitNames() error {
	var records []byte
	var off int64
	several := d.several.Load()
	if due := d.catalogDue.Swap(false); due || several { // see names.go
		records, off = d.catalog.TakeLog()
	}
	if err := d.syncDisks(several); err != nil || len(records) == 0 {
		return err
	}
	if off == 0 {
		return d.replaceFile(catalogFile, records)
	}
	return d.spares.retryIfFull(func() error { return writeSynced(d.fs, catalogFile, 0, records, off) })
}

// syncDisks syncs the changed directories, and makes durable what has failed.
func (d *Disks) syncDisks(several bool) error {
	if !several {
		return errors.Join(d.members()[0].syncDirs(d.log), d.saveCondemned())
	}
	inParallel(d.working(), func(k *disk) {
		if err := k.syncDirs(d.log); err != nil {
			k.trip(err)
		}
	})
	return d.recordFailures()
}

// syncAllNames is syncCatalog that also clears nameDirty, so that the files may be closed.
func (d *Disks) syncAllNames() error {
	t := &d.table
	files := make(map[*object]*objectFile)
	t.mu.Lock()
	for _, o := range t.objects {
		if o.nameDirty {
			files[o] = o.file
		}
	}
	t.mu.Unlock()
	if err := d.syncCatalog(); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for o, f := range files {
		if o.file == f {
			o.nameDirty = false
		}
	}
	return nil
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
