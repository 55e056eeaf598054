package native

import (
	"context"
	"encoding/binary"

	"sheepdog/sheep"
	"sheepdog/sheep/front/audit"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/wire"
	"sheepdog/sheep/volume/inode"
)

// event describes what the client of r has done to a disk. The caller has not answered r yet.
func (r *Request) event(action audit.Action, name string, id sheep.VDIID, err error, details ...any) audit.Event {
	client := r.Caller.Client
	switch b := proto.DecodeVDIBody(r.Header.Body); {
	case r.Header.Flags.Has(proto.FlagSheepfs):
		client.Kind = sheep.KindSheepfs
	case r.Header.Op == proto.OpLockVDI && b.Type == proto.LockSession:
		client.Kind = b.SessionKind()
	}
	return audit.Event{Action: action, Name: name, VDI: id, Client: client, Details: append(r.conn.identity(), details...), Err: err}
}

// identity returns the keys and values that say who the client is.
func (c *conn) identity() (who []any) {
	role := c.pass.Role().String()
	if c.pass.Role() == sheep.RoleNode && c.session.peer.Load() == nil {
		role = "anybody" // an open node gives this role without a proof
	}
	who = []any{"role", role}
	if cred := wire.PeerCredentials(c.nc); cred != nil {
		who = append(who, "uid", cred.Uid, "pid", cred.Pid)
	}
	return who
}

// auditCreation logs a NEW_VDI, which may be a snapshot or a clone.
func (o *clientOps) auditCreation(r *Request, b proto.VDIBody, made sheep.VDI, err error) {
	action, details := audit.Create, []any{"size", b.Size}
	switch {
	case b.SnapID != 0:
		action, details = audit.Snapshot, []any{"base", b.Base}
	case b.Base != 0:
		action, details = audit.Clone, []any{"base", b.Base}
	}
	r.event(action, proto.Text(r.Data), made.ID, err, details...).Log(o.Log)
}

// auditDeletion logs a DEL_VDI.
func (o *clientOps) auditDeletion(r *Request, id sheep.VDIID, err error) {
	name, tag, _ := proto.DecodeLookup(r.Data) // err has a failure
	e := r.event(audit.Delete, name, id, err)
	if tag != "" {
		e.Details = append(e.Details, "tag", tag)
	}
	if snapID := proto.DecodeVDIBody(r.Header.Body).SnapID; snapID != 0 {
		e.Details = append(e.Details, "snapshot", snapID)
	}
	e.Log(o.Log)
}

// auditedWrite writes an object. The protocol has no request for a resize, a restore or the
// first steps of a deletion: the client writes the inode. QEMU also rewrites headers whose size
// stays, so auditedWrite compares the sizes.
func (o *clientOps) auditedWrite(r *Request, id sheep.ObjectID, w *sheep.Write) error {
	const sizeLen = 8
	if w.Zero == 0 && beginsDeletion(&r.Header, id, w) {
		err := o.front().Write(r.Ctx, r.ref(id), w)
		v, _ := o.Cluster.VDI(id.VDI())
		r.event(audit.Delete, v.Name, v.ID, err, "objects", len(w.Data)/proto.MapEntrySize).Log(o.Log)
		return err
	}
	if id.Kind() != sheep.KindInode || w.Off > inode.SizeField || int(w.Off)+len(w.Data) < inode.SizeField+sizeLen {
		return o.front().Write(r.Ctx, r.ref(id), w)
	}
	action, before := audit.Create, make([]byte, sizeLen)
	if !w.Create {
		action = audit.Resize
		if o.front().Read(r.Ctx, r.ref(id), before, inode.SizeField) != nil {
			clear(before) // a needless line is better than a missing one
		}
	}
	err := o.front().Write(r.Ctx, r.ref(id), w)
	if size := binary.LittleEndian.Uint64(w.Data[inode.SizeField-w.Off:]); size > binary.LittleEndian.Uint64(before) {
		v, _ := o.Cluster.VDI(id.VDI())
		r.event(action, v.Name, id.VDI(), err, "size", size).Log(o.Log)
	}
	return err
}

// auditLock logs a lock that the client has got. If the lock ends with the session, the
// session keeps the line for that moment.
func (o *clientOps) auditLock(r *Request, v sheep.VDI) {
	r.event(audit.Lock, v.Name, v.ID, nil).Log(o.Log)
	if kind := proto.DecodeVDIBody(r.Header.Body).Type; kind != proto.LockSession && kind != proto.LockCommand {
		return
	}
	s := r.Session
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.unlocks == nil {
		s.unlocks = make(map[string]audit.Event)
	}
	s.unlocks[v.Name] = r.event(audit.Unlock, v.Name, 0, nil) // a snapshot moves the lock to another VDI
}

// auditUnlock logs the release of a lock, which may have been another client's.
func (o *clientOps) auditUnlock(r *Request, id sheep.VDIID, was sheep.Lock) {
	v, _ := o.Cluster.VDI(id)
	if was.State == sheep.Exclusive || was.State == sheep.Shared {
		r.event(audit.Unlock, v.Name, id, nil, "holder", was.Holder.Client.String()).Log(o.Log)
	}
	r.Session.mu.Lock()
	defer r.Session.mu.Unlock()
	delete(r.Session.unlocks, v.Name)
}

// endSession releases the locks of a session, and logs each.
func (o *clientOps) endSession(ctx context.Context, s *Session) error {
	if err := o.Cluster.Locks().EndSession(ctx, s.locking()); err != nil {
		return err
	}
	s.mu.Lock()
	unlocks := s.unlocks
	s.unlocks = nil
	s.mu.Unlock()
	for _, e := range unlocks {
		e.Log(o.Log)
	}
	return nil
}
