package server

import (
	"slices"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/proto"
)

// QEMU 5.2 deletes a snapshot in three steps. The first is to empty the map of the
// snapshot, but it takes that of the disk: qemu-img snapshot -d leaves a snapshot that is
// gone and a disk without content. The other two steps delete the snapshot with all that
// it has. So the first is answered, and not done.
//
// It can be told from a discard, which zeroes slots of the map, too. It begins a
// connection, which QEMU opens for it. Discards come on the connection that QEMU opened
// before it opened the disk with LOCK_VDI; and each is of one slot. Should a discard be
// taken for it all the same, the disk keeps what its guest does not need.
//
// If a snapshot has been taken through another client, QEMU takes the snapshot for the
// disk until a write is refused as read-only. It must not empty that either: a discard is
// refused, too, and then QEMU repeats it on the new head. dog and the libraries of C
// Sheepdog do mean the snapshot that they empty. They state a version, and QEMU none.

// opened is when VDIs were last opened with LOCK_VDI.
type opened struct {
	mu sync.Mutex
	at map[sheep.VDIID]time.Time // guarded by mu
}

func (o *opened) note(v sheep.VDIID) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.at == nil {
		o.at = make(map[sheep.VDIID]time.Time)
	}
	o.at[v] = time.Now()
}

// since reports whether v was opened after t.
func (o *opened) since(v sheep.VDIID, t time.Time) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.at[v].After(t)
}

// emptiesDisk reports whether a write is the first step of QEMU 5.2 when it deletes a
// snapshot.
func (d *Daemon) emptiesDisk(r *Request, id sheep.ObjectID, w *sheep.Write) bool {
	const byQEMU = proto.FlagCache | proto.FlagDirect
	s, f := r.Session, r.Header.Flags
	if !r.first && !s.emptying.Load() || f&byQEMU == 0 || f&proto.FlagTGT != 0 || r.Header.Seq != 0 || !clearsSlots(id, w) {
		return false
	}
	if len(w.Data) == proto.MapEntrySize && d.opened.since(id.VDI(), s.began) {
		return false
	}
	if v, ok := d.Cluster.VDI(id.VDI()); !ok || v.Snapshot && r.Header.Version != 0 {
		return false
	}
	if !s.emptying.Swap(true) {
		client := r.Caller.Client
		d.Log.Warn("a client empties a disk where it means to delete a snapshot, as qemu-img snapshot -d of QEMU 5.2 does: the disk is left as it is",
			"vdi", id.VDI(), "client", client)
	}
	return true
}

// discards reports whether a write is a discard of QEMU's.
func discards(h *proto.Header, id sheep.ObjectID, w *sheep.Write) bool {
	return h.Version == 0 && clearsSlots(id, w)
}

// clearsSlots reports whether w writes zeroes into the map of an inode.
func clearsSlots(id sheep.ObjectID, w *sheep.Write) bool {
	return isMapWrite(id, w) && !slices.ContainsFunc(w.Data, func(b byte) bool { return b != 0 })
}
