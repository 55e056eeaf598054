package store

import (
	"fmt"
	"sync"
)

// syncNames makes the names in the object directory durable. That it failed
// concerns every object made lately, so it is the end of the journal.
func (d *Disk) syncNames() error {
	if err := d.names.do(); err != nil {
		return d.journal.Fail(fmt.Errorf("sync directory %s: %w", objectDir, err))
	}
	return nil
}

// syncAllNames makes all names durable that were given so far.
func (d *Disk) syncAllNames() error {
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

// A dirSync lets all who wait for a sync of a directory share the next one.
type dirSync struct {
	sync func() error // set once

	mu      sync.Mutex
	running bool
	next    *batch // those who came while a sync was running
}

// A batch is one sync that several wait for. Who came first makes it, in turn.
type batch struct {
	turn chan struct{} // closed when the sync before has ended
	done chan struct{} // closed when err is set
	err  error
}

// do returns after a sync that began after the call.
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

// pass gives the turn to those who came meanwhile.
func (d *dirSync) pass() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.running = d.next != nil
	if d.next != nil {
		close(d.next.turn)
		d.next = nil
	}
}
