package native

import (
	"bytes"
	"context"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/rpc/proto"
)

// refreshSize is the length of the read with which a participant of a shared VDI reloads
// the inode.
const refreshSize = proto.MapEnd

// coherentRead refuses the read of an iSCSI target whose cached inode is invalid. It
// admits the read that reloads the inode; refresh then tells the caller to validate the
// share.
func (o *clientOps) coherentRead(f proto.Flags, b proto.ObjectBody, n int) (refresh bool, err error) {
	if f&proto.FlagTGT == 0 {
		return false, nil
	}
	state, shares := o.share(b.ID.VDI())
	if !shares {
		return false, nil
	}
	refresh = b.ID == sheep.InodeObject(b.ID.VDI()) && b.Off == 0 && n == refreshSize
	if state == sheep.ShareInvalidated && !refresh {
		return false, sheep.ErrInvalidated
	}
	return refresh && state != sheep.ShareShared, nil
}

// coherentWrite refuses the write of an iSCSI target whose cached inode is invalid. Before
// any client changes the map, it invalidates the inodes of the other participants.
func (o *clientOps) coherentWrite(ctx context.Context, f proto.Flags, id sheep.ObjectID, w *sheep.Write) error {
	if f&proto.FlagTGT != 0 {
		if state, _ := o.share(id.VDI()); state == sheep.ShareInvalidated {
			return sheep.ErrInvalidated
		}
	}
	if isMapWrite(id, w) {
		return o.announceMapWrite(ctx, id.VDI())
	}
	return nil
}

// announceMapWrite makes the other participants' inodes of a shared VDI stale.
func (o *clientOps) announceMapWrite(ctx context.Context, vdi sheep.VDIID) error {
	state, shares := o.share(vdi)
	if !shares || state == sheep.ShareModified {
		return nil
	}
	return o.Cluster.Locks().Coherence(ctx, vdi, false)
}

// confirmsMap reports whether an iSCSI target writes slots that the map has already.
//
// tgt writes the slot of each object that it has created. If a snapshot comes between the
// two, it would repeat the refused write at the snapshot for ever. The creation has entered
// the object before the snapshot, so the write has nothing left to do.
func (o *clientOps) confirmsMap(r *Request, id sheep.ObjectID, w *sheep.Write) bool {
	if r.Header.Flags&proto.FlagTGT == 0 || !isMapWrite(id, w) || w.Zero != 0 {
		return false
	}
	stored := make([]byte, len(w.Data))
	return o.front().Read(r.Ctx, r.ref(id), stored, w.Off) == nil && bytes.Equal(stored, w.Data)
}

// isMapWrite reports whether w changes slots of an inode's map and nothing else.
func isMapWrite(id sheep.ObjectID, w *sheep.Write) bool {
	return id.Kind() == sheep.KindInode && !w.Create && w.Len() > 0 &&
		w.Off >= proto.MapOffset && uint64(w.Off)+uint64(w.Len()) <= proto.MapEnd
}

// share returns the state of this node's share of the lock of vdi.
func (o *clientOps) share(vdi sheep.VDIID) (sheep.ShareState, bool) {
	if o.Cluster.View().Settings.Flags&cluster.FlagLocks == 0 {
		return 0, false
	}
	for _, p := range o.Cluster.Locks().LockOf(vdi).Participants {
		if p.Node.Addr == o.Hello.Node.Addr {
			return p.State, true
		}
	}
	return 0, false
}
