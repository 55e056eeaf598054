package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
)

// defaultBatch is how many map slots one write of reclaim clears, unless -B says
// otherwise.
const defaultBatch = 128

// vdiDelete deletes a VDI. For a VDI that does not exist it warns and succeeds:
// programs that call dog rely on that.
func vdiDelete(ctx context.Context, s *session) error {
	err := s.deleteVDI(ctx, s.name(), s.opts.snapshot, s.opts.force)
	if missing(err) {
		s.warn("%s", openFailed(s.name(), s.opts.snapshot, err).Error())
		return nil
	}
	if err == nil && (s.interactive() || s.opts.verbose) && s.opts.snapshot.Working() && s.opts.maxReclaim < 0 {
		s.hintSnapshots(ctx)
	}
	return err
}

// hintSnapshots names the snapshots that a deleted disk leaves behind. It is silent after
// an error, because the deletion has succeeded.
func (s *session) hintSnapshots(ctx context.Context) {
	const timeout = 2 * time.Second // the inode of another disk may hang
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	vdis, err := s.VDIs(ctx, remote.Query{})
	if err != nil {
		return
	}
	var labels []string
	for v := range vdis {
		if h := v.Header; v.Err == nil && h.Name == s.name() && h.Snapshot() {
			labels = append(labels, cmp.Or(h.Tag, fmt.Sprint(h.SnapID)))
		}
	}
	if len(labels) > 0 {
		s.warn("These snapshots of %s stay, and keep their space: %s", s.name(), strings.Join(labels, ", "))
		s.warn("Delete each with '%s vdi delete -s SNAPSHOT %s'", s.app.env.Program, s.name())
	}
}

// missing reports whether err says that a VDI or its tag does not exist.
func missing(err error) bool {
	return errors.Is(err, sheep.ErrNoVDI) || errors.Is(err, sheep.ErrNoTag)
}

// deleteVDI locks and deletes a VDI. With take it first breaks a client's lock. If the
// VDI does not exist, the error satisfies missing.
//
// Our daemons delete the objects with the VDI, at their own pace, into the trash. C's daemons
// expect the client to empty the map first. Otherwise they report success but only hide the VDI.
func (s *session) deleteVDI(ctx context.Context, name string, v remote.Version, take bool) error {
	release, err := s.lock(ctx, name, v, take)
	if err != nil {
		return err
	}
	defer release()
	id, err := s.Lookup(ctx, name, v)
	if missing(err) {
		return err
	}
	if err != nil {
		return openFailed(name, v, err)
	}
	h, err := s.Header(ctx, id)
	if err != nil {
		return failed(err, "Failed to read object %v %s", sheep.InodeObject(id), remote.Text(err))
	}
	ours, err := s.Ours(ctx)
	if err != nil {
		return failed(err, "Failed to delete %s: %s", name, remote.Text(err))
	}
	if s.opts.maxReclaim >= 0 || !ours {
		if err := s.reclaim(ctx, h); err != nil || s.opts.maxReclaim >= 0 {
			return err
		}
	}
	return s.requestDeletion(ctx, h, v)
}

// requestDeletion has the daemon delete version v, whose header is h. The daemon takes the
// name first. If it fails after that, the VDI is gone, and requestDeletion only warns.
func (s *session) requestDeletion(ctx context.Context, h *proto.InodeHeader, v remote.Version) error {
	err := s.DeleteVDI(ctx, h.Name, v)
	if err == nil {
		return nil
	}
	if missing(err) || unreachable(err) || !s.isDeleted(ctx, h.VDI) {
		return failed(err, "Failed to delete %s: %s", h.Name, remote.Text(err))
	}
	what := "VDI"
	if h.Snapshot() {
		what = fmt.Sprintf("Snapshot %d of", h.SnapID)
	}
	s.warn("%s %s is deleted, but its objects may leak (%s): see '%s cluster check'", what, h.Name, remote.Text(err), s.app.env.Program)
	return nil
}

// isDeleted reports whether a VDI is known to have lost its name.
func (s *session) isDeleted(ctx context.Context, id sheep.VDIID) bool {
	h, err := s.Header(ctx, id)
	return err == nil && h.Deleted()
}

// reclaim empties the map of a VDI, which releases its data objects. The options -B,
// -I and -m set the size of a batch, the pause between batches, and the total.
func (s *session) reclaim(ctx context.Context, h *proto.InodeHeader) error {
	if h.Hyper() {
		return nil // its objects go with DEL_VDI
	}
	owners, err := s.Map(ctx, h)
	if err != nil {
		return failed(err, "Failed to read object %v %s", sheep.InodeObject(h.VDI), remote.Text(err))
	}
	left := s.opts.maxReclaim
	for i := 0; i < len(owners) && left != 0; {
		if owners[i] == 0 {
			i++
			continue
		}
		end := i
		for n := s.opts.batch; end < len(owners) && owners[end] != 0 && n > 0 && left != 0; end++ {
			n--
			left--
		}
		if err := s.stillTheSame(ctx, h); err != nil {
			return err
		}
		if err := s.WriteMap(ctx, h.VDI, uint32(i), make([]sheep.VDIID, end-i), 0); err != nil {
			return failed(err, "Failed to write object %v: %s", sheep.InodeObject(h.VDI), remote.Text(err))
		}
		if i = end; s.opts.interval > 0 {
			if err := s.app.env.Pause(ctx, time.Duration(s.opts.interval)*time.Second); err != nil {
				return err
			}
		}
	}
	return nil
}

// stillTheSame fails if the VDI has become a snapshot since h was read. Its remaining
// objects then belong to that snapshot, and reclaim must stop.
func (s *session) stillTheSame(ctx context.Context, h *proto.InodeHeader) error {
	now, err := s.Header(ctx, h.VDI)
	if err != nil {
		return failed(err, "Failed to read object %v %s", sheep.InodeObject(h.VDI), remote.Text(err))
	}
	if now.Snapshot() && !h.Snapshot() {
		return fail(ExitFailure, "A snapshot of %s was made meanwhile: nothing more is deleted", h.Name)
	}
	return nil
}

// pause waits for d, or until ctx ends.
func pause(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return fmt.Errorf("interrupted: %w", context.Cause(ctx))
	case <-t.C:
		return nil
	}
}
