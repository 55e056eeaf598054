package command

import (
	"context"

	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
)

// vdiRollback replaces the working VDI by a clone of a snapshot. The cluster first
// turns the working VDI into a snapshot, which dog deletes last. So the name always
// has a working VDI, even if dog dies.
func vdiRollback(ctx context.Context, s *session) error {
	if !s.opts.hasSnapshot || s.opts.snapshot.Working() {
		return badUsage("Please specify the '-s' option")
	}
	h, err := s.open(ctx, s.name(), s.opts.snapshot)
	if err != nil {
		return err
	}
	if !s.opts.force {
		if err := s.confirm("This operation discards any changes made since the previous\n" +
			"snapshot was taken.  Continue? [yes/no]: "); err != nil {
			return err
		}
	}
	release, err := s.lock(ctx, s.name(), remote.Version{}, false) // -f only skips the question here
	switch {
	case err == nil:
		defer release()
		if err := s.checkSameDisk(ctx, h); err != nil {
			return err
		}
	case !missing(err):
		return err
	}
	ctx = context.WithoutCancel(ctx) // an interrupt must not leave the extra snapshot behind
	id, before, err := s.Rollback(ctx, h, "")
	if err != nil {
		return failed(err, "Failed to create VDI %s: %s", s.name(), remote.Text(err))
	}
	if before != 0 {
		if err := s.deleteVDI(ctx, s.name(), remote.Version{ID: before}, false); err != nil && !missing(err) {
			return also(err, "The VDI is set back. What it was is its snapshot %d: delete that", before)
		}
		if _, err := s.Renumber(ctx, s.name(), before, 1); err != nil {
			s.hint("The next snapshot of %s may skip an id: %s", s.name(), remote.Text(err))
		}
	}
	s.printID(id, "New VDI ID of rollbacked VDI: %x\n")
	return nil
}

// checkSameDisk refuses the snapshot h if it belongs to a deleted disk that had the name of the
// working VDI. A disk never gains an id, so a snapshot without one is not of a disk with one.
func (s *session) checkSameDisk(ctx context.Context, h *proto.InodeHeader) error {
	id, err := s.Lookup(ctx, h.Name, remote.Version{})
	if missing(err) {
		return nil
	}
	if err != nil {
		return openFailed(h.Name, remote.Version{}, err)
	}
	if working, err := s.header(ctx, id); err != nil || working.Disk() == 0 || working.Disk() == h.Disk() {
		return err
	}
	return fail(ExitFailure, "Snapshot %d is of an earlier disk with the name %s: to get its content, use '%s vdi clone'",
		h.SnapID, h.Name, s.app.env.Program)
}
