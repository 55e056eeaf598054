package native

import (
	"context"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// This file serves forwarded requests. The node answers them or refuses them as "not
// owner". It never forwards them again.

// ownerServe answers a request of another gateway with the outcome of fn.
func (d *Daemon) ownerServe(r *Request, fn func(o Owner, b proto.PeerBody, ref sheep.Ref) error) {
	o, b, ref, err := d.forwarded(r)
	if err == nil {
		err = fn(o, b, ref)
	}
	d.ownerReply(r, err)
}

// ownerReply answers another gateway.
func (d *Daemon) ownerReply(r *Request, err error, data ...[]byte) {
	if err != nil {
		d.fail(r, err)
		return
	}
	r.Reply(proto.Response{}, data...)
}

// forwarded decodes a forwarded request. It refuses a gateway that has left the cluster: its
// clients have failed over, so its requests are late.
//
// A forwarded request needs no epoch. That field carries the log index at which its gateway
// has checked it.
func (d *Daemon) forwarded(r *Request) (Owner, proto.PeerBody, sheep.Ref, error) {
	d.fence.supersede(r)
	b, ref, err := d.peerRef(r)
	p := r.Session.peer.Load()
	m, ok := d.Cluster.View().MemberAt(p.hello.Node)
	if err == nil && (!ok || m.Incarnation != p.hello.Incarnation) {
		err = sheep.ErrNotOwner
	}
	if asOf := uint32(r.Header.Epoch); asOf != 0 { // requests to owners have no epoch
		r.Caller.Claim = d.Cluster.Forwarded(asOf)
	}
	r.Caller.From = p.hello.Incarnation
	ref.Caller = &r.Caller
	ref.Epoch, ref.Generation = 0, 0 // the owner knows them
	return p.owner, b, ref, err
}

// ownerRead serves OWNER_READ.
func (d *Daemon) ownerRead(r *Request) {
	o, b, ref, err := d.forwarded(r)
	var p []byte
	if err == nil {
		p = r.ReplyBuffer(int(b.Len))
		err = d.Requests.Track(o).Read(r.Ctx, ref, p, b.Off)
	}
	if err == nil {
		err = d.leased()
	}
	d.ownerReply(r, err, p)
}

// ownerWrite serves OWNER_WRITE. A write that may change the map of a VDI goes to the
// Guard, any other to the gateway.
func (d *Daemon) ownerWrite(r *Request) {
	o, b, ref, err := d.forwarded(r)
	if err == nil {
		err = decodeForwardedWrite(r, b)
	}
	if err != nil {
		d.fail(r, err)
		return
	}
	next, w := d.Requests.Track(o), &r.scratch.write
	if kind := ref.ID.Kind(); kind == sheep.KindInode && !w.Create && w.Len() > 0 || kind == sheep.KindData && w.Create {
		next = d.Requests.Track(ownedGuard{d.Guard, d.OwnerGuard})
	}
	d.ownerReply(r, next.Write(r.Ctx, ref, w))
}

// decodeForwardedWrite fills r.scratch.write.
func decodeForwardedWrite(r *Request, b proto.PeerBody) error {
	if err := r.decodeWrite(b); err != nil {
		return err
	}
	w := &r.scratch.write
	w.Enter, w.Unshare = b.Bits&proto.PeerEnter != 0, b.Bits&proto.PeerUnshare != 0
	w.Reclaim = b.Bits&proto.PeerReclaim != 0
	return nil
}

// An ownedGuard is a Guard that never forwards a write.
type ownedGuard struct {
	Guard
	OwnerGuard
}

func (g ownedGuard) Write(ctx context.Context, ref sheep.Ref, w *sheep.Write) error {
	return g.WriteOwned(ctx, ref, w)
}

// ownerRemove serves OWNER_REMOVE.
func (d *Daemon) ownerRemove(r *Request) {
	d.ownerServe(r, func(o Owner, b proto.PeerBody, ref sheep.Ref) error {
		ref.Trash = b.Trash()
		return d.Requests.Track(o).Remove(r.Ctx, ref)
	})
}

// ownerFlush serves OWNER_FLUSH. A success counts only if the other gateway knows of all write
// losses, because it has to tell its client of them.
func (d *Daemon) ownerFlush(r *Request) {
	d.ownerServe(r, func(o Owner, b proto.PeerBody, _ sheep.Ref) error {
		err := d.Requests.Track(o).FlushFor(r.Ctx, &r.Caller, b.ID.VDI())
		if err == nil {
			_, err = r.Caller.Check(b.ID.VDI())
		}
		return err
	})
}

// ownerDecref serves OWNER_DECREF.
func (d *Daemon) ownerDecref(r *Request) {
	d.ownerServe(r, func(_ Owner, b proto.PeerBody, ref sheep.Ref) error {
		return d.OwnerGuard.DecrefOwned(r.Ctx, ref, b.Off, b.Len)
	})
}
