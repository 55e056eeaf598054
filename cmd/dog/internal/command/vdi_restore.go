package command

import (
	"bytes"
	"context"
	"errors"
	"hash/crc32"
	"io"
	"iter"
	"os"

	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/units"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/blockdev"
)

// vdiRestore applies a backup to its base snapshot, which gives a new snapshot.
//
// It builds the content in a temporary VDI, the draft. Only a complete draft becomes a
// snapshot, and the working VDI keeps its content. So truncated or damaged input
// changes nothing.
func vdiRestore(ctx context.Context, s *session) error {
	switch {
	case s.opts.farm.archive != "":
		return restoreFromArchive(ctx, s)
	case len(s.args) > 1 || s.opts.farm.backup != 0 || s.opts.hasPolicy:
		return badUsage("A new name, --backup and -c need --archive")
	case s.opts.snapshot.Working():
		return badUsage("We can restore a backup file only to snapshots").and("Please specify the '-s' option")
	case s.app.env.StdinWidth > 0:
		return badUsage("stdin must be pipe")
	}
	base, err := s.open(ctx, s.name(), s.opts.snapshot)
	if err != nil {
		return also(err, "Snapshot ID %d or tag %s doesn't exist", s.opts.snapshot.ID, s.opts.snapshot.Tag)
	}
	release, err := s.lock(ctx, s.name(), remote.Version{}, false)
	if missing(err) {
		return openFailed(s.name(), remote.Version{}, err)
	}
	if err != nil {
		return err
	}
	defer release()
	working, err := s.open(ctx, s.name(), remote.Version{})
	if err != nil {
		return err
	}
	r := &restorer{base: base, vdiWriter: vdiWriter{s: s, input: newInput(s.app.env.Stdin)}}
	if err := r.readHeader(ctx); err != nil {
		return unchanged(err)
	}
	body := remote.BodyLike(base, base.VDI)
	body.Size = max(base.Size, working.Size)
	r.h, err = s.createDraft(ctx, s.name(), body, proto.Draft{Disk: working.Disk()})
	if err != nil {
		return err
	}
	return r.run(ctx, release)
}

// unchanged appends "nothing was changed" to a failure.
func unchanged(err error) error {
	if f, ok := err.(*failure); ok {
		f.lines[len(f.lines)-1] += "; nothing was changed"
	}
	return err
}

// A restorer holds the state of one run of vdi restore.
type restorer struct {
	vdiWriter // to the draft

	base *proto.InodeHeader
	sum  uint32 // CRC-32 of the input so far

	snapshot uint32 // id of the new snapshot, when it is there
	before   uint32 // snapshot id of the former working VDI
	touched  bool   // the VDI itself may have changed though the restore has failed
}

// run builds, publishes and deletes the draft. An interrupt stops only the first step.
// release frees the locks of the session.
func (r *restorer) run(ctx context.Context, release func()) error {
	err := r.build(ctx)
	ctx = context.WithoutCancel(ctx) // nothing is to be left half done
	if err == nil {
		err = r.publish(ctx)
	}
	release() // deleteVDI takes the locks itself
	return r.cleanUp(ctx, err)
}

// failed returns the failure for bad input.
func (r *restorer) failed(reason error) error {
	if f, ok := reason.(*failure); ok {
		return f
	}
	return fail(ExitFailure, "Failed to restore %s: %v", r.s.name(), reason)
}

// read fills p from the input.
func (r *restorer) read(ctx context.Context, p []byte) error {
	if _, err := r.input.fill(ctx, p); err != nil {
		return r.inputFailed(ctx, err)
	}
	r.sum = crc32.Update(r.sum, crc32.IEEETable, p)
	return nil
}

func (r *restorer) inputFailed(ctx context.Context, err error) error {
	switch {
	case ctx.Err() != nil:
		return interrupted()
	case errors.Is(err, io.EOF):
		return r.failed(errors.New("the backup ends early"))
	}
	return fail(ExitSystem, "Failed to read the input: %v", err)
}

func (r *restorer) readHeader(ctx context.Context) error {
	b := make([]byte, backupHeaderSize)
	if err := r.read(ctx, b); err != nil {
		return err
	}
	if err := checkBackupHeader(b); err != nil {
		return r.failed(err)
	}
	return nil
}

// build writes the records of the input to the draft, and flushes. It zeroes a piece
// that has only zeroes instead of writing it, so the result stays sparse.
func (r *restorer) build(ctx context.Context) error {
	s, requests := r.s, context.WithoutCancel(ctx)
	if _, err := s.lock(ctx, r.h.Name, remote.Version{}, false); err != nil { // is released with that of the VDI
		return err
	}
	var err error
	if r.disk, err = s.openDraft(ctx, r.h); err != nil {
		return err
	}
	total := r.input.size()
	bar := s.newProgress(s.app.env.Stderr, s.transferBar(false), total, units.Human)
	defer bar.finish()
	r.write(r.parts(ctx), func(p part) error {
		if len(bytes.TrimLeft(p.data, "\x00")) == 0 {
			return r.disk.Zero(requests, p.at(r.h), uint64(len(p.data)), blockdev.ZeroOptions{})
		}
		return r.disk.WriteAt(requests, p.data, p.at(r.h), false)
	}, bar)
	err = r.disk.Close(requests) // which flushes
	switch {
	case r.failure != nil:
		return r.failure
	case err != nil:
		return diskFailed(err, r.h, "Failed to write object %v: %s")
	}
	bar.set(total)
	return r.checkBase(ctx)
}

// parts reads the records up to the end marker and yields their data in pieces.
func (r *restorer) parts(ctx context.Context) iter.Seq[part] {
	return func(yield func(part) bool) {
		objects, err := remote.Slots(r.h)
		for next := uint64(0); r.failure == nil && err == nil; {
			b := make([]byte, backupRecordSize)
			if err = r.read(ctx, b); err != nil {
				break
			}
			var record backupRecord
			if record, err = decodeBackupRecord(b, next, objects, r.h.BlockShift); err != nil || record.index == backupEnd {
				break
			}
			next = uint64(record.index) + 1
			err = r.pieces(ctx, record, yield)
		}
		if r.failure == nil && err != nil {
			r.failure = r.failed(err)
		}
	}
}

// pieces reads the data of a record and yields it.
func (r *restorer) pieces(ctx context.Context, record backupRecord, yield func(part) bool) error {
	for end := record.off + record.len; record.off < end && r.failure == nil; record.off += writePiece {
		p := part{piece: piece{index: record.index, off: record.off, len: min(writePiece, end-record.off)}, buf: r.buffer()}
		p.data = p.buf[:p.len]
		if err := r.read(ctx, p.data); err != nil {
			return err
		}
		room := min(r.h.Size-min(p.at(r.h), r.h.Size), uint64(p.len)) // C's objects go on beyond the end of the VDI
		if len(bytes.TrimLeft(p.data[room:], "\x00")) > 0 {
			return errBackupLarger
		}
		if p.data = p.data[:room]; !yield(p) {
			return nil
		}
	}
	return nil
}

// publish inserts the draft as a snapshot of the VDI. After an error, r.touched says
// whether the VDI may have changed.
func (r *restorer) publish(ctx context.Context) error {
	s := r.s
	if _, err := s.takeSnapshot(ctx, r.h, ""); err != nil {
		return err
	}
	var err error
	if r.snapshot, r.before, err = s.InsertSnapshot(ctx, s.name(), r.h); err == nil {
		return nil
	}
	f := failed(err, "Failed to create snapshot for %s: %s", s.name(), remote.Text(err))
	if r.touched = unreachable(err); r.touched {
		f.and("It may be there all the same: see '%s vdi list %s'", s.app.env.Program, s.name())
	}
	if r.before != 0 {
		r.touched = true
		f.and("%s has the content of the backup now: '%s vdi rollback -s %d %s' brings back what it was",
			s.name(), s.app.env.Program, r.before, s.name())
	}
	return f
}

// cleanUp deletes the draft. After a success it also deletes the snapshot that publish
// made of the former working VDI. err is the result of the restore so far.
func (r *restorer) cleanUp(ctx context.Context, err error) error {
	s := r.s
	if left := s.deleteDraft(ctx, r.h); left != nil {
		if err == nil {
			err = fail(ExitFailure, "The backup is restored as snapshot %d", r.snapshot)
		}
		return also(err, "%s is left over: delete it (%v)", r.h.Name, left)
	}
	if err != nil {
		if !r.touched {
			err = unchanged(err)
		}
		return err
	}
	if left := s.deleteVDI(ctx, s.name(), remote.Version{ID: r.before}, false); left != nil && !missing(left) {
		return also(left, "The backup is restored as snapshot %d. Snapshot %d is left over: delete it", r.snapshot, r.before)
	}
	switch done, err := s.Renumber(ctx, s.name(), r.before, 2); {
	case err != nil:
		return failed(err, "The backup is restored as snapshot %d or %d, see '%s vdi list': %s", r.before, r.snapshot, s.app.env.Program, remote.Text(err))
	case done:
		r.snapshot = r.before
	}
	if s.opts.verbose {
		s.print("Snapshot id of the restored backup: %d\n", r.snapshot)
	}
	return nil
}

// size returns how long the input is, or 0 if it is no file.
func (in *input) size() uint64 {
	if f, ok := in.r.(interface{ Stat() (os.FileInfo, error) }); ok {
		if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
			return uint64(info.Size())
		}
	}
	return 0
}
