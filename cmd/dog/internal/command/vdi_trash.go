package command

import (
	"context"
	"fmt"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/blockdev"
	"sheepdog/sheep/proto"
	"sheepdog/sheep/remote"
	"sheepdog/sheep/size"
)

// A trashRow is a deleted VDI of the listing; its JSON form is fixed.
type trashRow struct {
	Name       string `json:"name"`
	SnapshotID uint32 `json:"snapshot_id"` // 0 for a working VDI
	Tag        string `json:"tag"`
	Size       uint64 `json:"size"`
	Used       uint64 `json:"used"`     // bytes of its own objects
	Shared     uint64 `json:"shared"`   // with snapshots and clones
	Deleted    int64  `json:"deleted"`  // seconds since 1970
	Until      int64  `json:"until"`    // latest expiry, in seconds since 1970
	Deletion   string `json:"deletion"` // distinguishes deletions of one name
	ID         string `json:"vdi_id"`   // hexadecimal
}

func (d *deletion) row(ctx context.Context) (trashRow, error) {
	h := &d.header
	row := trashRow{
		Name: h.Name, Tag: h.Tag, Size: h.Size, Deleted: d.removed.Unix(), Until: d.until.Unix(),
		Deletion: d.id(), ID: d.key.ID.VDI().String(),
	}
	if h.Snapshot() {
		row.SnapshotID = h.SnapID
	}
	ids, err := d.objects(ctx)
	for _, id := range ids {
		if id.VDI() == d.key.ID.VDI() {
			row.Used += 1 << h.BlockShift
		} else {
			row.Shared += 1 << h.BlockShift
		}
	}
	return row, err
}

// vdiTrashList lists deleted VDIs that can be restored.
func vdiTrashList(ctx context.Context, s *session) error {
	_, all, err := s.openTrash(ctx)
	if err != nil {
		return err
	}
	rows := []trashRow{}
	if !s.opts.raw && !s.opts.json {
		s.print("  Name        Id    Size    Used  Shared  Deleted              Kept until           Deletion  Tag\n")
	}
	for _, d := range all {
		if len(s.args) > 0 && !d.is(s.name(), s.opts.snapshot) {
			continue
		}
		row, err := d.row(ctx)
		if err != nil {
			s.warn("Failed to read the map of %s, deletion %s: %s", row.Name, row.Deletion, remote.Text(err))
		}
		flag := " "
		if row.SnapshotID != 0 {
			flag = "s"
		}
		const minute = "2006-01-02 15:04:05"
		switch zone := s.app.env.Location; {
		case s.opts.json:
			rows = append(rows, row)
		case s.opts.raw:
			if flag == " " {
				flag = "="
			}
			s.print("%s %s %d %d %d %d %d %d %s %s\n", flag, escape(row.Name), row.SnapshotID, row.Size, row.Used, row.Shared,
				row.Deleted, row.Until, row.Deletion, row.Tag)
		default:
			s.print("%s %-8s %5d %7s %7s %7s  %s  %s  %s  %s\n", flag, row.Name, row.SnapshotID,
				size.Human(row.Size), size.Human(row.Used), size.Human(row.Shared),
				d.removed.In(zone).Format(minute), d.until.In(zone).Format(minute), row.Deletion, row.Tag)
		}
	}
	if s.opts.json {
		return s.writeJSON(rows)
	}
	return nil
}

// vdiTrashPurge frees the space of one deleted VDI, or without arguments of all.
func vdiTrashPurge(ctx context.Context, s *session) error {
	if len(s.args) == 0 {
		if s.opts.hasSnapshot {
			return badUsage("Please name the VDI whose snapshot is to be purged")
		}
		if !s.opts.force {
			if err := s.confirm("Nothing that was deleted can be restored after this.  Continue? [yes/no]: "); err != nil {
				return err
			}
		}
		return s.purgeAll(ctx)
	}
	t, all, err := s.openTrash(ctx)
	if err != nil {
		return err
	}
	purged := func(d *deletion) bool { return d.is(s.name(), s.opts.snapshot) }
	if !slices.ContainsFunc(all, purged) {
		return s.notInTrash()
	}
	return t.purge(ctx, all, purged)
}

// purgeAll empties the trashes of all nodes.
func (s *session) purgeAll(ctx context.Context) error {
	if _, all, err := s.openTrash(ctx); err == nil { // nodes that answer are purged in any case
		if err := s.awaitReclaimed(ctx, all, func(*deletion) bool { return true }); err != nil {
			return err
		}
	}
	var failure error
	for _, n := range s.nodes.Nodes {
		entries, err := s.Trash(ctx, remote.Address(n), remote.Everything)
		if err == nil {
			keys := make([]proto.TrashKey, len(entries))
			for i, e := range entries {
				keys[i] = e.TrashKey
			}
			err = s.PurgeTrash(ctx, remote.Address(n), keys)
		}
		if err != nil {
			failure = failed(err, "Failed to empty the trash of %v: %s", n, remote.Text(err))
			s.warn("%v", failure)
		}
	}
	if failure != nil {
		return quiet(ExitSystem)
	}
	return nil
}

func (s *session) notInTrash() *failure {
	return fail(ExitFailure, "%s is not in the trash: see '%s vdi trash list'", s.describe(0), s.app.env.Program)
}

// purge removes the deletions that purged selects. VDIs of one family share objects,
// so it keeps each object that another deletion still needs. If it cannot read the map
// of such a deletion, it removes nothing.
func (t *trash) purge(ctx context.Context, all []*deletion, purged func(*deletion) bool) error {
	needed := make(map[proto.TrashKey]bool)
	families := make(map[sheep.FamilyID]bool)
	for _, d := range all {
		if purged(d) {
			families[d.key.Family] = true
		}
	}
	if err := t.s.awaitReclaimed(ctx, all, func(d *deletion) bool { return families[d.key.Family] }); err != nil {
		return err
	}
	for _, d := range all {
		if purged(d) || !families[d.key.Family] {
			continue
		}
		ids, err := d.needs(ctx)
		if err != nil {
			return failed(err, "Failed to read the map of %s, deletion %s, which may need the same objects: %s", d.header.Name, d.id(), remote.Text(err))
		}
		for _, id := range ids {
			needed[proto.TrashKey{Family: d.key.Family, ID: id}] = true
		}
	}
	for family := range families {
		if _, err := t.load(ctx, family); err != nil {
			return err
		}
	}
	byNode := make(map[string][]proto.TrashKey)
	for key, copies := range t.copies {
		if !families[key.Family] || needed[key] {
			continue
		}
		for _, c := range copies {
			byNode[c.addr] = append(byNode[c.addr], key)
		}
	}
	for addr, keys := range byNode {
		if err := t.s.PurgeTrash(ctx, addr, keys); err != nil {
			return failed(err, "Failed to empty the trash of %s: %s", addr, remote.Text(err))
		}
	}
	if len(t.absent) > 0 {
		return fail(ExitSystem, "What is in the trash of nodes that cannot be reached stays there until it is too old")
	}
	return nil
}

// vdiTrashRestore copies a deleted VDI into a new one. It first checks that all
// objects are still there.
func vdiTrashRestore(ctx context.Context, s *session) error {
	_, all, err := s.openTrash(ctx)
	if err != nil {
		return err
	}
	d, err := s.choose(all)
	if err != nil {
		return err
	}
	target := d.header.Name
	if len(s.args) > 1 {
		target = s.args[1]
	}
	if err := checkName(target); err != nil {
		return err
	}
	if err := s.awaitReclaimed(ctx, all, func(other *deletion) bool { return other.key.Family == d.key.Family }); err != nil {
		return err
	}
	ids, err := d.check(ctx)
	if err != nil {
		return err.(*failure).and("Nothing was changed")
	}
	id, err := s.restoreByDraft(ctx, d, target, ids)
	if err != nil {
		return err
	}
	s.printID(id, "VDI ID of the restored VDI: %x\n")
	return nil
}

// restoreByDraft restores a VDI that is complete as soon as it exists.
func (s *session) restoreByDraft(ctx context.Context, d *deletion, target string, ids []sheep.ObjectID) (sheep.VDIID, error) {
	switch _, err := s.Lookup(ctx, target, remote.Version{}); {
	case err == nil:
		return 0, fail(ExitFailure, "Failed to create VDI %s: %v", target, proto.ResultVDIExists).
			and("Choose another name: '%s vdi trash restore %s@%s NEWNAME'", s.app.env.Program, d.header.Name, d.id())
	case !missing(err):
		return 0, openFailed(target, remote.Version{}, err)
	}
	fill := func(draft *proto.InodeHeader) error { return s.refill(ctx, d, draft.Name, ids) }
	return s.createByDraft(ctx, target, remote.BodyLike(&d.header, 0), fill)
}

// createByDraft lets fill build the content in a draft, and then clones the draft as
// target. So target is complete as soon as it exists.
func (s *session) createByDraft(ctx context.Context, target string, body proto.VDIBody, fill func(draft *proto.InodeHeader) error) (sheep.VDIID, error) {
	draft, err := s.createDraft(ctx, target, body)
	if err != nil {
		return 0, err
	}
	var id, rest sheep.VDIID // rest is the draft's working VDI after the snapshot
	err = fill(draft)
	ctx = context.WithoutCancel(ctx) // nothing is to be left half done
	if err == nil {
		rest, err = s.takeSnapshot(ctx, draft, "")
	}
	if err == nil {
		body.Base = draft.VDI
		if id, err = s.NewVDI(ctx, target, body); err != nil {
			err = failed(err, "Failed to create VDI %s: %s", target, remote.Text(err))
		}
	}
	left := s.deleteDraft(ctx, draft)
	switch {
	case err != nil:
		return 0, s.undone(ctx, draft.Name, left, err, draft.VDI, rest)
	case left != nil:
		return 0, fail(ExitFailure, "%s is restored", target).and("%s is left over: delete it (%v)", draft.Name, left)
	}
	return id, nil
}

// choose returns the latest deletion that the arguments select. A bare name never
// selects a snapshot.
func (s *session) choose(all []*deletion) (*deletion, error) {
	snapshots := false
	for _, d := range all {
		if !d.is(s.name(), s.opts.snapshot) {
			continue
		}
		if d.header.Name != s.name() || s.opts.hasSnapshot || !d.header.Snapshot() {
			return d, nil
		}
		snapshots = true
	}
	if snapshots {
		return nil, fail(ExitFailure, "Of %s only snapshots are in the trash: choose one with -s, see '%s vdi trash list'", s.name(), s.app.env.Program)
	}
	return nil, s.notInTrash()
}

// check returns the data objects of a deleted VDI. It fails if one is neither in the
// trash nor readable in the cluster.
func (d *deletion) check(ctx context.Context) ([]sheep.ObjectID, error) {
	t := d.trash
	if _, err := t.load(ctx, d.key.Family); err != nil {
		return nil, err
	}
	ids, err := d.objects(ctx)
	if err != nil {
		return nil, failed(err, "Failed to read the map of %s: %s", d.header.Name, remote.Text(err))
	}
	type answer struct {
		id  sheep.ObjectID
		err error
	}
	for a := range remote.Ordered(slices.Values(ids), transferWidth, func(id sheep.ObjectID) answer {
		if len(t.copies[proto.TrashKey{Family: d.key.Family, ID: id}]) > 0 {
			return answer{id, nil}
		}
		return answer{id, d.Read(ctx, sheep.Ref{ID: id}, make([]byte, 1), 0)}
	}) {
		if a.err != nil {
			return nil, d.gone(a.id, a.err)
		}
	}
	return ids, nil
}

// refill copies the objects of a deleted VDI into target, and flushes.
func (s *session) refill(ctx context.Context, d *deletion, target string, ids []sheep.ObjectID) error {
	release, err := s.lock(ctx, target, remote.Version{}, false)
	if err != nil {
		return err
	}
	defer release()
	disk, err := s.disk(ctx, target, remote.Version{})
	if err != nil {
		return err
	}
	h := &d.header
	bar := s.newProgress(s.app.env.Stderr, s.app.env.StderrWidth, uint64(len(ids))<<h.BlockShift, size.Human)
	defer bar.finish()
	type part struct {
		id  sheep.ObjectID
		off uint32
		n   uint32
		err *failure
	}
	parts := func(yield func(part) bool) {
		for _, id := range ids {
			for off := uint64(0); off < 1<<h.BlockShift; off += writePiece {
				if !yield(part{id: id, off: uint32(off), n: uint32(min(writePiece, 1<<h.BlockShift-off))}) {
					return
				}
			}
		}
	}
	for p := range remote.Ordered(parts, fillWidth, func(p part) part {
		p.err = d.copyPart(ctx, disk, p.id, p.off, p.n)
		return p
	}) {
		if p.err != nil {
			return also(p.err, "Failed to restore %s", h.Name)
		}
		bar.add(uint64(p.n))
	}
	if err := disk.Close(ctx); err != nil { // which flushes
		return diskFailed(err, h, "Failed to write object %v: %s")
	}
	return nil
}

// copyPart copies n bytes at off of an object to their place on disk. It omits bytes
// beyond the end of the VDI.
func (d *deletion) copyPart(ctx context.Context, disk *blockdev.Disk, id sheep.ObjectID, off, n uint32) *failure {
	if ctx.Err() != nil {
		return interrupted()
	}
	h := &d.header
	at := uint64(id.Index())<<h.BlockShift + uint64(off)
	p := make([]byte, min(uint64(n), h.Size-min(at, h.Size)))
	if len(p) == 0 {
		return nil
	}
	if err := d.Read(ctx, sheep.Ref{ID: id}, p, off); err != nil {
		return d.gone(id, err)
	}
	if err := disk.WriteAt(ctx, p, at, false); err != nil {
		return diskFailed(err, h, "Failed to write object %v: %s")
	}
	return nil
}

// undone finishes a restore that failed with cause. The caller has tried to delete the
// partial VDI name, and left is the error of that. undone purges the VDIs in made from
// the trash, so that nobody restores a partial disk later.
func (s *session) undone(ctx context.Context, name string, left, cause error, made ...sheep.VDIID) error {
	f, ok := cause.(*failure)
	if !ok {
		f = failed(cause, "Failed to restore %s: %s", name, remote.Text(cause))
	}
	if left != nil {
		return f.and("%s is incomplete: delete it (%s)", name, remote.Text(left))
	}
	t, all, err := s.openTrash(ctx)
	if err == nil {
		err = t.purge(ctx, all, func(d *deletion) bool {
			id := d.key.ID.VDI()
			return slices.Contains(made, id) && d == latest(all, id)
		})
	}
	if err != nil {
		f.and("What had been restored is in the trash: %s", fmt.Sprint(err))
	}
	return f.and("Nothing was changed")
}

// latest returns the last deletion of the VDI with the number.
func latest(all []*deletion, id sheep.VDIID) *deletion {
	i := slices.IndexFunc(all, func(d *deletion) bool { return d.key.ID.VDI() == id })
	if i < 0 {
		return nil
	}
	return all[i]
}
