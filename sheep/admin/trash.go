package admin

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/admin/trash"
	"sheepdog/sheep/rpc/proto"
)

// Trash administers deleted volumes and snapshots. Each node keeps the copies that it held, until
// they are too old or it needs the space.
type Trash struct{ *session }

// Trash returns the calls on deleted volumes and snapshots.
func (c *Client) Trash() Trash { return Trash{c.s} }

// A Deletion is a volume or a snapshot in the trash. A Ref with the name NAME@DELETION selects it.
// A Ref with the bare name selects all deletions of that name, or of its snapshot.
type Deletion struct {
	Ref
	Size     uint64    `json:"size"`
	Used     uint64    `json:"used"`   // by its own objects
	Shared   uint64    `json:"shared"` // with snapshots and clones
	Deleted  time.Time `json:"deleted"`
	Until    time.Time `json:"until"`    // when the trash drops it at the latest
	Deletion string    `json:"deletion"` // distinguishes deletions of one name
	ID       ID        `json:"vdi_id"`
}

// List lists the deletions that ref selects, the latest first. The zero Ref selects all.
func (s Trash) List(ctx context.Context, ref Ref) ([]Deletion, error) {
	t, err := s.load(ctx)
	if err != nil {
		return nil, err
	}
	list := []Deletion{}
	for _, d := range t.Deletions {
		if ref.Name != "" && !ref.selects(d) {
			continue
		}
		v, number := newVolume(&d.Header), d.Key.ID.VDI()
		row := Deletion{Ref: v.Ref, Size: v.Size, Deleted: Stamp(d.Removed), Until: Stamp(d.Until), Deletion: d.ID(), ID: ID(number)}
		ids, err := d.Objects(ctx)
		if err != nil {
			s.warn("Failed to read the map of %s, deletion %s: %s", row.Name, row.Deletion, Reason(err))
		}
		for _, id := range ids {
			if id.VDI() == number {
				row.Used += 1 << v.BlockShift
			} else {
				row.Shared += 1 << v.BlockShift
			}
		}
		list = append(list, row)
	}
	return list, nil
}

func (r Ref) selects(d *trash.Deletion) bool {
	h := &d.Header
	if h.Name != r.Name {
		return r.Name == h.Name+"@"+d.ID()
	}
	return !r.IsSnapshot() || h.Snapshot() && (r.SnapshotID == h.SnapID || r.Tag != "" && r.Tag == h.Tag)
}

// load lists the deleted VDIs of all nodes. It warns of what it cannot read.
func (s Trash) load(ctx context.Context) (*trash.Trash, error) {
	if err := s.rc.Majority(ctx); err != nil {
		return nil, Refuse(Unreachable, "Failed to read the trash: %v", err)
	}
	m, err := s.members(ctx)
	if err != nil {
		return nil, err
	}
	t, err := trash.Open(ctx, s.rc, m.Nodes)
	switch {
	case errors.Is(err, trash.ErrNoTrash):
		return nil, Refuse(Unsupported, "Failed to read the trash: %v", err)
	case err != nil:
		return nil, Refuse(Unreachable, "Failed to read the trash: %v", err)
	}
	for _, f := range t.Absent {
		s.warn("The trash of %s cannot be read: %s", f.What, Reason(f.Err))
	}
	for _, f := range t.Unreadable {
		s.warn("Failed to read the inode %s in the trash: %s", f.What, Reason(f.Err))
	}
	return t, nil
}

// awaitReclaimed waits until the deletions that wanted selects, and their relatives, have
// moved all their objects to the trash.
func (s Trash) awaitReclaimed(ctx context.Context, t *trash.Trash, wanted func(*trash.Deletion) bool) error {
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
			if err := s.cfg.Pause(ctx, time.Second); err != nil {
				return err
			}
		}
	}
	return nil
}

// purge removes the deletions that purged selects.
func (s Trash) purge(ctx context.Context, t *trash.Trash, purged func(*trash.Deletion) bool) error {
	if err := s.awaitReclaimed(ctx, t, purged); err != nil {
		return err
	}
	if err := t.Purge(ctx, purged); err != nil {
		return Refuse(CodeOf(err), "Failed to purge: %v", err).because(err)
	}
	if len(t.Absent) > 0 {
		return Refuse(Unreachable, "What is in the trash of nodes that cannot be reached stays there until it is too old")
	}
	return nil
}

// Trim purges the oldest deletions of the names that match, until their objects take at most size
// bytes. An object that several of them share counts once. The latest deletion always stays.
func (s Trash) Trim(ctx context.Context, match func(name string) bool, size uint64) error {
	t, err := s.load(ctx)
	if err != nil {
		return err
	}
	own := slices.DeleteFunc(slices.Clone(t.Deletions), func(d *trash.Deletion) bool { return !match(d.Header.Name) })
	seen, used := make(map[sheep.ObjectID]bool), uint64(0)
	for i, d := range own {
		ids, _ := d.Objects(ctx) // a map that cannot be read counts as empty
		for _, id := range ids {
			if !seen[id] {
				seen[id], used = true, used+1<<d.Header.BlockShift
			}
		}
		if used > size && i > 0 {
			return s.purge(ctx, t, func(d *trash.Deletion) bool { return slices.Contains(own[i:], d) })
		}
	}
	return nil
}

// Purge frees the space of the deletions that ref selects. If there is none, the code is NotFound.
func (s Trash) Purge(ctx context.Context, ref Ref) error {
	t, err := s.load(ctx)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(t.Deletions, ref.selects) {
		return s.notInTrash(ctx, t, ref)
	}
	return s.purge(ctx, t, ref.selects)
}

// PurgeAll empties the trash of each node that answers.
func (s Trash) PurgeAll(ctx context.Context) error {
	if t, err := s.load(ctx); err == nil {
		if err := s.awaitReclaimed(ctx, t, func(*trash.Deletion) bool { return true }); err != nil {
			return err
		}
	}
	nodes, err := s.nodes(ctx)
	if err != nil {
		return err
	}
	_, err = askEach(nodes, func(n Node) (none struct{}, _ error) {
		entries, err := s.rc.Control().Trash(ctx, n.dialAddr(), remote.Everything)
		if err == nil {
			keys := make([]proto.TrashKey, len(entries))
			for i, e := range entries {
				keys[i] = e.TrashKey
			}
			err = s.rc.Control().PurgeTrash(ctx, n.dialAddr(), keys)
		}
		if err != nil {
			return none, Refuse(Unreachable, "Failed to empty the trash of %v: %s", n, Reason(err)).because(err)
		}
		return none, nil
	})
	return err
}

// An UndeleteRequest chooses a deletion, and names the volume that it becomes.
type UndeleteRequest struct {
	Deleted  Ref    // of several deletions the latest; a bare name never selects a snapshot
	Name     string // empty means the former name
	Progress Progress
}

// Restore copies a deletion into a new volume, which appears only when it is complete. It never
// overwrites a volume: the code is then Exists.
func (s Trash) Restore(ctx context.Context, r UndeleteRequest) (Volume, error) {
	s.session = s.private()
	defer s.end()
	t, err := s.load(ctx)
	if err != nil {
		return Volume{}, err
	}
	d, err := s.choose(ctx, t, r.Deleted)
	if err != nil {
		return Volume{}, err
	}
	target := cmp.Or(r.Name, d.Header.Name)
	if err := CheckName(target); err != nil {
		return Volume{}, err
	}
	if err := s.awaitReclaimed(ctx, t, func(other *trash.Deletion) bool { return other == d }); err != nil {
		return Volume{}, err
	}
	content, err := d.Prepare(ctx)
	if err != nil {
		return Volume{}, also(s.restoreFailed(ctx, t, d, err), "Nothing was changed")
	}
	switch taken, err := s.isTaken(ctx, target); {
	case err != nil:
		return Volume{}, err
	case taken:
		return Volume{}, Refuse(Exists, "Failed to create VDI %s: %v", target, proto.ResultVDIExists).
			and("Choose another name: 'dog vdi trash restore %s@%s NEWNAME'", d.Header.Name, d.ID())
	}
	id, err := s.createByDraft(ctx, target, &d.Header, remote.BodyLike(&d.Header, 0), func(draft *proto.InodeHeader) error {
		return s.restoreFailed(ctx, t, d, s.refill(ctx, content, draft, r.Progress))
	})
	if err != nil {
		return Volume{}, err
	}
	return s.describe(ctx, id)
}

// choose returns the latest deletion that ref selects. A bare name never selects a
// snapshot, and selects nothing while a later deletion may be unreadable.
func (s Trash) choose(ctx context.Context, t *trash.Trash, ref Ref) (*trash.Deletion, error) {
	snapshots := false
	for _, d := range t.Deletions {
		switch {
		case !ref.selects(d):
		case d.Header.Name != ref.Name:
			return d, nil
		case d.Header.Snapshot() && !ref.IsSnapshot():
			snapshots = true
		case len(t.Unreadable) > 0:
			return nil, Refuse(Failed, "That may be a later deletion of %s: to restore the one of %s, use %s@%s",
				ref.Name, d.Removed.In(s.cfg.Location).Format(time.DateTime), ref.Name, d.ID())
		default:
			return d, nil
		}
	}
	if snapshots {
		return nil, Refuse(Failed, "Of %s only snapshots are in the trash: choose one with -s, see 'dog vdi trash list'", ref.Name)
	}
	return nil, s.notInTrash(ctx, t, ref)
}

func (s Trash) notInTrash(ctx context.Context, t *trash.Trash, ref Ref) error {
	e := Refuse(NotFound, "%s is not in the trash: see 'dog vdi trash list'", ref.describe(0))
	return s.nameAbsent(ctx, e, t, s.cfg.Now().Add(-goneAfter))
}

// restoreFailed words an error of the restore of d. It returns nil for nil.
func (s Trash) restoreFailed(ctx context.Context, t *trash.Trash, d *trash.Deletion, err error) error {
	_, worded := errors.AsType[*Error](err)
	var f *Error
	switch e, ok := errors.AsType[*trash.ObjectError](err); {
	case err == nil || worded:
		return err
	case errors.Is(err, context.Canceled):
		return interrupted()
	case errors.Is(err, trash.ErrEmptied):
		return Refuse(Failed, "%s cannot be restored: %v", d.Header.Name, err).and("C's dog deletes in that way, and so does 'vdi delete -m'")
	case !ok:
		f = Refuse(CodeOf(err), "Failed to restore %s: %v", d.Header.Name, err).because(err)
	case errors.Is(err, sheep.ErrNoObject):
		f = failed(e.Err, "Object %v of %s is not there any more", e.ID, d.Header.Name)
	default:
		f = failed(e.Err, "Failed to read object %v of %s", e.ID, d.Header.Name)
	}
	return s.nameAbsent(ctx, f, t, d.Removed)
}

// nameAbsent adds the nodes whose trash may hold what is missing: members that do not answer, and
// nodes that have left since the given time.
func (s Trash) nameAbsent(ctx context.Context, e *Error, t *trash.Trash, since time.Time) error {
	var absent []string
	for _, n := range t.Absent {
		absent = append(absent, n.What)
	}
	left, _ := s.rc.Control().LeftSince(ctx, since) // e matters more
	for _, n := range left {
		absent = append(absent, remote.Address(n))
	}
	if absent != nil {
		e.and("Try again when %s can be reached", strings.Join(absent, ", "))
	}
	return e
}
