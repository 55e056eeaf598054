package store

import (
	"context"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/store/drives"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/staging"
)

// Stage logs w as the write v of a strip. The strip's file does not change until Apply.
// A write has at most sheep.MaxStaged bytes of data and may be empty. It is durable or
// deferred as with Write, and a crash leaves all of it or nothing.
//
// Versions may arrive in any order. The error is sheep.ErrInvalid if v is staged or applied
// already, and sheep.ErrAgain if too much is staged. A repair is exempt from that limit and
// may use the drive's reserve.
//
// Stage copies the data, so the caller may reuse w at once.
func (ss *strips) Stage(id sheep.ObjectID, epoch sheep.Epoch, v sheep.StripVersion, w *sheep.Write, repair bool) (c Commit, err error) {
	o, err := ss.objects.lockForWrite(id, w)
	if err == nil {
		defer ss.objects.unlock(o)
		c, err = ss.stage(o, epoch, v, w, repair)
	}
	if err != nil {
		return Commit{}, fmt.Errorf("stage write %v of %v: %w", v, id, err)
	}
	return c, nil
}

func (ss *strips) stage(o *object, epoch sheep.Epoch, v sheep.StripVersion, w *sheep.Write, repair bool) (Commit, error) {
	f, err := ss.objects.openStrip(o)
	if err != nil {
		return Commit{}, drives.Classify(err)
	}
	if err := checkRange(w, o.size); err != nil {
		return Commit{}, err
	}
	if err := ss.staging.Admit(f.Strip, v, len(w.Data), repair); err != nil {
		return Commit{}, err
	}
	if err := ss.admitStaged(o, w, repair); err != nil {
		return Commit{}, err
	}
	f = o.file
	// Apply cannot refuse a write, so the space is taken now. Other programs share the drive.
	if len(w.Data) > 0 {
		if err := f.Reserve(int64(w.Off), int64(len(w.Data))); err != nil {
			return Commit{}, drives.Classify(err)
		}
	}
	newIntent := ss.table.begin(o, false)
	if epoch > o.epoch {
		newIntent, err = true, ss.objects.setEpoch(o, f, epoch)
	}
	o.noteStaged(v, w)
	// The write is in memory before its first record exists. So the checkpoint that
	// frees this record finds the write.
	if err == nil && !ss.staging.Add(f.Strip, v, w, staging.Origin{Seq: ss.journal.Last() + 1}) {
		err = errBad
	}
	if err != nil {
		// The intent log names the object by now, and needs its record.
		_, _ = ss.objects.record(o, &journal.Record{Kind: journal.Touched, ID: o.id, Epoch: o.epoch}, newIntent, false, false)
		return Commit{}, drives.Classify(err)
	}
	for pos := 0; ; pos += journal.MaxData {
		r, last := f.Strip.StageRecord(v, w, pos)
		r.Epoch = o.epoch
		if last {
			return ss.objects.record(o, &r, newIntent, false, w.Durable || ss.objects.through.Load())
		}
		_, _ = ss.journal.Append(&r) // a failed journal refuses the last record too
	}
}

// SyncStaged makes every staged write durable whose Stage has returned. Unlike Flush, it
// ignores bad objects.
func (ss *strips) SyncStaged(ctx context.Context) error {
	return ss.journal.Wait(ctx, ss.journal.Last())
}

// Staging returns the objects that have staged writes, ascending.
func (ss *strips) Staging() []sheep.ObjectID { return ss.staging.IDs() }

// admitStaged is admitWrite for a staged write.
func (ss *strips) admitStaged(o *object, w *sheep.Write, repair bool) error {
	if !repair {
		if err := ss.space.AdmitStaged(len(w.Data)); err != nil {
			return err
		}
	}
	return ss.objects.admitWrite(o, w, repair)
}
