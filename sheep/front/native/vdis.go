package native

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/front/audit"
	"sheepdog/sheep/rpc/proto"
)

// vdiReply answers a lookup or creation.
func (d *Daemon) vdiReply(r *Request, v sheep.VDI, err error) {
	if err != nil {
		d.fail(r, err)
		return
	}
	copies, _ := v.Policy.Wire()
	r.Reply(proto.Response{Body: proto.VDIReply{VDI: v.ID, Copies: copies, BlockShift: v.BlockShift}.Body()})
}

// newVDI serves NEW_VDI.
func (d *Daemon) newVDI(r *Request) {
	b := proto.DecodeVDIBody(r.Header.Body)
	v, err := d.Operations.Create(r.Ctx, r.Caller.Client, proto.Text(r.Data), b)
	d.auditCreation(r, b, v, err)
	d.vdiReply(r, v, err)
}

// snapshotVDI serves SNAPSHOT_VDI.
func (d *Daemon) snapshotVDI(r *Request) {
	name, tag, err := proto.DecodeLookup(r.Data)
	if err != nil {
		d.fail(r, err)
		return
	}
	v, err := d.Operations.Snapshot(r.Ctx, name, tag, proto.DecodeVDIBody(r.Header.Body))
	r.event(audit.Snapshot, name, v.ID, err, "tag", tag).Log(d.Log)
	d.vdiReply(r, v, err)
}

// renumberVDI serves RENUMBER_VDI.
func (d *Daemon) renumberVDI(r *Request) {
	name, _, err := proto.DecodeLookup(r.Data)
	if err == nil {
		b := proto.DecodeVDIBody(r.Header.Body)
		err = d.Operations.Renumber(r.Ctx, name, b.SnapID, b.Copies)
	}
	d.finish(r, err)
}

// delVDI serves DEL_VDI.
func (d *Daemon) delVDI(r *Request) {
	v, err := named(r, d.Operations.Delete)
	d.auditDeletion(r, v.ID, err)
	d.vdiReply(r, sheep.VDI{ID: v.ID}, err) // the answer has only the number
}

// getVDIInfo serves GET_VDI_INFO.
func (d *Daemon) getVDIInfo(r *Request) {
	v, err := d.lookup(r)
	d.vdiReply(r, v, err)
}

func (d *Daemon) lookup(r *Request) (sheep.VDI, error) { return named(r, d.Operations.Lookup) }

// named calls fn with the name, tag and snapshot id of a request.
func named(r *Request, fn func(ctx context.Context, name, tag string, snapID uint32) (sheep.VDI, error)) (sheep.VDI, error) {
	name, tag, err := proto.DecodeLookup(r.Data)
	if err != nil {
		return sheep.VDI{}, err
	}
	return fn(r.Ctx, name, tag, proto.DecodeVDIBody(r.Header.Body).SnapID)
}

// lockVDI serves LOCK_VDI. It looks the VDI up, and attaches the client to it. An exclusive open
// settles an earlier write loss, because the lost writes were not this client's.
func (d *Daemon) lockVDI(r *Request) {
	b := proto.DecodeVDIBody(r.Header.Body)
	v, err := d.lookup(r)
	switch {
	case err != nil:
	case !v.Snapshot && (b.Type == proto.LockNormal || b.Type == proto.LockSession || b.Type == proto.LockCommand):
		if err = d.attach(r, v.Name, b); err == nil {
			v, err = d.lookup(r) // the name may have got a new head meanwhile
		}
	case d.Cluster.View().Settings.Flags&cluster.FlagLocks != 0:
		if v, err = d.lock(r, v); err == nil {
			d.auditLock(r, v)
		}
	}
	if err == nil {
		d.opened.note(v.ID)
	}
	if loss := d.Cluster.PossibleLoss(v.ID); err == nil && loss.Since != 0 && b.Type != proto.LockShared && b.Type != proto.LockCommand {
		err = d.Cluster.AckLoss(r.Ctx, v.ID, loss)
	}
	d.vdiReply(r, v, err)
}

// lock takes the lock of a snapshot, or a share of the lock of a head, and returns v. If the
// name gets a new head meanwhile, lock returns that head, locked.
func (d *Daemon) lock(r *Request, v sheep.VDI) (sheep.VDI, error) {
	want, err := d.lockRequest(r)
	if err != nil {
		return v, err
	}
	for {
		if err := d.Cluster.Lock(r.Ctx, v.ID, want); err != nil {
			return v, err
		}
		now, err := d.lookup(r)
		if err == nil && now.ID == v.ID {
			return now, nil
		}
		if e := d.Cluster.Unlock(r.Ctx, v.ID, want.Shared, d.Hello.Node); e != nil {
			return v, e
		}
		if err != nil {
			return v, err
		}
		v = now
	}
}

// setLocks serves SET_LOCKS.
func (d *Daemon) setLocks(r *Request) {
	on := binary.LittleEndian.Uint32(r.Data)
	if on > 1 {
		invalid(d, r)
		return
	}
	d.finish(r, d.Cluster.SetLocks(r.Ctx, on == 1))
}

// lockRequest returns what lock a client asks for.
func (d *Daemon) lockRequest(r *Request) (want cluster.LockRequest, err error) {
	want.Client = r.Caller.Client
	b := proto.DecodeVDIBody(r.Header.Body)
	switch b.Type {
	case proto.LockNormal:
	case proto.LockShared:
		want.Shared = true
	case proto.LockSession:
		want.Client.Kind = sheep.KindSheepfs // the only user of this type
		want.Writer = b.Size
		want.Session = r.Session.number(d.Cluster.NewSession)
	case proto.LockCommand:
		want.Client.Kind = sheep.KindCommand
		want.Session = r.Session.number(d.Cluster.NewSession)
	default:
		err = fmt.Errorf("%w: lock type %d", sheep.ErrVDILocked, b.Type)
	}
	return want, err
}

// releaseVDI serves RELEASE_VDI. It flushes first and reports a failed flush, because the
// client has no other way to learn of it.
func (d *Daemon) releaseVDI(r *Request) {
	b := proto.DecodeVDIBody(r.Header.Body)
	if b.Type == proto.LockCommand {
		err := r.Session.disks.close(r.Ctx, true, func(who sheep.Initiator) bool { return who.Kind == sheep.KindCommand })
		if r.Session.locking() != 0 {
			err = errors.Join(err, d.endSession(r.Ctx, r.Session))
		}
		d.finish(r, err)
		return
	}
	if b.Base == 0 || b.Base >= sheep.MaxVDIs {
		succeed(d, r)
		return
	}
	var flushed error
	v, ok := d.Cluster.VDI(b.Base)
	if ok {
		flushed = d.flush(r, b.Base)
	}
	if err := d.release(r, v, b); err != nil {
		d.fail(r, err)
		return
	}
	d.flushed(r, flushed)
}

// release ends an attachment or a lock. v is the VDI b.Base, or zero if that is not known.
func (d *Daemon) release(r *Request, v sheep.VDI, b proto.VDIBody) error {
	if v.Name != "" && b.Type != proto.LockShared && (!v.Snapshot || b.Type == proto.LockSession) {
		return d.detach(r, v, b)
	}
	if d.closesOnly(r, b.Base) {
		return nil
	}
	was := d.Cluster.LockOf(b.Base)
	if err := d.Cluster.Unlock(r.Ctx, b.Base, b.Type == proto.LockShared, d.Hello.Node); err != nil {
		return err
	}
	d.auditUnlock(r, b.Base, was)
	return nil
}

// closesOnly reports whether a QEMU closes a disk whose lock now belongs to another
// client. That lock must stay. QEMU sends the disk's name; dog, which may break any lock,
// sends none.
func (d *Daemon) closesOnly(r *Request, id sheep.VDIID) bool {
	l := d.Cluster.LockOf(id)
	if len(r.Data) == 0 || l.State != sheep.Exclusive || l.Holder.Client == (sheep.Client{}) {
		return false
	}
	client := r.Caller.Client
	return l.Life != 0 || cluster.MachineOf(l.Holder.Client, l.Owner) != cluster.MachineOf(client, d.Hello.Node)
}

// readVDIs serves READ_VDIS.
func (d *Daemon) readVDIs(r *Request) { d.bitmap(r, d.Cluster.UsedBitmap) }

// readDelVDIs serves READ_DEL_VDIS.
func (d *Daemon) readDelVDIs(r *Request) { d.bitmap(r, d.Cluster.DeletedBitmap) }

// bitmap answers with a bitmap of VDI numbers. The client must ask for exactly its size.
func (d *Daemon) bitmap(r *Request, bitmap func() []byte) {
	if r.Header.Room() != sheep.MaxVDIs/8 {
		invalid(d, r)
		return
	}
	r.Reply(proto.Response{}, bitmap())
}

// getVDICopies serves GET_VDI_COPIES.
func (d *Daemon) getVDICopies(r *Request) {
	vdis := d.Cluster.VDIs()
	if len(vdis)*proto.VDIStateSize > int(r.Header.Room()) {
		d.fail(r, sheep.ErrBufferSmall)
		return
	}
	b := r.ReplyBuffer(len(vdis) * proto.VDIStateSize)[:0]
	for _, v := range vdis {
		b = proto.VDIStateOf(v, d.Cluster.LockOf(v.ID)).Append(b)
	}
	r.Reply(proto.Response{}, b)
}

// notifyVDIAdd serves NOTIFY_VDI_ADD, by which dog restores cluster snapshots.
func (d *Daemon) notifyVDIAdd(r *Request) {
	b := proto.DecodeVDIStateBody(r.Header.Body)
	policy, err := sheep.PolicyFromWire(b.Copies, b.CopyPolicy)
	if err == nil && (b.New == 0 || b.New >= sheep.MaxVDIs || b.Old >= sheep.MaxVDIs) {
		err = fmt.Errorf("%w: VDI number %x", sheep.ErrInvalid, uint32(b.New))
	}
	v, _ := d.Cluster.VDI(b.New)
	if err == nil && v.Snapshot && v.Name != "" && (v.Policy != policy || v.BlockShift != b.BlockShift || v.Parent != b.Old) {
		err = fmt.Errorf("add VDI %v, which is a snapshot of %q: %w", v.ID, v.Name, sheep.ErrReadOnly)
	}
	if err == nil {
		v.ID, v.Parent, v.Policy, v.BlockShift = b.New, b.Old, policy, b.BlockShift
		err = d.Cluster.AddVDI(r.Ctx, b.Old, v, b.SetBitmap)
	}
	d.finish(r, err)
}

// inodeCoherence serves INODE_COHERENCE.
func (d *Daemon) inodeCoherence(r *Request) {
	b := proto.DecodeCoherenceBody(r.Header.Body)
	d.finish(r, d.Cluster.Coherence(r.Ctx, b.VDI, b.Validate))
}

// checkpointCtl serves VDI_STATE_CHECKPOINT_CTL. There are no checkpoints: a joining node
// gets the locks from the cluster log.
func (d *Daemon) checkpointCtl(r *Request) {
	if proto.DecodeCheckpointBody(r.Header.Body).Get && d.Cluster.View().Settings.Flags&cluster.FlagLocks != 0 {
		d.fail(r, proto.ErrNoCheckpoint)
		return
	}
	succeed(d, r)
}
