package store

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/vfs"
)

// errCheckpointed means that a checkpoint is freeing a record whose effect is not in place.
var errCheckpointed = errors.New("a checkpoint has overtaken the record")

// Apply advances strips to stable versions. It first makes the new versions durable, with
// one commit for all. Then it puts the staged writes up to each version into the file.
//
// Apply skips an entry if the object is no good strip, has reached the version, or knows
// nothing of the version's term. A strip that cannot be written turns bad. The error is
// then sheep.ErrIO, and the other entries still take effect. A full disk only delays an
// entry, with sheep.ErrNoSpace.
func (d *Disks) Apply(ctx context.Context, stable []sheep.StableVersion) error {
	var failed error
	for len(stable) > 0 {
		records := make([]journal.Record, 0, len(stable))
		for _, v := range stable {
			r, err := d.logApply(v)
			if err != nil {
				failed = fmt.Errorf("apply %v to %v: %w", v.Version, v.ID, err)
			} else if r.Seq != 0 {
				records = append(records, r)
			}
		}
		if len(records) == 0 {
			break
		}
		if err := d.journal.Wait(ctx, records[len(records)-1].Seq); err != nil {
			return fmt.Errorf("apply staged writes: %w", err)
		}
		stable = nil
		for _, r := range records {
			if err := d.finishApply(&r); errors.Is(err, errCheckpointed) {
				stable = append(stable, sheep.StableVersion{ID: r.ID, Version: r.Version})
			} else if err != nil {
				failed = fmt.Errorf("apply %v to %v: %w", r.Version, r.ID, err)
			}
		}
	}
	return failed
}

// logApply appends the record for v and returns it. Its Seq is 0 if Apply skips v.
func (d *Disks) logApply(v sheep.StableVersion) (r journal.Record, err error) {
	o, err := d.lockObject(v.ID)
	if err != nil {
		return r, err
	}
	defer d.unlockObject(o)
	f, err := d.goodStrip(o)
	if f == nil || !f.strip.awaits(v.Version) {
		return r, err
	}
	if v.Version.After(f.strip.stable) {
		f.strip.stable = v.Version
	}
	r = f.strip.record(journal.Apply, v.Version)
	r.Seq, err = d.journal.Append(&r)
	return r, err
}

// goodStrip is openStrip, but returns nil and no error if the object is missing, damaged
// or a whole copy.
func (d *Disks) goodStrip(o *object) (*objectFile, error) {
	f, err := d.openStrip(o)
	if err == nil || isMissing(err) || errors.Is(err, sheep.ErrIO) {
		return f, nil
	}
	return nil, diskError(err)
}

// awaits reports whether st belongs to the term of v and has not reached v.
func (st *strip) awaits(v sheep.StripVersion) bool {
	st.mu.RLock()
	defer st.mu.RUnlock()
	inTerm := st.label.Applied.Term == v.Term || st.label.Void.Term == v.Term ||
		slices.ContainsFunc(st.staged, func(w stagedWrite) bool { return w.Version.Term == v.Term })
	return inTerm && v.After(st.label.Applied)
}

// finishApply carries out a durable record, unless its strip was replaced meanwhile.
func (d *Disks) finishApply(r *journal.Record) error {
	o, err := d.lockObject(r.ID)
	if err != nil {
		return err
	}
	defer d.unlockObject(o)
	f, err := d.goodStrip(o)
	if f == nil || f.strip.serial != r.Serial {
		return err
	}
	d.table.beginLogged(o)
	defer d.table.finish(o, 0, false)
	return d.applyStaged(o, f, r)
}

// applyStaged does what the Apply record r says. The caller holds o.mu and has marked o
// dirty. So a checkpoint that begins after the test of r.Seq syncs the result.
func (d *Disks) applyStaged(o *object, f *objectFile, r *journal.Record) error {
	st := f.strip
	st.mu.Lock()
	defer st.mu.Unlock()
	switch {
	case st.dropped || !r.Version.After(st.label.Applied):
		return nil
	case r.Seq <= d.checkpointing.Load():
		return errCheckpointed
	}
	due := st.upTo(r.Version)
	for i := range due {
		w := due[i].write()
		err := checkRange(w, o.size)
		if err == nil {
			err = f.disk.spares.retryIfFull(func() error { return apply(f, w) })
		}
		if vfs.IsFull(err) || isShort(err) {
			return diskError(err) // the writes stay staged, and hide the half-written range
		}
		if err != nil {
			d.listBad(o, f, err)
			d.staging.dropLocked(st) // before a reader sees the half-written file
			return fmt.Errorf("%w: %v", errBad, err)
		}
	}
	st.label.Applied = r.Version
	d.staging.forget(st, len(due))
	return nil
}
