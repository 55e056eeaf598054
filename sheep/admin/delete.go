package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
)

// A DeleteRequest names a volume or a snapshot to delete.
type DeleteRequest struct {
	Ref
	Force     bool // first take it from the clients that have locked it
	MustExist bool // fail with NotFound if it does not exist
	Pace      Pace

	// ReclaimOnly releases at most this many objects, and keeps the volume.
	ReclaimOnly *int64
}

// A Pace slows the release of objects by the client. That happens with C's daemons, and with
// ReclaimOnly. Our daemons release objects themselves.
type Pace struct {
	Batch    int64         // objects in one request; 0 means 128
	Interval time.Duration // between two requests
}

const defaultBatch = 128

// Delete moves a volume or a snapshot to the trash, and reports whether it existed. The snapshots
// of a volume stay. Delete waits for another command that has the lock. If a client has it, the
// code is InUse.
func (s Volumes) Delete(ctx context.Context, r DeleteRequest) (existed bool, err error) {
	if err := r.check(); err != nil {
		return false, err
	}
	own := s.private()
	defer own.end()
	if err = own.deleteVDI(ctx, r); notFound(err) && !r.MustExist {
		return false, nil
	}
	return err == nil, err
}

// deleteVDI locks and deletes a VDI. The session must be private.
//
// C's daemons expect the client to empty the map first. Otherwise they report success but only
// hide the VDI.
func (s *session) deleteVDI(ctx context.Context, r DeleteRequest) error {
	switch release, err := s.lock(ctx, r.Name, r.version(), r.Force); {
	case err == nil:
		defer release()
	case !errors.Is(err, sheep.ErrProtected) || !s.isInternal(ctx, r.Name):
		return err
	}
	h, err := s.open(ctx, r.Name, r.version())
	if err != nil {
		return err
	}
	ours, err := s.rc.Ours(ctx)
	if err != nil {
		return failed(err, "Failed to delete %s", r.Name)
	}
	if r.ReclaimOnly != nil {
		return s.reclaim(ctx, h, *r.ReclaimOnly, r.Pace)
	}
	if !ours {
		if err := s.reclaim(ctx, h, math.MaxInt64, r.Pace); err != nil {
			return err
		}
	}
	return s.requestDeletion(ctx, h, r.version())
}

// isInternal reports whether only the cluster writes a volume. No client has it, so its deletion needs no lock.
func (s *session) isInternal(ctx context.Context, name string) bool {
	h, err := s.open(ctx, name, remote.Version{})
	return err == nil && h.Labels().IsInternal()
}

// requestDeletion has the daemon delete version v, whose header is h. The daemon takes the
// name first. If it fails after that, the VDI is gone, and requestDeletion only warns.
func (s *session) requestDeletion(ctx context.Context, h *proto.InodeHeader, v remote.Version) error {
	err := s.rc.DeleteVDI(ctx, h.Name, v)
	if err == nil {
		return nil
	}
	if notFound(err) || unreachable(err) || !s.isDeleted(ctx, h.VDI) {
		return failed(err, "Failed to delete %s", h.Name)
	}
	what := "VDI"
	if h.Snapshot() {
		what = fmt.Sprintf("Snapshot %d of", h.SnapID)
	}
	s.warn("%s %s is deleted, but its objects may leak (%s): see 'dog cluster check'", what, h.Name, Reason(err))
	return nil
}

// isDeleted reports whether a VDI is known to have lost its name.
func (s *session) isDeleted(ctx context.Context, id sheep.VDIID) bool {
	h, err := s.rc.Header(ctx, id)
	return err == nil && h.Deleted()
}

// reclaim releases up to left objects of a VDI, by clearing their slots in its map.
func (s *session) reclaim(ctx context.Context, h *proto.InodeHeader, left int64, pace Pace) error {
	if h.Hyper() {
		return nil // its objects go with DEL_VDI
	}
	owners, err := s.rc.Map(ctx, h)
	if err != nil {
		return readFailed(sheep.InodeObject(h.VDI), err)
	}
	for i := 0; i < len(owners) && left > 0; {
		if owners[i] == 0 {
			i++
			continue
		}
		end := i
		for n := cmp.Or(max(pace.Batch, 0), defaultBatch); end < len(owners) && owners[end] != 0 && n > 0 && left > 0; end++ {
			n--
			left--
		}
		if err := s.stillTheSame(ctx, h); err != nil {
			return err
		}
		if err := s.rc.WriteMap(ctx, h.VDI, uint32(i), make([]sheep.VDIID, end-i), 0); err != nil {
			return writeFailed(sheep.InodeObject(h.VDI), err)
		}
		if i = end; pace.Interval > 0 {
			if err := s.cfg.Pause(ctx, pace.Interval); err != nil {
				return err
			}
		}
	}
	return nil
}

// stillTheSame fails if the VDI has become a snapshot since h was read. Its remaining
// objects then belong to that snapshot, and reclaim must stop.
func (s *session) stillTheSame(ctx context.Context, h *proto.InodeHeader) error {
	now, err := s.rc.Header(ctx, h.VDI)
	if err != nil {
		return readFailed(sheep.InodeObject(h.VDI), err)
	}
	if now.Snapshot() && !h.Snapshot() {
		return Refuse(Failed, "A snapshot of %s was made meanwhile: nothing more is deleted", h.Name)
	}
	return nil
}
