package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/order"
	"sheepdog/sheep/rpc/proto"
)

// A SnapshotRequest describes a new snapshot.
type SnapshotRequest struct {
	Name      string // of the volume
	Tag       string // may be empty, but then each repetition takes another snapshot
	IfChanged bool   // take none if the volume has no objects of its own
	Exclusive bool   // fail if a snapshot has the tag
}

// A SnapshotResult is the result of Snapshot.
type SnapshotResult struct {
	Snapshot *Volume `json:"snapshot"`       // nil if IfChanged has prevented it
	Working  ID      `json:"working_vdi_id"` // of the volume afterwards
}

// Snapshot takes a snapshot of a volume, which may be in use. If the volume has a snapshot with
// the tag, Snapshot returns that one.
func (s Volumes) Snapshot(ctx context.Context, r SnapshotRequest) (SnapshotResult, error) {
	if err := (Ref{Name: r.Name, Tag: r.Tag}).check(); err != nil {
		return SnapshotResult{}, err
	}
	if IsSnapshotID(r.Tag) {
		return SnapshotResult{}, Refuse(Invalid, "Please specify a non-integer value for a snapshot tag name")
	}
	result, err := s.newSnapshot(ctx, r)
	if CodeOf(err) != Exists || r.Exclusive {
		return result, err
	}
	h, e1 := s.open(ctx, r.Name, remote.Version{Tag: r.Tag})
	working, e2 := s.open(ctx, r.Name, remote.Version{})
	if e1 != nil || e2 != nil || h.Disk() != working.Disk() { // an earlier volume of the name has left it
		return result, cmp.Or(e1, e2, err)
	}
	return SnapshotResult{new(newVolume(h)), ID(working.VDI)}, nil
}

func (s Volumes) newSnapshot(ctx context.Context, r SnapshotRequest) (result SnapshotResult, _ error) {
	if r.Tag != "" {
		switch _, err := s.rc.Lookup(ctx, r.Name, remote.Version{Tag: r.Tag}); {
		case err == nil:
			return result, tagExists(r.Name, r.Tag)
		case !errors.Is(err, sheep.ErrNoTag):
			return result, snapshotFailed(r.Name, err)
		}
	}
	h, err := s.open(ctx, r.Name, remote.Version{})
	if err != nil {
		return result, snapshotFailed(r.Name, err)
	}
	if r.IfChanged {
		if changed, err := s.ownsObjects(ctx, h); err != nil {
			return result, snapshotFailed(r.Name, err)
		} else if !changed {
			return SnapshotResult{Working: ID(h.VDI)}, nil
		}
	}
	id, err := s.takeSnapshot(ctx, h, r.Tag)
	if err != nil {
		return result, err
	}
	working, err := s.describe(ctx, id)
	if err != nil {
		return result, err
	}
	taken, err := s.describe(ctx, sheep.VDIID(working.Parent)) // not h, if another client was faster
	return SnapshotResult{&taken, working.ID}, err
}

// ownsObjects reports whether anything was written to the VDI since its creation.
func (s *session) ownsObjects(ctx context.Context, h *proto.InodeHeader) (bool, error) {
	for o, err := range s.rc.Objects(ctx, h) {
		if err != nil || o.VDI == h.VDI {
			return true, err
		}
	}
	return false, nil
}

func snapshotFailed(name string, err error) error {
	return failed(err, "Failed to create snapshot for %s", name)
}

func tagExists(name, tag string) error {
	return Refuse(Exists, "Failed to create snapshot for %s, maybe snapshot id (%d) or tag (%s) is existed", name, 0, tag)
}

// takeSnapshot makes the working VDI a snapshot and returns the number of the new
// working VDI.
func (s *session) takeSnapshot(ctx context.Context, h *proto.InodeHeader, tag string) (sheep.VDIID, error) {
	id, err := s.rc.TakeSnapshot(ctx, h, tag)
	e, ok := errors.AsType[*remote.SnapshotError](err)
	switch {
	case !ok:
		return id, err
	case remote.Result(e.Err) == proto.ResultVDIExists: // another client took the tag first
		return 0, tagExists(h.Name, tag)
	case remote.Result(e.Err) == proto.ResultNotSupported && h.Hyper() && e.Remains == nil: // by C's daemons
		return 0, Refuse(Unsupported, "creating a snapshot of hypervolume is not supported")
	case e.Tagging:
		return 0, writeFailed(sheep.InodeObject(h.VDI), e.Err)
	case e.Remains != nil:
		s.warn("The tag %s remains at the working VDI: %s", tag, Reason(e.Remains))
	}
	return 0, failed(e.Err, "Failed to create VDI %s", h.Name)
}

// A RollbackRequest names the snapshot that a volume returns to.
type RollbackRequest struct {
	To   Ref
	Pace Pace
}

// Rollback discards the content of a volume, and gives it that of one of its snapshots. It also
// brings back a deleted volume. It refuses a volume that a client has locked.
//
// The cluster turns the former content into a snapshot, which Rollback deletes last. So the volume
// exists at all times. If the caller dies in between, the next Rollback deletes that snapshot.
func (s Volumes) Rollback(ctx context.Context, r RollbackRequest) (Volume, error) {
	if !r.To.IsSnapshot() {
		return Volume{}, Refuse(Invalid, "Please specify a snapshot")
	}
	s.session = s.private()
	defer s.end()
	h, err := s.find(ctx, r.To)
	if err != nil {
		return Volume{}, err
	}
	var mark string
	release, err := s.lock(ctx, h.Name, remote.Version{}, false)
	if err == nil {
		defer release()
		mark, err = s.prepareRollback(ctx, h)
	}
	if err != nil && !notFound(err) {
		return Volume{}, err
	}
	ctx = context.WithoutCancel(ctx) // an interrupt must not leave the extra snapshot behind
	id, before, err := s.replaceHead(ctx, h, mark)
	if err != nil {
		return Volume{}, failed(err, "Failed to create VDI %s", h.Name)
	}
	if before != 0 {
		if err := s.dropDiscarded(ctx, h.Name, before, r.Pace); err != nil {
			return Volume{}, also(err, "The VDI is set back. What it was is its snapshot %d: delete that", before)
		}
	}
	s.dropLeftovers(ctx, h)
	return s.describe(ctx, id)
}

// replaceHead is the step of a rollback to h. Without locks another rollback may come first, and
// use the same mark. This one then replaces that one's working VDI.
func (s Volumes) replaceHead(ctx context.Context, h *proto.InodeHeader, mark string) (id sheep.VDIID, before uint32, err error) {
	for {
		if id, before, err = s.rc.Rollback(ctx, h, mark); !errors.Is(err, sheep.ErrVDIExists) {
			return id, before, err
		}
		used := mark
		if mark, _ = s.prepareRollback(ctx, h); mark == "" || mark == used {
			return 0, 0, err
		}
	}
}

// prepareRollback returns the discardMark of the working VDI. It refuses the snapshot h if that
// belongs to a deleted volume of the same name. A volume never gains an id, so a snapshot without
// one is not of a volume with one.
func (s Volumes) prepareRollback(ctx context.Context, h *proto.InodeHeader) (mark string, _ error) {
	working, err := s.open(ctx, h.Name, remote.Version{})
	if err != nil {
		return "", err
	}
	if working.Disk() != 0 && working.Disk() != h.Disk() {
		return "", Refuse(Failed, "Snapshot %d is of an earlier volume with the name %s: to get its content, use 'dog vdi clone'", h.SnapID, h.Name)
	}
	return discardMark(working), nil
}

// discardMark returns the tag that a working VDI gets in the step that rolls it back. The tag
// names the VDI's own number and time of creation, so no tag of a user passes for it.
func discardMark(h *proto.InodeHeader) string {
	return fmt.Sprintf("rollback.%v.%x", h.VDI, h.CreateTime)
}

// dropDiscarded deletes the snapshot that a rollback has made, and gives its id to the working VDI.
func (s Volumes) dropDiscarded(ctx context.Context, name string, id uint32, pace Pace) error {
	if err := s.deleteVDI(ctx, DeleteRequest{Ref: Ref{Name: name, SnapshotID: id}, Pace: pace}); err != nil && !notFound(err) {
		return err
	}
	if _, err := s.rc.Renumber(ctx, name, id, 1); err != nil {
		s.hint("The next snapshot of %s may skip an id: %s", name, Reason(err))
	}
	return nil
}

// dropLeftovers deletes the snapshots that killed rollbacks have left, except for keep. A failure
// only costs space. C's daemons cannot set the mark.
func (s Volumes) dropLeftovers(ctx context.Context, keep *proto.InodeHeader) {
	if ours, _ := s.rc.Ours(ctx); !ours {
		return
	}
	vdis, err := s.rc.VDIs(ctx, remote.Query{Name: keep.Name})
	if err != nil {
		return
	}
	for _, l := range slices.Backward(slices.Collect(vdis)) {
		if h := l.Header; l.Err == nil && h.VDI != keep.VDI && h.Snapshot() && h.Tag == discardMark(h) {
			if err := s.dropDiscarded(ctx, h.Name, h.SnapID, Pace{}); err != nil {
				s.warn("Snapshot %s of %s is left from a rollback: delete it (%v)", h.Tag, h.Name, err)
			}
		}
	}
}

// A GroupRequest describes snapshots of up to 32 volumes.
type GroupRequest struct {
	Names  []string
	Tag    string       // of each snapshot; required
	Labels sheep.Labels // each snapshot gets these and those of its volume
}

// SnapshotGroup takes a snapshot of each volume at one instant, and returns them in the order of
// the names. If a client has sent a write after the answer to another one, the group never has the
// later write without the earlier one.
//
// A repetition returns the same snapshots, with a warning. The code is Exists if only some
// volumes have the tag, if earlier volumes of these names have it, or if a snapshot with the tag
// lacks one of the labels.
func (s Volumes) SnapshotGroup(ctx context.Context, r GroupRequest) ([]Volume, error) {
	if r.Tag == "" || IsSnapshotID(r.Tag) {
		return nil, Refuse(Invalid, "Snapshots with labels or of several volumes need a tag that is not a number")
	}
	err := checkLabels(r.Labels)
	for _, name := range r.Names {
		err = cmp.Or(err, Ref{Name: name, Tag: r.Tag}.check())
	}
	if err != nil {
		return nil, err
	}
	var before Volume
	if len(r.Names) > 0 {
		before, _ = s.Get(ctx, Ref{Name: r.Names[0], Tag: r.Tag}) // only for the warning
	}
	if _, err := s.rc.Order(ctx, order.Order{Snapshot: &order.Snapshot{Names: r.Names, Tag: r.Tag, Labels: r.Labels}}); err != nil {
		return nil, orderFailed(err, "Failed to create snapshot for %s", strings.Join(r.Names, ", "))
	}
	snapshots := make([]Volume, len(r.Names))
	for i, name := range r.Names {
		if snapshots[i], err = s.Get(ctx, Ref{Name: name, Tag: r.Tag}); err != nil {
			return nil, err
		}
		if wanted, _ := snapshots[i].Labels.With(r.Labels); wanted != snapshots[i].Labels {
			return nil, Refuse(Exists, "Snapshot %s of %s exists with other labels: choose another tag, or use 'dog vdi label'", r.Tag, name)
		}
	}
	if !before.Taken.IsZero() {
		s.warn("The snapshots %s exist since %s: no new ones were taken", r.Tag, before.Taken.In(s.cfg.Location).Format(time.DateTime))
	}
	return snapshots, nil
}
