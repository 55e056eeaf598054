package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/inode"
	"sheepdog/sheep/proto"
	"sheepdog/sheep/remote"
)

// Each node keeps its own trash, with the copies that it held. An inode in the trash
// stands for a deleted VDI. Each object in its map is either in the trash of some
// node, or still in use by a snapshot or a clone.

// A trashCopy is a copy of an object in the trash of a node.
type trashCopy struct {
	addr  string // of the node
	epoch sheep.Epoch
}

// A trash merges the trash lists of all nodes. It loads the objects of a family on
// demand.
type trash struct {
	s      *session
	copies map[proto.TrashKey][]trashCopy // the newest first
	whole  map[sheep.FamilyID]bool        // the families that are loaded
	absent []string                       // nodes that did not answer
}

// A deletion is a deleted VDI.
type deletion struct {
	trash   *trash
	key     proto.TrashKey // of its inode
	header  proto.InodeHeader
	removed time.Time
	until   time.Time // when the trash drops it at the latest
	alive   bool      // no other VDI has reused its number

	reclaiming bool // objects are still on their way to the trash
}

// openTrash lists the deleted VDIs of all nodes, the latest first. It warns of a VDI
// whose inode is unreadable, and omits it.
func (s *session) openTrash(ctx context.Context) (*trash, []*deletion, error) {
	if err := s.Majority(ctx); err != nil {
		return nil, nil, fail(ExitSystem, "Failed to read the trash: %v", err)
	}
	t := &trash{s: s, copies: make(map[proto.TrashKey][]trashCopy), whole: make(map[sheep.FamilyID]bool)}
	found := make(map[proto.TrashKey]*deletion)
	entries, err := t.load(ctx, remote.Inodes)
	if err != nil {
		return nil, nil, err
	}
	for _, e := range entries {
		d := found[e.TrashKey]
		if d == nil {
			d = &deletion{trash: t, key: e.TrashKey, removed: e.Removed}
			found[e.TrashKey] = d
		}
		if e.Removed.Before(d.removed) {
			d.removed = e.Removed
		}
		if e.Until.After(d.until) {
			d.until = e.Until
		}
	}
	var all []*deletion
	for _, d := range found {
		if err := d.open(ctx); err != nil {
			s.warn("Failed to read the inode %v in the trash: %s", d.key.ID, remote.Text(err))
			continue
		}
		all = append(all, d)
	}
	slices.SortFunc(all, func(a, b *deletion) int {
		return cmp.Or(b.removed.Compare(a.removed), cmp.Compare(a.header.Name, b.header.Name), cmp.Compare(a.key.ID, b.key.ID))
	})
	return t, all, nil
}

// load asks all nodes for the objects of a family, or with remote.Inodes for all
// inodes. It records the nodes that do not answer in t.absent, and fails if none
// answers.
func (t *trash) load(ctx context.Context, family sheep.FamilyID) ([]proto.TrashEntry, error) {
	type answer struct {
		addr    string
		entries []proto.TrashEntry
		err     error
	}
	var all []proto.TrashEntry
	t.absent = nil
	for a := range remote.Ordered(slices.Values(t.s.nodes.Nodes), queryWidth, func(n sheep.Node) answer {
		a := answer{addr: remote.Address(n)}
		a.entries, a.err = t.s.Trash(ctx, a.addr, family)
		return a
	}) {
		switch {
		case remote.Result(a.err) == proto.ResultInvalid || remote.Result(a.err) == proto.ResultVersion:
			return nil, fail(ExitFailure, "The sheep at %s has no trash: it is of another version", a.addr)
		case a.err != nil:
			t.absent = append(t.absent, a.addr)
			t.s.warn("The trash of %s cannot be read: %s", a.addr, remote.Text(a.err))
			continue
		}
		all = append(all, a.entries...)
		for _, e := range a.entries {
			if c := (trashCopy{a.addr, e.Epoch}); !slices.Contains(t.copies[e.TrashKey], c) {
				t.copies[e.TrashKey] = append(t.copies[e.TrashKey], c)
			}
		}
	}
	if len(t.absent) == len(t.s.nodes.Nodes) {
		return nil, fail(ExitSystem, "No node tells what is in its trash")
	}
	for _, copies := range t.copies {
		slices.SortStableFunc(copies, func(a, b trashCopy) int { return cmp.Compare(b.epoch, a.epoch) })
	}
	t.whole[family] = true
	return all, nil
}

// awaitReclaimed waits until the deletions that wanted selects have moved all their objects
// to the trash. Large VDIs do that in the background.
func (s *session) awaitReclaimed(ctx context.Context, all []*deletion, wanted func(*deletion) bool) error {
	for _, d := range all {
		if !d.reclaiming || !wanted(d) {
			continue
		}
		s.hint("Waiting for the objects of %s to reach the trash", d.header.Name)
		for d.reclaiming {
			if err := s.app.env.Pause(ctx, time.Second); err != nil {
				return err
			}
			if err := d.lookAtInode(ctx); err != nil {
				return requestFailed(err)
			}
		}
	}
	return nil
}

// open reads the header from the trash.
func (d *deletion) open(ctx context.Context) error {
	b := make([]byte, proto.InodeHeaderSize)
	err := d.Read(ctx, sheep.Ref{ID: d.key.ID}, b, 0)
	if err == nil {
		d.header, err = proto.DecodeInodeHeader(b)
	}
	if err != nil {
		return err
	}
	_ = d.lookAtInode(ctx) // the trash can be read without the live inode
	return nil
}

// lookAtInode reads the cluster's inode. It compares the creation times, because a new VDI
// may have reused the number. A missing inode is no error.
func (d *deletion) lookAtInode(ctx context.Context) error {
	now, err := d.trash.s.Header(ctx, d.key.ID.VDI())
	d.alive = err == nil && now.CreateTime == d.header.CreateTime
	d.reclaiming = d.alive && now.Reclaiming()
	if sheep.IsAny(err, sheep.ErrNoObject, sheep.ErrNoVDI) {
		return nil
	}
	return err
}

// Read fills p from an object of the deleted VDI. It tries the copies in the trash, the
// newest first. Then it tries the live object, which a snapshot or a clone may still use.
func (d *deletion) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	t, key := d.trash, proto.TrashKey{Family: d.key.Family, ID: ref.ID}
	if len(t.copies[key]) == 0 && !t.whole[key.Family] {
		if _, err := t.load(ctx, key.Family); err != nil {
			return err
		}
	}
	failure := fmt.Errorf("object %v: %w", ref.ID, sheep.ErrNoObject)
	for _, c := range t.copies[key] {
		err := t.s.ReadTrash(ctx, c.addr, key, ref.ID.Size(d.header.BlockShift), p, off)
		if err == nil {
			return nil
		}
		failure = err
	}
	if d.alive && ref.ID != d.key.ID {
		return t.s.Cluster.Read(ctx, ref.ID, p, off)
	}
	return failure
}

// objects returns the data objects that the VDI had, ascending by index.
func (d *deletion) objects(ctx context.Context) (ids []sheep.ObjectID, err error) {
	v, err := d.header.Summary()
	if err != nil {
		return nil, err
	}
	v.ID = d.key.ID.VDI()
	if v.Hyper {
		for e, err := range inode.NewTree(d, v).InUse(ctx) {
			if err != nil {
				return nil, err
			}
			ids = append(ids, sheep.DataObject(e.VDI, e.Index))
		}
		return ids, nil
	}
	slots, err := remote.Slots(&d.header)
	if err != nil {
		return nil, err
	}
	err = inode.ReadMap(ctx, d, v, 0, uint32(slots), func(page inode.MapPage) error {
		for i := range page.Len() {
			if owner := page.Owner(i); owner != 0 {
				ids = append(ids, sheep.DataObject(owner, page.First+uint32(i)))
			}
		}
		return nil
	})
	return ids, err
}

// needs returns all objects that a restore reads: the data, the leaves of the map, and the inode.
func (d *deletion) needs(ctx context.Context) ([]sheep.ObjectID, error) {
	ids, err := d.objects(ctx)
	var leaves []sheep.ObjectID
	if err == nil && d.header.Hyper() {
		leaves, err = inode.NewTree(d, sheep.VDI{ID: d.key.ID.VDI(), Hyper: true}).Nodes(ctx)
	}
	return append(append(ids, leaves...), d.key.ID), err
}

// id returns a short code that distinguishes deletions of the same name.
func (d *deletion) id() string {
	return fmt.Sprintf("%08x", crc32.ChecksumIEEE(d.key.Append(nil)))
}

// is reports whether arg selects the deletion. arg is NAME@DELETION, or NAME with an
// optional snapshot v.
func (d *deletion) is(arg string, v remote.Version) bool {
	if d.header.Name != arg {
		name, id, ok := cutLast(arg, "@")
		return ok && name == d.header.Name && id == d.id()
	}
	return v.Working() || d.header.Snapshot() && (v.ID == d.header.SnapID || v.Tag != "" && v.Tag == d.header.Tag)
}

func cutLast(s, sep string) (before, after string, ok bool) {
	if i := strings.LastIndex(s, sep); i >= 0 {
		return s[:i], s[i+len(sep):], true
	}
	return s, "", false
}

// gone returns the failure for an unreadable object. It names the absent nodes,
// because their trash may hold the object.
func (d *deletion) gone(id sheep.ObjectID, err error) *failure {
	f := failed(err, "Object %v of %s is not there any more: %s", id, d.header.Name, remote.Text(err))
	if !errors.Is(err, sheep.ErrNoObject) {
		f = failed(err, "Failed to read object %v of %s: %s", id, d.header.Name, remote.Text(err))
	}
	if len(d.trash.absent) > 0 {
		f.and("Try again when %s can be reached", strings.Join(d.trash.absent, ", "))
	}
	return f
}
