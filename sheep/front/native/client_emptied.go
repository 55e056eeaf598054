package native

import (
	"slices"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// QEMU 5.2 deletes a snapshot in three steps. The first should empty the snapshot's map,
// but empties the disk's: qemu-img snapshot -d would destroy the disk. The other two steps
// delete the snapshot completely. So the server acknowledges the first step and ignores
// it.
//
// A discard also zeroes map slots, but looks different. It covers one slot, and uses a
// connection that QEMU opened before LOCK_VDI. The faulty step is the first request of a
// new connection. If the server mistakes a discard for it, the disk only keeps unused
// data.
//
// After another client has taken a snapshot, QEMU still addresses that snapshot until a
// write fails as read-only. It must not empty the snapshot either. Its discard is refused,
// and QEMU repeats it on the new head. dog and C's libraries do empty snapshots on
// purpose. They state a protocol version, and QEMU does not.

// opened records the time of each VDI's last LOCK_VDI.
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
func (o *clientOps) emptiesDisk(r *Request, id sheep.ObjectID, w *sheep.Write) bool {
	const byQEMU = proto.FlagCache | proto.FlagDirect
	s, f := r.Session, r.Header.Flags
	if !r.first && !s.emptying.Load() || f&byQEMU == 0 || f&proto.FlagTGT != 0 || r.Header.Seq != 0 || !clearsSlots(id, w) {
		return false
	}
	if len(w.Data) == proto.MapEntrySize && o.opened.since(id.VDI(), s.began) {
		return false
	}
	if v, ok := o.Cluster.VDI(id.VDI()); !ok || v.Snapshot && r.Header.Version != 0 {
		return false
	}
	if !s.emptying.Swap(true) {
		client := r.Caller.Client
		o.Log.Warn("a client empties a volume where it means to delete a snapshot, as qemu-img snapshot -d of QEMU 5.2 does: the volume is left as it is",
			"vdi", id.VDI(), "client", client)
	}
	return true
}

// discards reports whether a write is a discard. QEMU and our clients state no version for it,
// and tgt has its flag.
func discards(h *proto.Header, id sheep.ObjectID, w *sheep.Write) bool {
	return (h.Version == 0 || h.Flags&proto.FlagTGT != 0) && clearsSlots(id, w)
}

// clearsSlots reports whether w writes zeroes into the map of an inode.
func clearsSlots(id sheep.ObjectID, w *sheep.Write) bool {
	return isMapWrite(id, w) && !slices.ContainsFunc(w.Data, func(b byte) bool { return b != 0 })
}
