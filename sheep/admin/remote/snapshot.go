package remote

import (
	"context"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// tagOffset is where the tag lies in an inode.
const tagOffset = proto.LabelSize

// A SnapshotError is a failure of TakeSnapshot.
type SnapshotError struct {
	Tagging bool  // the tag could not be written; else the snapshot was refused
	Remains error // not nil if the working VDI still has the tag
	Err     error
}

func (e *SnapshotError) Error() string {
	what := "take the snapshot"
	if e.Tagging {
		what = "write the tag"
	}
	if e.Remains != nil {
		return fmt.Sprintf("%s: %s; the tag remains at the working VDI: %s", what, Text(e.Err), Text(e.Remains))
	}
	return fmt.Sprintf("%s: %s", what, Text(e.Err))
}

// Unwrap returns the cause.
func (e *SnapshotError) Unwrap() error { return e.Err }

// TakeSnapshot turns the working VDI h into a snapshot, and returns the number of the
// new working VDI. The tag may be empty. Our daemons do that in one step, C's in two.
// It ignores the end of ctx. An error is a *SnapshotError.
func (c *Cluster) TakeSnapshot(ctx context.Context, h *proto.InodeHeader, tag string) (sheep.VDIID, error) {
	ctx = context.WithoutCancel(ctx) // the caller must learn the outcome
	id, err := c.snapshot(ctx, h.Name, tag, proto.VDIBody{})
	switch {
	case Result(err) == proto.ResultInvalid:
		return c.tagAndFreeze(ctx, h, tag)
	case err != nil:
		return 0, &SnapshotError{Err: err}
	}
	return id, nil
}

// snapshot sends SNAPSHOT_VDI. With C's daemons the result is ResultInvalid.
func (c *Cluster) snapshot(ctx context.Context, name, tag string, b proto.VDIBody) (sheep.VDIID, error) {
	resp, _, err := c.Do(ctx, Request{Op: proto.OpSnapshotVDI, Body: b.Body(), Data: proto.AppendLookup(nil, name, tag)})
	if err != nil {
		return 0, err
	}
	return proto.DecodeVDIReply(resp.Body).VDI, nil
}

// Rollback replaces the working VDI by a clone of the snapshot h, and returns the
// number of the clone. The former working VDI becomes the snapshot with the id before,
// which the caller may delete. Our daemons give it the tag. before is 0 if the name had
// no working VDI. The name never loses its working VDI in between.
func (c *Cluster) Rollback(ctx context.Context, h *proto.InodeHeader, tag string) (id sheep.VDIID, before uint32, err error) {
	body := BodyLike(h, h.VDI)
	for {
		id, err = c.snapshot(ctx, h.Name, tag, body)
		if Result(err) == proto.ResultInvalid {
			body.SnapID = 1
			id, err = c.NewVDI(ctx, h.Name, body)
		}
		if err == nil {
			now, err := c.Header(ctx, id)
			if err != nil {
				return id, 0, err
			}
			return id, now.SnapID - 1, nil
		}
		if Result(err) != proto.ResultNoVDI {
			return 0, 0, err
		}
		body.SnapID = 0
		if id, err = c.NewVDI(ctx, h.Name, body); Result(err) != proto.ResultVDIExists { // else another client has just created it
			return id, 0, err
		}
	}
}

// InsertSnapshot gives name a new snapshot with the content of the snapshot base, and
// returns its id. The working VDI keeps its content but gets a new number. Its former
// self becomes the snapshot before, which the caller may delete.
//
// Our daemons do that in one step. With C's daemons the working VDI has the content of
// base between two steps. If the second fails, InsertSnapshot returns before with the
// error, so that the user can roll back.
func (c *Cluster) InsertSnapshot(ctx context.Context, name string, base *proto.InodeHeader) (inserted, before uint32, err error) {
	body := BodyLike(base, base.VDI)
	body.SnapID = 1
	id, err := c.snapshot(ctx, name, "", body)
	if Result(err) == proto.ResultInvalid {
		return c.insertInSteps(ctx, name, body)
	}
	if err != nil {
		return 0, 0, err
	}
	head, err := c.Header(ctx, id)
	if err != nil {
		return 0, 0, err
	}
	former, err := c.Header(ctx, head.Parent)
	if err != nil {
		return 0, 0, err
	}
	return head.SnapID - 1, former.SnapID, nil
}

func (c *Cluster) insertInSteps(ctx context.Context, name string, body proto.VDIBody) (inserted, before uint32, err error) {
	id, err := c.NewVDI(ctx, name, body)
	if err != nil {
		return 0, 0, err
	}
	made, err := c.Header(ctx, id)
	if err != nil {
		return 0, 0, err
	}
	before = made.SnapID - 1
	id, err = c.Lookup(ctx, name, Version{ID: before})
	if err != nil {
		return 0, before, err
	}
	former, err := c.Header(ctx, id)
	if err != nil {
		return 0, before, err
	}
	body.Size, body.Base, body.BlockShift = former.Size, former.VDI, former.BlockShift
	body.Copies, body.CopyPolicy = former.Copies, former.CopyPolicy
	if _, err = c.NewVDI(ctx, name, body); err != nil {
		return 0, before, err
	}
	return made.SnapID, before, nil
}

// Renumber gives the n newest VDIs of name the snapshot ids from deleted on. That is the
// id of a snapshot that Rollback or InsertSnapshot has made, and the caller has deleted.
// It returns false if the ids stay: with C's daemons, or after another client's snapshot.
func (c *Cluster) Renumber(ctx context.Context, name string, deleted uint32, n uint8) (bool, error) {
	body := proto.VDIBody{SnapID: deleted, Copies: n}
	_, _, err := c.Do(ctx, Request{Op: proto.OpRenumberVDI, Body: body.Body(), Data: proto.AppendLookup(nil, name, "")})
	if r := Result(err); r == proto.ResultInvalid || r == proto.ResultAgain {
		return false, nil
	}
	return err == nil, err
}

// tagAndFreeze is TakeSnapshot for C's daemons: it writes the tag, then asks for the
// snapshot. It clears the tag only after a refusal. Without an answer the snapshot may
// exist.
func (c *Cluster) tagAndFreeze(ctx context.Context, h *proto.InodeHeader, tag string) (sheep.VDIID, error) {
	inode, label := sheep.InodeObject(h.VDI), proto.Label(tag)
	if err := c.Write(ctx, inode, label[:], tagOffset, 0); err != nil {
		return 0, &SnapshotError{Tagging: true, Err: err}
	}
	body := BodyLike(h, h.VDI)
	body.SnapID = 1
	id, err := c.NewVDI(ctx, h.Name, body)
	if err == nil {
		return id, nil
	}
	failure := &SnapshotError{Err: err}
	if Result(err) != proto.ResultSuccess && tag != "" { // an answer: the VDI is still the working one
		var none [proto.LabelSize]byte
		failure.Remains = c.Write(ctx, inode, none[:], tagOffset, 0)
	}
	return 0, failure
}
