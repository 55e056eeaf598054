package command

import (
	"context"
	"errors"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/admin/trash"
)

// openTrash lists the deleted VDIs of all nodes. It warns of what it cannot read.
func (s *session) openTrash(ctx context.Context) (*trash.Trash, error) {
	if err := s.Majority(ctx); err != nil {
		return nil, fail(ExitSystem, "Failed to read the trash: %v", err)
	}
	t, err := trash.Open(ctx, s.Cluster, s.nodes.Nodes)
	switch {
	case errors.Is(err, trash.ErrNoTrash):
		return nil, fail(ExitFailure, "Failed to read the trash: %v", err)
	case err != nil:
		return nil, fail(ExitSystem, "Failed to read the trash: %v", err)
	}
	for _, f := range t.Absent {
		s.warn("The trash of %s cannot be read: %s", f.What, remote.Text(f.Err))
	}
	for _, f := range t.Unreadable {
		s.warn("Failed to read the inode %s in the trash: %s", f.What, remote.Text(f.Err))
	}
	return t, nil
}

// awaitReclaimed waits until the deletions that wanted selects, and their relatives, have
// moved all their objects to the trash.
func (s *session) awaitReclaimed(ctx context.Context, t *trash.Trash, wanted func(*trash.Deletion) bool) error {
	families := make(map[sheep.FamilyID]bool)
	for _, d := range t.Deletions {
		families[d.Key.Family] = families[d.Key.Family] || wanted(d)
	}
	for _, d := range t.Deletions {
		for first := true; families[d.Key.Family]; first = false {
			reclaiming, err := d.Reclaiming(ctx)
			if err != nil {
				return requestFailed(err)
			}
			if !reclaiming {
				break
			}
			if first {
				s.hint("Waiting for the objects of %s to reach the trash", d.Header.Name)
			}
			if err := s.app.env.Pause(ctx, time.Second); err != nil {
				return err
			}
		}
	}
	return nil
}

// purge removes the deletions that purged selects.
func (s *session) purge(ctx context.Context, t *trash.Trash, purged func(*trash.Deletion) bool) error {
	if err := s.awaitReclaimed(ctx, t, purged); err != nil {
		return err
	}
	if err := t.Purge(ctx, purged); err != nil {
		return failed(err, "Failed to purge: %v", err)
	}
	if len(t.Absent) > 0 {
		return fail(ExitSystem, "What is in the trash of nodes that cannot be reached stays there until it is too old")
	}
	return nil
}

// selects reports whether the arguments select d. The first is NAME@DELETION, or NAME with an
// optional -s.
func (s *session) selects(d *trash.Deletion) bool {
	h, v := &d.Header, s.opts.snapshot
	if h.Name != s.name() {
		return s.name() == h.Name+"@"+d.ID()
	}
	return v.Working() || h.Snapshot() && (v.ID == h.SnapID || v.Tag != "" && v.Tag == h.Tag)
}

// restoreFailed words an error of the restore of d. It names the absent nodes, because their
// trash may hold what is missing.
func restoreFailed(t *trash.Trash, d *trash.Deletion, err error) *failure {
	f, worded := errors.AsType[*failure](err)
	switch e, ok := errors.AsType[*trash.ObjectError](err); {
	case worded:
		return f
	case errors.Is(err, context.Canceled):
		return interrupted()
	case errors.Is(err, trash.ErrEmptied):
		return fail(ExitFailure, "%s cannot be restored: %v", d.Header.Name, err).
			and("C's dog deletes in that way, and so does 'vdi delete -m'")
	case !ok:
		f = failed(err, "Failed to restore %s: %v", d.Header.Name, err)
	case errors.Is(err, sheep.ErrNoObject):
		f = failed(err, "Object %v of %s is not there any more: %s", e.ID, d.Header.Name, remote.Text(e.Err))
	default:
		f = failed(err, "Failed to read object %v of %s: %s", e.ID, d.Header.Name, remote.Text(e.Err))
	}
	var absent []string
	for _, n := range t.Absent {
		absent = append(absent, n.What)
	}
	if absent != nil {
		f.and("Try again when %s can be reached", strings.Join(absent, ", "))
	}
	return f
}
