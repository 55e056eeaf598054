package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"sheepdog/sheep"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/cluster"
)

// Propose implements cluster.Driver. It waits while the disk is full, because callers do
// not repeat the end of a plan or a contribution of VDIs.
func (d *Driver) Propose(ctx context.Context, data []byte) error {
	if len(data) > cluster.MaxMessage {
		return fmt.Errorf("propose: %w: %d bytes", sheep.ErrInvalid, len(data))
	}
	data = slices.Clone(data)
	for {
		err := d.append(recordMessage, data, nil)
		if err == nil {
			return nil
		}
		if !errors.Is(err, unix.ENOSPC) {
			return fmt.Errorf("propose: %w", err)
		}
		select {
		case <-time.After(d.cfg.Poll):
		case <-ctx.Done():
			return fmt.Errorf("propose: %w (%w)", context.Cause(ctx), err)
		}
	}
}

// append logs a record and keeps data. This process will read the record back, unless it
// is expelled first. done may be nil; it is closed at the read-back, or when Run returns.
func (d *Driver) append(kind uint8, data []byte, done chan struct{}) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.err != nil:
		return d.err
	case d.cur == nil:
		return errNotMember
	}
	d.number++
	w := &write{kind: kind, time: time.Now().UnixNano(), data: data, done: done}
	if err := d.writeLocked(d.number, w); err != nil {
		return err
	}
	d.pending[d.number] = w
	wait.Signal(d.kick)
	return nil
}

// writeLocked appends a record to the current generation. The caller holds mu.
func (d *Driver) writeLocked(number uint64, w *write) error {
	r := record{kind: w.kind, author: d.self, number: number, time: w.time, data: w.data}
	d.encoded = r.append(d.encoded[:0], d.cur.salt)
	return d.cur.write(d.encoded)
}

// readBack notes that a record of this process was read.
func (d *Driver) readBack(number uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if w := d.pending[number]; w != nil {
		delete(d.pending, number)
		w.finish()
	}
}

func (w *write) finish() {
	if w.done != nil {
		close(w.done)
	}
}

// Sync implements cluster.Driver. Every earlier record lies below the current size of the
// current generation, or in a later generation. In the second case the rotate record lies
// below that size, and Sync goes on in the next file.
func (d *Driver) Sync(ctx context.Context) error {
	for {
		again, err := d.syncGeneration(ctx)
		if err != nil {
			return fmt.Errorf("sync: %w", err)
		}
		if !again {
			return nil
		}
	}
}

// syncGeneration waits until the current generation is applied up to its current size. It
// returns true if the generation ended first.
func (d *Driver) syncGeneration(ctx context.Context) (again bool, err error) {
	d.mu.Lock()
	if d.cur == nil {
		err := cmp.Or(d.err, errNotMember)
		d.mu.Unlock()
		return false, err
	}
	generation := d.cur.generation
	fi, err := d.cur.file.Stat()
	d.mu.Unlock()
	if err != nil {
		return false, err
	}
	wait.Signal(d.kick)
	for {
		d.mu.Lock()
		scanned, turned, failed := d.progress.scanned, d.progress.turned, d.err
		if d.progress.moved == nil {
			d.progress.moved = make(chan struct{})
		}
		moved := d.progress.moved
		d.mu.Unlock()
		switch {
		case failed != nil:
			return false, failed
		case turned != generation:
			return true, nil
		case scanned >= fi.Size():
			return false, nil
		}
		select {
		case <-moved:
		case <-ctx.Done():
			return false, context.Cause(ctx)
		}
	}
}

// applied notes how far the current generation is applied.
func (d *Driver) applied(end int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.progress.scanned = end
	d.wakeLocked()
}

func (d *Driver) wakeLocked() {
	if d.progress.moved != nil {
		close(d.progress.moved)
		d.progress.moved = nil
	}
}

func sortedKeys[K cmp.Ordered, V any](m map[K]V) []K { return slices.Sorted(maps.Keys(m)) }
