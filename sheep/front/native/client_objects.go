package native

import (
	"context"
	"errors"
	"fmt"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/delta"
	"sheepdog/sheep/base/inflight"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/rpc/proto"
)

// scratch is the handlers' working memory in a pooled Request. It saves an allocation per
// request.
type scratch struct {
	from  sheep.Ref
	write sheep.Write
	done  func(error) // of a peer write; made once per Request
	peers *peerOps
	strip proto.StripRequest
}

// ref names an object on behalf of r's client.
func (r *Request) ref(id sheep.ObjectID) sheep.Ref { return sheep.Ref{ID: id, Caller: &r.Caller} }

// deferrable reports whether the flags ask for a write-back write, which the client will
// flush.
func deferrable(f proto.Flags) bool {
	return f&(proto.FlagCache|proto.FlagDirect|proto.FlagTGT) == proto.FlagCache
}

// readObj serves READ_OBJ. It never returns a short read.
func (o *clientOps) readObj(r *Request) {
	r.Caller.WriteBack = cacheable(r.Header.Flags)
	b := proto.DecodeObjectBody(r.Header.Body)
	n := int(r.Header.Room())
	o.stats.gatewayRead(n)
	defer o.stats.gatewayDone()
	if !o.throttleRead(r, b.ID, n) {
		r.Drop()
		return
	}
	refresh, err := o.coherentRead(r.Header.Flags, b, n)
	if err != nil {
		r.fail(err)
		return
	}
	o.noteReader(r, b.ID)
	p := r.ReplyBuffer(n)
	err = o.readLeased(r.Ctx, b.ID.VDI(), func() error { return o.front().Read(r.Ctx, r.ref(b.ID), p, b.Off) })
	if err == nil && refresh {
		err = o.Cluster.Locks().Coherence(r.Ctx, b.ID.VDI(), true)
	}
	switch {
	case errors.Is(err, errNoLease):
		r.Drop() // the client asks again, another node if this one has gone
	case err != nil:
		r.fail(err)
	default:
		r.Reply(proto.Response{}, p)
	}
}

// writeObj serves WRITE_OBJ and CREATE_AND_WRITE_OBJ.
func (o *clientOps) writeObj(r *Request) {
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
	o.stats.gatewayWrite(len(r.Data))
	defer o.stats.gatewayDone()
	if o.emptiesDisk(r, b.ID, w) {
		succeed(r)
		return
	}
	if beginsDeletion(&r.Header, b.ID, w) && r.conn.pass.Role() < sheep.RoleAdmin {
		r.deny()
		return
	}
	if b.ID.Kind() == sheep.KindInode && b.Off < proto.MapOffset && o.refusesProtected(r, b.ID) {
		return
	}
	if discards(&r.Header, b.ID, w) {
		w.Zero, w.Data = w.Len(), nil
	}
	s, create := r.Session, w.Create
	if create {
		s.creations.begin()
	}
	err := o.change(r, b.ID, !w.Durable, func() error {
		if err := o.coherentWrite(r.Ctx, r.Header.Flags, b.ID, w); err != nil {
			return err
		}
		if !w.Durable {
			defer s.Deferred(b.ID.VDI()) // after the write, because a concurrent flush may miss it
		}
		return o.auditedWrite(r, b.ID, w)
	})
	if errors.Is(err, sheep.ErrReadOnly) && o.confirmsMap(r, b.ID, w) {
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
		o.throttleAnswer(r, b.ID)
	}
	r.finish(err)
	if create {
		s.creations.end()
	}
}

// removeObj serves REMOVE_OBJ. An object that cannot be read can be removed, too.
func (o *clientOps) removeObj(r *Request) {
	o.stats.gatewayRemove()
	defer o.stats.gatewayDone()
	id := proto.DecodeObjectBody(r.Header.Body).ID
	remove := func() error { return o.front().Remove(r.Ctx, r.ref(id)) }
	v, _ := o.Cluster.VDI(id.VDI())
	if disk, _ := r.Session.disks.get(v.Name); disk.locked {
		r.finish(o.change(r, id, false, remove))
	} else { // a sweep; QEMU removes nothing
		r.finish(remove())
	}
}

// discardObj serves DISCARD_OBJ.
func (o *clientOps) discardObj(r *Request) {
	id := proto.DecodeObjectBody(r.Header.Body).ID
	if id.Kind() != sheep.KindData {
		invalid(r)
		return
	}
	err := o.change(r, id, false, func() error {
		if err := o.announceMapWrite(r.Ctx, id.VDI()); err != nil {
			return err
		}
		return o.front().Change(r.Ctx, inflight.Discard, r.ref(id), o.Guard.Discard)
	})
	o.throttleAnswer(r, id)
	r.finish(err)
}

// unshareObj serves UNSHARE_OBJ. It needs no attachment, because the disk keeps its content.
func (o *clientOps) unshareObj(r *Request) {
	id := proto.DecodeObjectBody(r.Header.Body).ID
	if id.Kind() != sheep.KindData {
		invalid(r)
		return
	}
	if !o.refusesProtected(r, id) {
		r.finish(o.front().Change(r.Ctx, inflight.Write, r.ref(id), o.Guard.Unshare))
	}
}

// digestObj serves DIGEST_OBJ.
func (o *clientOps) digestObj(r *Request) {
	b := proto.DecodeDigestBody(r.Header.Body)
	if v, _ := o.Cluster.VDI(b.ID.VDI()); b.ID.Kind() != sheep.KindData || b.Size != b.ID.Size(v.BlockShift) || int(r.Header.Room()) < delta.All.DigestsSize(b.Size) {
		invalid(r)
		return
	}
	digests, err := delta.Digests(b.Key, b.Size, delta.All, func(p []byte, off uint32) error {
		return o.readLeased(r.Ctx, b.ID.VDI(), func() error { return o.front().Read(r.Ctx, r.ref(b.ID), p, off) })
	})
	if err != nil {
		r.fail(err)
		return
	}
	r.Reply(proto.Response{}, digests)
}

// decrefObj serves DECREF_OBJ, which only C's sheep send to each other.
func (o *clientOps) decrefObj(r *Request) {
	b := proto.DecodeRefBody(r.Header.Body)
	r.finish(o.Guard.Decref(r.Ctx, r.ref(b.ID), b.Generation, b.Count))
}

// flushVDI serves FLUSH_VDI. C refuses the flush as needless; this server defers writes
// and must flush.
func (o *clientOps) flushVDI(r *Request) {
	o.stats.gatewayFlush()
	vdi := proto.DecodeObjectBody(r.Header.Body).ID.VDI()
	o.flushed(r, o.flush(r, vdi))
}

// flush makes the writes of all clients to vdi durable. After a failure the VDI stays
// marked, so the end of the session flushes it again.
func (o *clientOps) flush(r *Request, vdi sheep.VDIID) error {
	r.Session.Flushing(vdi)
	flush := func() error { return o.front().FlushFor(r.Ctx, &r.Caller, vdi) }
	s, err := o.sessionFor(r, sheep.InodeObject(vdi))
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
func (o *clientOps) flushed(r *Request, err error) {
	if errors.Is(err, sheep.ErrLostWrites) {
		r.AckOnDelivery(err)
	}
	r.finish(err)
}

// The poll interval and the timeout of the wait for a lapsed lease.
const (
	leaseRetry   = 20 * time.Millisecond
	leaseTimeout = 10 * time.Second
)

// errNoLease says that the lease has not come back, so the data read may be stale.
var errNoLease = errors.New("this node has lost its lease")

// errLapsed says that the client's deadline passed during the wait for the lease.
var errLapsed = errors.New("this node has no lease")

// readLeased repeats read until the lease holds after it. Without a lease the data may be
// stale, because the cluster may have gone on without this node. It returns errNoLease if
// the lease does not come back, and sheep.ErrIO at the VDI's deadline.
func (o *clientOps) readLeased(ctx context.Context, vdi sheep.VDIID, read func() error) error {
	deadline := o.Cluster.View().DeadlineOf(vdi)
	for begin := time.Now(); ; {
		err := read()
		if o.Cluster.Lease() == nil {
			return err
		}
		for o.Cluster.Lease() != nil {
			if deadline != 0 && time.Since(begin) > deadline {
				return fmt.Errorf("%w: %w for %v", sheep.ErrIO, errLapsed, deadline)
			}
			if o.Cluster.View().Status == cluster.Killed || time.Since(begin) > leaseTimeout {
				return errNoLease
			}
			select {
			case <-time.After(leaseRetry):
			case <-ctx.Done():
				return errNoLease
			}
		}
	}
}

// front returns the Guard as the requests of clients reach it.
func (o *clientOps) front() inflight.Tracker { return o.Requests.Track(o.Guard) }
