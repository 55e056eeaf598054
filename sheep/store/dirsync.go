package store

import (
	"fmt"
	"sync"
)

// syncNames makes the names in the object directory durable. A failure concerns every
// recent creation, so it fails the journal.
func (d *Disks) syncNames() error {
	if err := d.names.do(); err != nil {
		return d.journal.Fail(fmt.Errorf("sync directory %s: %w", objectDir, err))
	}
	return nil
}

// syncAllNames is syncNames that also clears nameDirty, so that the files may be closed.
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
	if err := d.syncNames(); err != nil {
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
	b.err = d.sync()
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
