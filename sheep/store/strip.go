package store

import (
	"context"
	"errors"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/store/drives"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/objfile"
	"sheepdog/sheep/store/space"
	"sheepdog/sheep/store/staging"
	"sheepdog/sheep/store/vfs"
)

var (
	errIsStrip = fmt.Errorf("%w: this node has a strip, not a whole copy", sheep.ErrIO)
	errIsWhole = fmt.Errorf("%w: this node has a whole copy, not a strip", sheep.ErrIO)
)

// strips has the calls for the strips of erasure-coded objects. See package staging.
type strips struct {
	journal *journal.Journal
	drives  *drives.Set
	staging *staging.Area
	space   *space.Budget
	table   *table
	bad     *badList
	syncer  *syncer
	objects *objects
}

// CreateStrip makes a strip of size bytes that is zero except for w. It replaces any file
// of the object. The call waits for the drive, because a crash must leave the strip complete
// and labelled, or absent.
func (ss *strips) CreateStrip(id sheep.ObjectID, size uint32, epoch sheep.Epoch, label sheep.StripLabel, w *sheep.Write) (Commit, error) {
	o, err := ss.objects.lockForWrite(id, w)
	if err != nil {
		return Commit{}, fmt.Errorf("create %v: %w", id, err)
	}
	defer ss.objects.unlock(o)
	return ss.objects.create(o, Copy{ID: id, Size: size, Epoch: epoch, Strip: &label}, w)
}

// Strip returns the label and the staged writes of a strip, ascending by version, as they
// were at one moment. The error is sheep.ErrNoObject if the object has no file. It is
// sheep.ErrIO for a whole copy and for a bad strip, whose last known label comes with it.
func (ss *strips) Strip(id sheep.ObjectID) (sheep.StripLabel, []sheep.StagedWrite, error) {
	o, err := ss.objects.lock(id)
	if err != nil {
		return sheep.StripLabel{}, nil, err
	}
	defer ss.objects.unlock(o)
	f, err := ss.objects.openStrip(o)
	if err != nil {
		return ss.lastLabel(o), nil, failure("look at", id, err)
	}
	if err := ss.objects.checkSameFile(o); errors.Is(err, sheep.ErrIO) {
		return ss.lastLabel(o), nil, err
	} else if err != nil {
		return sheep.StripLabel{}, nil, err
	}
	label, staged := f.Strip.State()
	if ss.table.isBad(id) { // a failed sync may just have dropped the staged writes
		return label, nil, failure("look at", id, errBad)
	}
	return label, staged, nil
}

// lastLabel returns the label of a bad strip, or the zero label. The caller holds o.mu.
func (ss *strips) lastLabel(o *object) sheep.StripLabel {
	if ss.drives.PartOf(o.id) == drives.WholeCopy {
		return sheep.StripLabel{}
	}
	if o.file != nil {
		return o.file.Strip.Label()
	}
	_, f, err := ss.objects.openFile(o.id)
	if err != nil {
		return sheep.StripLabel{}
	}
	defer f.Close()
	return f.Strip.Label()
}

// ReadStrip is Read for a strip of size bytes. It lays the staged writes up to the version
// UpTo over the file, and returns the label that the file had during the read.
func (ss *strips) ReadStrip(id sheep.ObjectID, size uint32, upTo sheep.StripVersion, p []byte, off uint32) (label sheep.StripLabel, err error) {
	err = ss.objects.withFile(id, func(f *objfile.File) (err error) {
		if f.Strip == nil {
			return errIsWhole
		}
		label, err = f.Strip.Read(p, off, upTo, func() error { return f.ReadFull(size, p, off) })
		return err
	})
	return label, err
}

// Void sets the fields Void and Trash of a strip's label. They are durable when the Commit
// is. Void works on a full drive.
func (ss *strips) Void(id sheep.ObjectID, v sheep.StripVersion, trash sheep.FamilyID) (Commit, error) {
	o, err := ss.objects.lock(id)
	if err != nil {
		return Commit{}, err
	}
	defer ss.objects.unlock(o)
	f, err := ss.objects.openStrip(o)
	if err := errors.Join(err, ss.journal.Err()); err != nil {
		return Commit{}, failure("void", id, err)
	}
	newIntent := ss.table.begin(o, false)
	f.Strip.SetVoid(v, trash)
	r := f.Strip.Record(journal.VoidStrip, v)
	r.Arg = uint64(trash)
	c, err := ss.objects.record(o, &r, newIntent, false, true)
	if err != nil {
		return Commit{}, fmt.Errorf("void %v: %w", id, err)
	}
	return c, nil
}

// errCheckpointed means that a checkpoint is freeing a record whose effect is not in place.
var errCheckpointed = errors.New("a checkpoint has overtaken the record")

// Apply advances strips to stable versions. It first makes the new versions durable, with
// one commit for all. Then it puts the staged writes up to each version into the file.
//
// Apply skips an entry if the object is no good strip, has reached the version, or knows
// nothing of the version's term. A strip that cannot be written turns bad. The error is
// then sheep.ErrIO, and the other entries still take effect. A full drive only delays an
// entry, with sheep.ErrNoSpace.
func (ss *strips) Apply(ctx context.Context, stable []sheep.StableVersion) error {
	var failed error
	for len(stable) > 0 {
		records := make([]journal.Record, 0, len(stable))
		for _, v := range stable {
			r, err := ss.logApply(v)
			if err != nil {
				failed = fmt.Errorf("apply %v to %v: %w", v.Version, v.ID, err)
			} else if r.Seq != 0 {
				records = append(records, r)
			}
		}
		if len(records) == 0 {
			break
		}
		if err := ss.journal.Wait(ctx, records[len(records)-1].Seq); err != nil {
			return fmt.Errorf("apply staged writes: %w", err)
		}
		stable = nil
		for _, r := range records {
			if err := ss.finishApply(&r); errors.Is(err, errCheckpointed) {
				stable = append(stable, sheep.StableVersion{ID: r.ID, Version: r.Version})
			} else if err != nil {
				failed = fmt.Errorf("apply %v to %v: %w", r.Version, r.ID, err)
			}
		}
	}
	return failed
}

// logApply appends the record for v and returns it. Its Seq is 0 if Apply skips v.
func (ss *strips) logApply(v sheep.StableVersion) (r journal.Record, err error) {
	o, err := ss.objects.lock(v.ID)
	if err != nil {
		return r, err
	}
	defer ss.objects.unlock(o)
	f, err := ss.objects.goodStrip(o)
	if f == nil || !f.Strip.Stabilize(v.Version) {
		return r, err
	}
	r = f.Strip.Record(journal.Apply, v.Version)
	r.Seq, err = ss.journal.Append(&r)
	return r, err
}

// finishApply carries out a durable record, unless its strip was replaced meanwhile.
func (ss *strips) finishApply(r *journal.Record) error {
	o, err := ss.objects.lock(r.ID)
	if err != nil {
		return err
	}
	defer ss.objects.unlock(o)
	f, err := ss.objects.goodStrip(o)
	if f == nil || f.Strip.Serial() != r.Serial {
		return err
	}
	ss.table.beginLogged(o)
	defer ss.table.finish(o, 0, false)
	return ss.applyStaged(o, f, r)
}

// applyStaged does what the Apply record r says. The caller holds o.mu and has marked o
// dirty. So a checkpoint that begins after the test of r.Seq syncs the result.
func (ss *strips) applyStaged(o *object, f *objfile.File, r *journal.Record) error {
	check := func() error {
		if r.Seq <= ss.syncer.checkpointing.Load() {
			return errCheckpointed
		}
		return nil
	}
	return ss.staging.Apply(f.Strip, r.Version, check, func(w *sheep.Write) error {
		err := checkRange(w, o.size)
		if err == nil {
			err = f.Drive.Spares.RetryIfFull(func() error { return apply(f, w) })
		}
		switch {
		case err == nil:
			return nil
		case vfs.IsFull(err) || vfs.IsShort(err):
			return drives.Classify(err)
		}
		ss.bad.list(o, f, err)
		return fmt.Errorf("%w: %v", errBad, err)
	})
}
