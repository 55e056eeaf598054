package native

import (
	"errors"

	"sheepdog/sheep"
	"sheepdog/sheep/base/inflight"
	"sheepdog/sheep/rpc/proto"
)

// scratch is the handlers' working memory in a pooled Request. It saves an allocation per
// request.
type scratch struct {
	from   sheep.Ref
	write  sheep.Write
	done   func(error) // of a peer write; made once per Request
	daemon *Daemon
	strip  proto.StripRequest
}

// ref names an object on behalf of r's client.
func (r *Request) ref(id sheep.ObjectID) sheep.Ref { return sheep.Ref{ID: id, Caller: &r.Caller} }

// deferrable reports whether the flags ask for a write-back write, which the client will
// flush.
func deferrable(f proto.Flags) bool {
	return f&(proto.FlagCache|proto.FlagDirect|proto.FlagTGT) == proto.FlagCache
}

// readObj serves READ_OBJ. It never returns a short read.
func (d *Daemon) readObj(r *Request) {
	r.Caller.WriteBack = cacheable(r.Header.Flags)
	b := proto.DecodeObjectBody(r.Header.Body)
	n := int(r.Header.Room())
	d.stats.gatewayRead(n)
	defer d.stats.gatewayDone()
	if !d.throttleRead(r, b.ID, n) {
		r.Drop()
		return
	}
	refresh, err := d.coherentRead(r.Header.Flags, b, n)
	if err != nil {
		d.fail(r, err)
		return
	}
	d.born(r) // a read needs no attachment, but proves that the connection is that old
	p := r.ReplyBuffer(n)
	err = d.readLeased(r.Ctx, b.ID.VDI(), func() error { return d.clients().Read(r.Ctx, r.ref(b.ID), p, b.Off) })
	if err == nil && refresh {
		err = d.Cluster.Coherence(r.Ctx, b.ID.VDI(), true)
	}
	switch {
	case errors.Is(err, errNoLease):
		r.Drop() // the client asks again, another node if this one has gone
	case err != nil:
		d.fail(r, err)
	default:
		r.Reply(proto.Response{}, p)
	}
}

// writeObj serves WRITE_OBJ and CREATE_AND_WRITE_OBJ.
func (d *Daemon) writeObj(r *Request) {
	r.Caller.WriteBack = cacheable(r.Header.Flags)
	b := proto.DecodeObjectBody(r.Header.Body)
	w := &r.scratch.write
	*w = sheep.Write{
		Off:     b.Off,
		Data:    r.Data,
		Create:  r.Header.Op == proto.OpCreateAndWriteObj,
		Enter:   b.Enter,
		Durable: !deferrable(r.Header.Flags) || b.ID.Metadata(),
	}
	if w.Create && r.Header.Flags&proto.FlagCOW != 0 {
		r.scratch.from = sheep.Ref{ID: b.COW}
		w.From = &r.scratch.from
	}
	d.stats.gatewayWrite(len(r.Data))
	defer d.stats.gatewayDone()
	if d.emptiesDisk(r, b.ID, w) {
		succeed(d, r)
		return
	}
	if beginsDeletion(&r.Header, b.ID, w) && r.conn.pass.Role() < sheep.RoleAdmin {
		d.deny(r)
		return
	}
	if discards(&r.Header, b.ID, w) {
		w.Zero, w.Data = w.Len(), nil
	}
	s, create := r.Session, w.Create
	if create {
		s.creations.begin()
	}
	err := d.change(r, b.ID, !w.Durable, func() error {
		if err := d.coherentWrite(r.Ctx, r.Header.Flags, b.ID, w); err != nil {
			return err
		}
		if !w.Durable {
			defer s.Deferred(b.ID.VDI()) // after the write, because a concurrent flush may miss it
		}
		return d.auditedWrite(r, b.ID, w)
	})
	if errors.Is(err, sheep.ErrReadOnly) && d.confirmsMap(r, b.ID, w) {
		err = nil
	}
	if errors.Is(err, sheep.ErrReadOnly) {
		if create {
			s.creations.end()
			create = false
		}
		s.creations.wait()
	}
	if err == nil {
		d.throttleAnswer(r, b.ID)
	}
	d.finish(r, err)
	if create {
		s.creations.end()
	}
}

// removeObj serves REMOVE_OBJ. An object that cannot be read can be removed, too.
func (d *Daemon) removeObj(r *Request) {
	d.stats.gatewayRemove()
	defer d.stats.gatewayDone()
	id := proto.DecodeObjectBody(r.Header.Body).ID
	remove := func() error { return d.clients().Remove(r.Ctx, r.ref(id)) }
	v, _ := d.Cluster.VDI(id.VDI())
	if disk, _ := r.Session.disks.get(v.Name); disk.locked {
		d.finish(r, d.change(r, id, false, remove))
	} else { // a sweep; QEMU removes nothing
		d.finish(r, remove())
	}
}

// discardObj serves DISCARD_OBJ.
func (d *Daemon) discardObj(r *Request) {
	id := proto.DecodeObjectBody(r.Header.Body).ID
	if id.Kind() != sheep.KindData {
		invalid(d, r)
		return
	}
	err := d.change(r, id, false, func() error {
		if err := d.announceMapWrite(r.Ctx, id.VDI()); err != nil {
			return err
		}
		return d.clients().Change(r.Ctx, inflight.Discard, r.ref(id), d.Guard.Discard)
	})
	d.throttleAnswer(r, id)
	d.finish(r, err)
}

// unshareObj serves UNSHARE_OBJ. It needs no attachment, because the disk keeps its content.
func (d *Daemon) unshareObj(r *Request) {
	id := proto.DecodeObjectBody(r.Header.Body).ID
	if id.Kind() != sheep.KindData {
		invalid(d, r)
		return
	}
	d.finish(r, d.clients().Write(r.Ctx, r.ref(id), &sheep.Write{Create: true, Unshare: true, Durable: true}))
}

// decrefObj serves DECREF_OBJ, which only C's sheep send to each other.
func (d *Daemon) decrefObj(r *Request) {
	b := proto.DecodeRefBody(r.Header.Body)
	d.finish(r, d.Guard.Decref(r.Ctx, r.ref(b.ID), b.Generation, b.Count))
}

// flushVDI serves FLUSH_VDI. C refuses the flush as needless; this server defers writes
// and must flush.
func (d *Daemon) flushVDI(r *Request) {
	d.stats.gatewayFlush()
	vdi := proto.DecodeObjectBody(r.Header.Body).ID.VDI()
	d.flushed(r, d.flush(r, vdi))
}

// flush makes the writes of all clients to vdi durable. After a failure the VDI stays
// marked, so the end of the session flushes it again.
func (d *Daemon) flush(r *Request, vdi sheep.VDIID) error {
	r.Session.Flushing(vdi)
	flush := func() error { return d.clients().FlushFor(r.Ctx, &r.Caller, vdi) }
	s, err := d.sessionFor(r, sheep.InodeObject(vdi))
	if s != nil {
		err = s.Flush(r.Ctx, flush)
	} else if err == nil {
		err = flush()
	}
	if err != nil {
		r.Session.Deferred(vdi)
	}
	return err
}

// flushed answers with the result of a flush. A write loss counts as reported only when
// the client has received the answer.
func (d *Daemon) flushed(r *Request, err error) {
	if errors.Is(err, sheep.ErrLostWrites) {
		r.AckOnDelivery(err)
	}
	d.finish(r, err)
}
