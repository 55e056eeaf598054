package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/placement"
	"sheepdog/sheep/rpc/proto"
)

// A name identifies no disk: two clusters may use it, and so may two disks one after the
// other. A clock orders no snapshots, because it may be wrong. So this file goes by the ids of
// disks, and asks the cluster's tree of VDIs. That tree keeps the inode of a deleted snapshot as
// long as a relative lives. It decides alone for disks without an id.
//
// A disk that was loaded or restored into a second cluster has its id in both. So a backup counts
// only in the cluster that knows its snapshot. A cluster that runs on copies of another one's
// stores even has the same VDI numbers, but each of the two takes its own snapshots.

// A lineage is the line of ancestors of one snapshot.
type lineage struct {
	cluster *remote.Cluster
	of      *proto.InodeHeader
	parents map[sheep.VDIID]sheep.VDIID // of all VDIs
	next    map[sheep.VDIID]sheep.VDIID // from each ancestor to its child on the line; of maps to 0
}

func lineageOf(ctx context.Context, c *remote.Cluster, h *proto.InodeHeader) (*lineage, error) {
	states, err := c.States(ctx)
	if err != nil {
		return nil, err
	}
	l := &lineage{cluster: c, of: h, parents: make(map[sheep.VDIID]sheep.VDIID), next: make(map[sheep.VDIID]sheep.VDIID)}
	for _, s := range states {
		l.parents[s.VDI] = s.Parent
	}
	maps.Insert(l.next, l.upwards(h.VDI))
	return l, nil
}

// upwards yields id and its ancestors, each with the one before it. Clients can write
// inodes, so it ends even if the parents form a cycle.
func (l *lineage) upwards(id sheep.VDIID) iter.Seq2[sheep.VDIID, sheep.VDIID] {
	return func(yield func(id, child sheep.VDIID) bool) {
		var child sheep.VDIID
		for n := 0; id != 0 && n <= len(l.parents) && yield(id, child); n++ {
			id, child = l.parents[id], id
		}
	}
}

// A kinship says how a saved snapshot is related to the snapshot of a lineage.
type kinship uint8

const (
	stranger kinship = iota // of another disk
	earlier                 // of the same disk, and not known to be later
	later                   // of the same disk
	twin                    // of a VDI that this cluster has too, but frozen by a copy of the cluster
)

// relate compares a saved snapshot with that of l.
func (l *lineage) relate(ctx context.Context, b Backup) (kinship, error) {
	ours, theirs := l.of.Disk(), b.Header().Disk()
	if ours != 0 && ours != theirs { // a disk may lose its id to C Sheepdog, but never gains one
		return stranger, nil
	}
	now, err := b.inode(ctx, l.cluster)
	if now == nil {
		return stranger, err
	}
	if now.SnapTime != b.Header().SnapTime {
		return twin, nil
	}
	kin, err := l.relateInTree(ctx, now)
	if kin == stranger && ours != 0 { // a restore has begun a new tree
		kin = earlier
	}
	return kin, err
}

// relateInTree is relate by the tree alone. now is the cluster's inode of the saved snapshot.
func (l *lineage) relateInTree(ctx context.Context, now *proto.InodeHeader) (kinship, error) {
	for fork, theirs := range l.upwards(now.VDI) {
		switch ours, ok := l.next[fork]; {
		case !ok:
			continue
		case theirs == 0:
			return earlier, nil
		case ours == 0:
			return later, nil
		default:
			return l.relateBranches(ctx, now, ours, theirs)
		}
	}
	return stranger, nil
}

// relateBranches is relate for a snapshot on another branch of the tree. firsts are the VDIs
// that begin the two branches. A rollback goes on counting snapshot ids, and a clone starts
// with 1.
func (l *lineage) relateBranches(ctx context.Context, other *proto.InodeHeader, firsts ...sheep.VDIID) (kinship, error) {
	for _, id := range firsts {
		if h, err := l.cluster.Header(ctx, id); err != nil || h.SnapID == 1 {
			return stranger, err
		}
	}
	if !other.Deleted() && other.SnapID > l.of.SnapID { // the id of a deleted snapshot may be given out again
		return later, nil
	}
	return earlier, nil
}

// inode returns the header that the cluster has of the saved VDI, which may be deleted.
// It returns nil for the VDI of another cluster.
func (b Backup) inode(ctx context.Context, c *remote.Cluster) (*proto.InodeHeader, error) {
	switch h, err := c.Header(ctx, b.Header().VDI); {
	case sheep.IsAny(err, sheep.ErrNoObject, sheep.ErrNoVDI):
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("read the inode of VDI %v: %w", b.Header().VDI, err)
	case h.CreateTime != b.Header().CreateTime || h.Disk() != b.Header().Disk():
		return nil, nil
	default:
		return h, nil
	}
}

// MadeBy reports whether the backup is known to come from this cluster.
func (b Backup) MadeBy(ctx context.Context, c *remote.Cluster) (bool, error) {
	h, err := b.inode(ctx, c)
	return h != nil && h.SnapTime == b.Header().SnapTime, err
}

// History calls f for the backups of the disk that h belongs to, the newest first, until f
// returns false. isLater says that the backup's snapshot came after h. History omits the backups
// of other disks with that name, and those whose metadata is damaged.
func (a *Archive) History(ctx context.Context, c *remote.Cluster, h *proto.InodeHeader, f func(b Backup, isLater bool) bool) error {
	return a.relatives(ctx, c, h, func(b Backup, kin kinship) bool { return kin == twin || f(b, kin == later) })
}

// relatives is History with the twins.
func (a *Archive) relatives(ctx context.Context, c *remote.Cluster, h *proto.InodeHeader, f func(Backup, kinship) bool) error {
	l, err := lineageOf(ctx, c, h)
	if err != nil {
		return err
	}
	for _, save := range slices.Backward(a.candidates(h)) {
		b, err := a.OpenBackup(ctx, save)
		if errors.Is(err, ErrDamaged) {
			continue // it must not prevent the next backup
		}
		kin := stranger
		if err == nil {
			kin, err = l.relate(ctx, b)
		}
		if err != nil {
			return fmt.Errorf("backup %d: %w", save.Index, err)
		}
		if kin != stranger && !f(b, kin) {
			break
		}
	}
	return nil
}

// candidates returns the backups under the present and the former names of the disk of h.
func (a *Archive) candidates(h *proto.InodeHeader) []Save {
	profile := h.Profile()
	return slices.DeleteFunc(a.Backups(""), func(s Save) bool {
		return s.Tag != h.Name && !slices.Contains(profile.FormerNames[:], max(placement.HashName(s.Tag), 1))
	})
}

// place returns the Save.Time for a backup of h, and the newest backup of the same disk, if
// there is one. The time is that of the snapshot, moved as far as the true order demands: behind
// all candidates, or between those of its own disk if that has later ones.
func (a *Archive) place(ctx context.Context, c *remote.Cluster, h *proto.InodeHeader) (at time.Time, newest *Selection, err error) {
	var before, after *Save
	err = a.History(ctx, c, h, func(b Backup, isLater bool) bool {
		newest = cmp.Or(newest, b.Selection)
		if isLater {
			after = &b.Save
		} else {
			before = &b.Save
		}
		return isLater
	})
	if all := a.candidates(h); after == nil && len(all) > 0 {
		before = &all[len(all)-1]
	}
	at = proto.TimeFromWire(h.SnapTime)
	if before != nil && at.Before(before.Time) {
		at = before.Time.Add(time.Second) // leaves room for a snapshot between them
	}
	if after != nil && !at.Before(after.Time) {
		at = after.Time.Add(-time.Nanosecond)
	}
	return at, newest, err
}
