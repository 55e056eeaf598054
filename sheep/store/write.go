package store

import (
	"context"
	"encoding/binary"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/vfs"
)

// blockSize is the unit in which zeroes are left out of new files.
const blockSize = 4096

// Write changes the object id in epoch, or makes it, size bytes long, if
// w.Create is set. When it returns nil Read sees the change; what the Commit
// says is a second matter. Without Create the object must exist and size does
// not matter. w.From must have been resolved.
//
// After an error any part of the change may be visible, but of a creation
// either all or nothing.
func (s *Store) Write(id sheep.ObjectID, size uint32, epoch sheep.Epoch, w *sheep.Write) (Commit, error) {
	o, err := s.lockForWrite(id, w)
	if err != nil {
		return Commit{}, fmt.Errorf("write %v: %w", id, err)
	}
	defer s.unlockObject(o)
	if w.Create {
		return s.create(o, Copy{ID: id, Size: size, Epoch: epoch}, w)
	}
	return s.overwrite(o, size, epoch, w)
}

// lockObject begins a call that needs the object for itself. unlockObject ends the call.
func (s *Store) lockObject(id sheep.ObjectID) (*object, error) {
	if err := s.enter(); err != nil {
		return nil, err
	}
	o, _ := s.table.acquire(id)
	o.mu.Lock()
	return o, nil
}

func (s *Store) unlockObject(o *object) {
	if o.file != nil {
		o.pins.Add(-1) // an open object stays in the table, so this needs no lock
	} else {
		s.table.release(o)
	}
	o.mu.Unlock()
	s.closeExcess()
	s.leave()
}

// lockForWrite is lockObject that also checks w and makes room in the intent log.
func (s *Store) lockForWrite(id sheep.ObjectID, w *sheep.Write) (*object, error) {
	if w.From != nil || w.Zero != 0 && len(w.Data) != 0 {
		return nil, sheep.ErrInvalid
	}
	o, err := s.lockObject(id)
	if err != nil {
		return nil, err
	}
	if err := s.evictIntents(); err != nil {
		s.unlockObject(o)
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

// openWhole is openObject for callers that need a whole copy.
func (s *Store) openWhole(o *object) (*objectFile, error) {
	f, err := s.openObject(o)
	if err == nil && f.strip != nil {
		return nil, errIsStrip
	}
	return f, err
}

// release gives back an object and closes files if too many are open.
func (s *Store) release(o *object) {
	s.table.release(o)
	s.closeExcess()
}

// closeExcess closes files if too many are open.
func (s *Store) closeExcess() {
	excess, far := s.table.excess()
	if !excess || s.table.evict() {
		return
	}
	// What is dirty cannot be closed.
	if far {
		s.syncOld()
	} else {
		s.wakeFlusher()
	}
}

// evictIntents makes room in the intent log if it is full of objects with writes that
// are not durable. It fails if the journal has: one of them that is bad does not
// concern the others.
func (s *Store) evictIntents() error {
	if s.table.intentsFull.Load() {
		_ = s.flush(context.Background(), anyObject)
	}
	return s.journal.Err()
}

// overwrite changes an object of size bytes that exists. The caller holds o.mu.
func (s *Store) overwrite(o *object, size uint32, epoch sheep.Epoch, w *sheep.Write) (Commit, error) {
	f, err := s.openWhole(o)
	if err != nil {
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
	if err := s.admitWrite(o.id, f, w, false); err != nil {
		return Commit{}, fmt.Errorf("write %v: %w", o.id, err)
	}
	direct := len(w.Data) > journal.MaxData
	cold := s.table.begin(o, direct)
	if epoch > o.epoch {
		cold = true // the record must be durable for the epoch's sake
		err = s.setEpoch(o, f, epoch)
	}
	if err == nil {
		err = apply(f, w)
	}
	r := journal.Record{Kind: journal.Write, ID: o.id, Epoch: o.epoch, Off: w.Off, Data: w.Data}
	switch {
	case direct || err != nil:
		r = journal.Record{Kind: journal.Touched, ID: o.id, Epoch: o.epoch}
	case w.Zero != 0:
		r.Kind, r.Arg = journal.Zero, uint64(w.Zero)
	}
	c, jerr := s.record(o, &r, cold, direct, w.Durable || s.through.Load())
	if err != nil {
		return Commit{}, failure("write", o.id, err)
	}
	if jerr != nil {
		return Commit{}, fmt.Errorf("write %v: %w", o.id, jerr)
	}
	return c, nil
}

// record appends the record of a change that has been applied, and ends what
// begin began. A direct write needs one only to make its object hot. The
// caller holds o.mu.
func (s *Store) record(o *object, r *journal.Record, cold, direct, durable bool) (Commit, error) {
	var seq uint64
	var err error
	if cold || r.Kind != journal.Touched {
		seq, err = s.journal.Append(r)
	}
	s.table.finish(o, seq, r.Kind != journal.Touched)
	if err != nil {
		return Commit{}, err
	}
	if cold {
		o.intent = seq
	}
	if durable || o.id.Metadata() {
		return Commit{store: s, id: o.id, seq: max(seq, o.intent), direct: direct}, nil
	}
	s.noteDeferred()
	if o.intent <= s.journal.Durable() {
		return Commit{}, nil
	}
	return Commit{store: s, seq: o.intent}, nil
}

// setEpoch records in the attribute of o that it is written in epoch. The
// caller holds o.mu and has called begin.
func (s *Store) setEpoch(o *object, f vfs.File, epoch sheep.Epoch) error {
	if err := f.SetAttr(epochAttr, encodeEpoch(epoch)); err != nil {
		return err
	}
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	o.epoch = epoch
	o.attrDirty = true
	return nil
}

func encodeEpoch(e sheep.Epoch) []byte { return binary.LittleEndian.AppendUint32(nil, uint32(e)) }

// apply does to the file what w says.
func apply(f vfs.File, w *sheep.Write) error {
	if w.Zero != 0 {
		return f.Punch(int64(w.Off), int64(w.Zero))
	}
	return vfs.WritePieces(f, w.Data, int64(w.Off))
}

// Stamp records durably that the object is what it is to be in epoch, as if it
// had been written then. What it holds is durable before that record is: an
// object must not pass for one of epoch if it may still lose what it has.
func (s *Store) Stamp(ctx context.Context, id sheep.ObjectID, epoch sheep.Epoch) error {
	if _, err := s.settle(id); err != nil {
		return fmt.Errorf("stamp %v: %w", id, err)
	}
	c, err := s.stamp(id, epoch)
	if err == nil {
		err = c.Wait(ctx)
	}
	if err != nil {
		return fmt.Errorf("stamp %v: %w", id, err)
	}
	return nil
}

func (s *Store) stamp(id sheep.ObjectID, epoch sheep.Epoch) (Commit, error) {
	o, err := s.lockObject(id)
	if err != nil {
		return Commit{}, err
	}
	defer s.unlockObject(o)
	f, err := s.openObject(o)
	if err != nil {
		return Commit{}, diskError(err)
	}
	s.table.begin(o, false)
	if epoch > o.epoch {
		err = s.setEpoch(o, f, epoch)
	}
	r := journal.Record{Kind: journal.Touched, ID: o.id, Epoch: o.epoch}
	c, jerr := s.record(o, &r, true, false, true)
	if err != nil {
		return Commit{}, diskError(err)
	}
	return c, jerr
}
