package store

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/wire"
	"sheepdog/sheep/store/journal"
)

// Limits of staged writes, which live in memory.
const (
	maxStagedBytes  = 128 << 20 // of one store
	maxStagedWrites = 4096      // of one strip
)

// Stage logs w as the write v of a strip. The strip's file does not change until Apply.
// A write has at most sheep.MaxStaged bytes of data and may be empty. It is durable or
// deferred as with Write, and a crash leaves all of it or nothing.
//
// Versions may arrive in any order. The error is sheep.ErrInvalid if v is staged or applied
// already, and sheep.ErrAgain if too much is staged. A repair is exempt from that limit and
// may use the disk's reserve.
//
// Stage copies the data, so the caller may reuse w at once.
func (d *Disks) Stage(id sheep.ObjectID, epoch sheep.Epoch, v sheep.StripVersion, w *sheep.Write, repair bool) (c Commit, err error) {
	o, err := d.lockForWrite(id, w)
	if err == nil {
		defer d.unlockObject(o)
		c, err = d.stage(o, epoch, v, w, repair)
	}
	if err != nil {
		return Commit{}, fmt.Errorf("stage write %v of %v: %w", v, id, err)
	}
	return c, nil
}

func (d *Disks) stage(o *object, epoch sheep.Epoch, v sheep.StripVersion, w *sheep.Write, repair bool) (Commit, error) {
	f, err := d.openStrip(o)
	if err != nil {
		return Commit{}, diskError(err)
	}
	if err := checkRange(w, o.size); err != nil {
		return Commit{}, err
	}
	if err := d.staging.admit(f.strip, v, len(w.Data), repair); err != nil {
		return Commit{}, err
	}
	if err := d.admitStaged(o, w, repair); err != nil {
		return Commit{}, err
	}
	f = o.file
	// Apply cannot refuse a write, so the space is taken now. Other programs share the disk.
	if len(w.Data) > 0 {
		if err := f.Reserve(int64(w.Off), int64(len(w.Data))); err != nil {
			return Commit{}, diskError(err)
		}
	}
	newIntent := d.table.begin(o, false)
	if epoch > o.epoch {
		newIntent, err = true, d.setEpoch(o, f, epoch)
	}
	// The write is in memory before its first record exists. So the checkpoint that
	// frees this record finds the write.
	if err == nil && !d.staging.add(f.strip, v, w, origin{seq: d.journal.Last() + 1}) {
		err = errBad
	}
	if err != nil {
		// The intent log names the object by now, and needs its record.
		_, _ = d.record(o, &journal.Record{Kind: journal.Touched, ID: o.id, Epoch: o.epoch}, newIntent, false, false)
		return Commit{}, diskError(err)
	}
	for pos := 0; ; pos += journal.MaxData {
		r, last := f.strip.stageRecord(v, w, pos)
		r.Epoch = o.epoch
		if last {
			return d.record(o, &r, newIntent, false, w.Durable || d.through.Load())
		}
		_, _ = d.journal.Append(&r) // a failed journal refuses the last record too
	}
}

// stageRecord returns the record for the piece of w that begins at w.Data[pos].
func (st *strip) stageRecord(v sheep.StripVersion, w *sheep.Write, pos int) (r journal.Record, last bool) {
	r = st.record(journal.Stage, v)
	end := min(pos+journal.MaxData, len(w.Data))
	r.Off, r.Arg, r.Data = w.Off, uint64(pos)<<32|uint64(w.Len()), w.Data[pos:end]
	return r, end == len(w.Data)
}

// SyncStaged makes every staged write durable whose Stage has returned. Unlike Flush, it
// ignores bad objects.
func (d *Disks) SyncStaged(ctx context.Context) error { return d.journal.Wait(ctx, d.journal.Last()) }

// Staging returns the objects that have staged writes, ascending.
func (d *Disks) Staging() []sheep.ObjectID {
	d.staging.mu.Lock()
	defer d.staging.mu.Unlock()
	return slices.Sorted(maps.Keys(d.staging.strips))
}

// A stagedWrite is a staged write with its data.
type stagedWrite struct {
	sheep.StagedWrite
	origin
	data *wire.Buffer // from staging.buffers; nil for zeroes
}

// An origin says where a restart would find a staged write.
type origin struct {
	seq   uint64     // in the journal, at this record or later
	spill *spillFile // in this file instead, if it is not nil
}

func (w *stagedWrite) write() *sheep.Write {
	out := sheep.Write{Off: w.Off, Zero: w.Len}
	if w.data != nil {
		out.Data, out.Zero = w.data.B, 0
	}
	return &out
}

// overlay applies w to p, which holds the strip's bytes from off on.
func (w *stagedWrite) overlay(p []byte, off uint32) {
	shift := int64(w.Off) - int64(off)
	from, to := max(shift, 0), min(shift+int64(w.Len), int64(len(p)))
	switch {
	case from >= to:
	case w.data == nil:
		clear(p[from:to])
	default:
		copy(p[from:to], w.data.B[from-shift:])
	}
}

// staging holds the strips that have staged writes. Their files may be closed.
type staging struct {
	bytes   atomic.Int64 // of all staged data
	buffers wire.Buffers

	mu     sync.Mutex // taken after a strip's mutex
	strips map[sheep.ObjectID]*strip
}

// admit returns nil if st may stage n bytes as the write v. The caller holds the
// object's mutex.
func (g *staging) admit(st *strip, v sheep.StripVersion, n int, repair bool) error {
	st.mu.RLock()
	defer st.mu.RUnlock()
	switch _, staged := st.find(v); {
	case n > sheep.MaxStaged:
		return fmt.Errorf("%w: %d bytes of data", sheep.ErrInvalid, n)
	case staged || !v.After(st.label.Applied) || !v.After(st.stable):
		return fmt.Errorf("%w: the version is staged or applied already", sheep.ErrInvalid)
	case !repair && (len(st.staged) >= maxStagedWrites || g.bytes.Load()+int64(n) > maxStagedBytes):
		return fmt.Errorf("%w: too many writes are staged", sheep.ErrAgain)
	}
	return nil
}

// add stages a copy of w. It returns false if st has the version or was dropped.
func (g *staging) add(st *strip, v sheep.StripVersion, w *sheep.Write, from origin) bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	i, found := st.find(v)
	if found || st.dropped || !v.After(st.label.Applied) {
		return false
	}
	staged := stagedWrite{StagedWrite: sheep.StagedWrite{Version: v, Off: w.Off, Len: w.Len()}, origin: from}
	if len(w.Data) > 0 {
		staged.data = g.buffers.Get(len(w.Data))
		g.bytes.Add(int64(copy(staged.data.B, w.Data)))
	}
	if st.staged = slices.Insert(st.staged, i, staged); len(st.staged) == 1 {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.strips[st.id] = st
	}
	return true
}

// forget frees the first n staged writes of st. The caller holds st.mu.
func (g *staging) forget(st *strip, n int) {
	for _, w := range st.staged[:n] {
		if w.data != nil {
			g.bytes.Add(-int64(w.Len))
			g.buffers.Put(w.data)
		}
	}
	if st.staged = slices.Delete(st.staged, 0, n); n > 0 && len(st.staged) == 0 {
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.strips, st.id)
	}
}

// drop frees all staged writes of st, which may be nil, and ends its use.
func (g *staging) drop(st *strip) {
	if st == nil {
		return
	}
	st.mu.Lock()
	defer st.mu.Unlock()
	g.dropLocked(st)
}

func (g *staging) dropLocked(st *strip) {
	st.dropped = true
	g.forget(st, len(st.staged))
}

// attach gives a file that was just opened the writes that were staged for it before.
func (g *staging) attach(id sheep.ObjectID, f *objectFile) {
	if st := g.of(id); st != nil && f.strip != nil && f.strip.serial == st.serial && f.strip.label == st.currentLabel() {
		f.strip = st
	} else {
		g.drop(st) // somebody has exchanged the file
	}
}

// of returns nil if the object has no staged writes.
func (g *staging) of(id sheep.ObjectID) *strip {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.strips[id]
}

func (g *staging) all() []*strip {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Collect(maps.Values(g.strips))
}
