package store

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/vfs"
)

// An overwrite changes the file or its overlay at once, and becomes durable in one of two ways.
// A logged write has at most journal.MaxData bytes. Its data also goes into the journal, where
// many writes share one sync. A larger write, or one of a stream (stream.go), is direct: it
// reaches the disk only once, and needs a sync of its file. "Direct" does not mean O_DIRECT.
//
// In both cases the object's entry in the intent log is durable before the file's content
// changes. So after a crash the log names every copy that may hold a part of a write.

// blockSize is the unit in which zeroes are left out of new files.
const blockSize = 4096

// Write changes the whole copy of id in epoch. With w.Create it makes the copy, size bytes
// long. Without, the copy must exist and have at least size bytes. For w.From see clone.go.
// Read sees the change when Write returns, and the caller may answer when the Commit is
// done.
//
// After an error any part of a write may be visible. A creation is visible wholly or not
// at all.
//
// The error is sheep.ErrNoObject for a missing copy, sheep.ErrInvalid for a range outside
// it, sheep.ErrNoSpace on a full disk, and sheep.ErrIO for a bad copy or a strip.
func (d *Disks) Write(id sheep.ObjectID, size uint32, epoch sheep.Epoch, w *sheep.Write) (Commit, error) {
	for {
		c, err := d.TryWrite(id, size, epoch, w)
		if err != ErrWouldWait {
			return c, err
		}
		if err := c.Wait(context.Background()); err != nil {
			return Commit{}, fmt.Errorf("write %v: %w", id, err)
		}
	}
}

// ErrWouldWait means that the object's entry in the intent log, or its new file, is not durable yet.
var ErrWouldWait = errors.New("the write must wait for a sync")

// TryWrite is Write for a caller that serves other requests on the same goroutine. Instead
// of waiting for a sync it writes nothing, and returns ErrWouldWait with the Commit to wait for.
func (d *Disks) TryWrite(id sheep.ObjectID, size uint32, epoch sheep.Epoch, w *sheep.Write) (Commit, error) {
	if w.Create && w.From != nil {
		return d.clone(Copy{ID: id, Size: size, Epoch: epoch}, *w)
	}
	o, err := d.lockForWrite(id, w)
	if err != nil {
		return Commit{}, fmt.Errorf("write %v: %w", id, err)
	}
	defer d.unlockObject(o)
	if w.Create {
		return d.create(o, Copy{ID: id, Size: size, Epoch: epoch}, w)
	}
	return d.overwrite(o, size, epoch, w)
}

// lockForWrite is lockObject that also checks w and makes room in the intent log.
func (d *Disks) lockForWrite(id sheep.ObjectID, w *sheep.Write) (*object, error) {
	if w.From != nil || w.Zero != 0 && len(w.Data) != 0 {
		return nil, sheep.ErrInvalid
	}
	o, err := d.lockObject(id)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(d.evictIntents(), d.finishClones(o, w.Create)); err != nil {
		d.unlockObject(o)
		return nil, err
	}
	return o, nil
}

// checkRange returns sheep.ErrInvalid unless w fits into a file of size bytes.
func checkRange(w *sheep.Write, size uint32) error {
	if size == 0 || uint64(w.Off)+uint64(w.Len()) > uint64(size) {
		return fmt.Errorf("%w: %d bytes at %d of %d", sheep.ErrInvalid, w.Len(), w.Off, size)
	}
	return nil
}

// evictIntents flushes if deferred writes fill the intent log, so that it can evict them.
// Only a failed journal is an error: a bad object must not stop writes to others.
func (d *Disks) evictIntents() error {
	if d.table.intentsFull.Load() {
		_ = d.flush(context.Background(), anyObject)
	}
	return d.journal.Err()
}

// overwrite checks and carries out a write to an existing copy. The caller holds o.mu.
func (d *Disks) overwrite(o *object, size uint32, epoch sheep.Epoch, w *sheep.Write) (Commit, error) {
	if _, err := d.openWhole(o); err != nil {
		return Commit{}, failure("write", o.id, err)
	}
	if o.size < size {
		return Commit{}, failure("write", o.id, fmt.Errorf("its file has %d bytes of %d", o.size, size))
	}
	if err := checkRange(w, o.size); err != nil {
		return Commit{}, fmt.Errorf("write %v: %w", o.id, err)
	}
	if w.Len() == 0 {
		return Commit{}, nil
	}
	if err := d.admitWrite(o, w, false); err != nil {
		return Commit{}, fmt.Errorf("write %v: %w", o.id, err)
	}
	return d.writeInPlace(o, epoch, w)
}

// writeInPlace carries out a valid write to an open whole copy. The caller holds o.mu.
func (d *Disks) writeInPlace(o *object, epoch sheep.Epoch, w *sheep.Write) (Commit, error) {
	direct := d.isDirect(o, w)
	newIntent := d.table.begin(o, direct)
	remade := direct && !w.Durable && d.replays(o, o.footprint.creation) // see footprint.go
	early := remade || newIntent || o.intent > d.journal.Durable()       // see checksums.go
	var err error
	if epoch > o.epoch {
		newIntent, err = true, d.setEpoch(o, o.file, epoch) // the answer waits for the epoch's record
	}
	if err == nil && !early {
		err = d.applyInPlace(o, w, direct)
	}
	r := journal.Record{Kind: journal.Write, ID: o.id, Epoch: o.epoch, Off: w.Off, Data: w.Data}
	switch {
	case direct || early || err != nil:
		r = journal.Record{Kind: journal.Touched, ID: o.id, Epoch: o.epoch}
	case w.Zero != 0:
		r.Kind, r.Arg = journal.Zero, uint64(w.Zero)
	}
	switch c, jerr := d.record(o, &r, newIntent, direct, w.Durable || d.through.Load()); {
	case err != nil || jerr != nil:
		return Commit{}, failure("write", o.id, cmp.Or(err, jerr))
	case early:
		return Commit{disk: d, id: o.id, seq: o.intent, direct: remade}, ErrWouldWait
	default:
		return c, nil
	}
}

// applyInPlace changes the file of o. A direct write then outlives a kill of the process.
func (d *Disks) applyInPlace(o *object, w *sheep.Write, direct bool) error {
	if direct {
		o.unlogged.Or(o.chunksOf(w))
	}
	if err := apply(o.file, w); err != nil {
		return err
	}
	if !direct {
		d.noteLogged(o, w)
		return nil
	}
	if err := o.file.overlay.WriteOut(); err != nil || w.Durable {
		return err
	}
	return d.logOverlap(o, w)
}

// record appends r and ends the change that table.begin started. It skips a Touched record
// unless the intent is new. The caller holds o.mu.
//
// The Commit of a deferred write waits only for the intent log. The Commit of a durable
// write, and of any write to metadata, waits for the content too.
func (d *Disks) record(o *object, r *journal.Record, newIntent, direct, durable bool) (Commit, error) {
	var seq uint64
	var err error
	if newIntent || r.Kind != journal.Touched {
		seq, err = d.journal.Append(r)
	}
	d.table.finish(o, seq, r.Kind != journal.Touched)
	if err == nil && o.bad.Load() { // the record comes too late for missedWrites
		err = errBad
	}
	if err != nil {
		return Commit{}, err
	}
	if newIntent {
		o.intent = seq
	}
	if durable || o.id.Metadata() {
		return Commit{disk: d, id: o.id, seq: max(seq, o.intent), direct: direct}, nil
	}
	d.noteDeferred()
	if o.intent <= d.journal.Durable() {
		return Commit{}, nil
	}
	return Commit{disk: d, seq: o.intent}, nil
}

// setEpoch sets the write epoch of o. The caller holds o.mu and has begun a change.
func (d *Disks) setEpoch(o *object, f vfs.File, epoch sheep.Epoch) error {
	if err := f.SetAttr(epochAttr, encodeEpoch(epoch)); err != nil {
		return err
	}
	d.catalog.Raise(o.id, epoch)
	d.table.mu.Lock()
	defer d.table.mu.Unlock()
	o.epoch = epoch
	o.attrDirty = true
	return nil
}

func encodeEpoch(e sheep.Epoch) []byte { return binary.LittleEndian.AppendUint32(nil, uint32(e)) }

// apply writes the data or the zeroes of w to f.
func apply(f vfs.File, w *sheep.Write) error {
	if w.Zero != 0 {
		if err := f.Punch(int64(w.Off), int64(w.Zero)); err != nil || !w.Allocate {
			return err
		}
		return f.Reserve(int64(w.Off), int64(w.Zero))
	}
	return vfs.WritePieces(f, w.Data, int64(w.Off))
}

// Stamp durably raises the object's write epoch to epoch. It syncs the content first: a
// copy must not claim the epoch while a crash can still change it.
func (d *Disks) Stamp(ctx context.Context, id sheep.ObjectID, epoch sheep.Epoch) error {
	if _, err := d.syncID(id); err != nil {
		return fmt.Errorf("stamp %v: %w", id, err)
	}
	c, err := d.stamp(id, epoch)
	if err == nil {
		err = c.Wait(ctx)
	}
	if err != nil {
		return fmt.Errorf("stamp %v: %w", id, err)
	}
	return nil
}

func (d *Disks) stamp(id sheep.ObjectID, epoch sheep.Epoch) (Commit, error) {
	o, err := d.lockObject(id)
	if err != nil {
		return Commit{}, err
	}
	defer d.unlockObject(o)
	f, err := d.openObject(o)
	if err != nil {
		return Commit{}, diskError(err)
	}
	d.table.beginStamp(o)
	if epoch > o.epoch {
		err = d.setEpoch(o, f, epoch)
	}
	r := journal.Record{Kind: journal.Touched, ID: o.id, Epoch: o.epoch}
	c, jerr := d.record(o, &r, true, false, true)
	if err != nil {
		return Commit{}, diskError(err)
	}
	return c, jerr
}
