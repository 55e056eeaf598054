package native

import (
	"cmp"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/replica"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/wire"
)

// planOwnerRead reserves what a read by a gateway returns.
func planOwnerRead(h *proto.Header, p *Plan) {
	b := proto.DecodePeerBody(h.Body)
	p.Room = int(b.Len)
	if b.Len > maxIO || h.Flags&proto.FlagWrite != 0 {
		p.Room, p.Result = 0, proto.ResultInvalid
	}
}

// planPeerRead makes recovery's reads urgent, because other reads may wait for them. The
// other reads reserve their memory later, in peerRead. They may wait for an absent node,
// and must not block requests for other objects meanwhile.
func planPeerRead(h *proto.Header, p *Plan) {
	planOwnerRead(h, p)
	if proto.DecodePeerBody(h.Body).Bits&proto.PeerRecovery != 0 {
		p.Class = ClassUrgent
	} else {
		p.Room = 0
	}
}

// planPeerWrite serves small writes on the reading goroutine. StartWrite never waits, and
// many answers can share one write to the socket.
func planPeerWrite(h *proto.Header, p *Plan) {
	p.Inline = h.Payload() < wire.LargePayload
}

// hello serves HELLO, in which two nodes identify themselves. It refuses another version.
// The answer has the cluster's creation time.
func (d *Daemon) hello(r *Request) {
	theirs, err := proto.DecodeHello(r.Data)
	mine := d.Hello
	mine.Ctime = d.Cluster.View().Settings.Ctime
	switch {
	case err != nil:
	case theirs.Version != proto.PeerVersion:
		err = fmt.Errorf("%w: peer speaks version %d", sheep.ErrVersion, theirs.Version)
	}
	if err != nil {
		d.fail(r, err)
		return
	}
	p := &peer{hello: theirs, number: d.fence.greeted.Add(1)}
	p.owner = d.Owner(theirs.Incarnation)
	if before := r.Session.peer.Swap(p); before == nil {
		r.conn.markNode()
		r.conn.identify(sheep.Client{Kind: "node", Addr: theirs.Node.String()}) // HELLO is served by the reading goroutine
	}
	r.Reply(proto.Response{Body: proto.PeerReply{Incarnation: mine.Incarnation}.Body()}, mine.Append(r.ReplyBuffer(proto.HelloSize)[:0]))
}

// peerRef decodes the object of a peer or owner request. A peer that only inspects a copy
// may omit the policy.
func (d *Daemon) peerRef(r *Request) (proto.PeerBody, sheep.Ref, error) {
	b := proto.DecodePeerBody(r.Header.Body)
	if r.Header.Epoch == 0 && r.Header.Op < proto.OpOwnerRead {
		return b, sheep.Ref{}, fmt.Errorf("%w: %v outside of any epoch", sheep.ErrInvalid, r.Header.Op)
	}
	if b.Copies == 0 && b.CopyPolicy == 0 {
		return b, sheep.Ref{ID: b.ID, Size: b.Size, Generation: b.Generation, Epoch: r.Header.Epoch}, nil
	}
	ref, err := b.Ref(r.Header.Epoch)
	return b, ref, err
}

// peerReply answers a peer with data, or with the result that stands for err.
func (d *Daemon) peerReply(r *Request, err error, data ...[]byte) {
	if err != nil {
		d.fail(r, err)
		return
	}
	r.Reply(proto.Response{Body: proto.PeerReply{Incarnation: d.Hello.Incarnation}.Body()}, data...)
}

// peerRead serves PEER_READ. It checks the lease after the read: an expelled node may have
// missed writes.
func (d *Daemon) peerRead(r *Request) {
	b, ref, err := d.peerRef(r)
	d.stats.peerRead(int(b.Len))
	defer d.stats.peerDone()
	recovery := b.Bits&proto.PeerRecovery != 0
	if err == nil && !recovery {
		err = d.Replica.Ready(r.Ctx, ref)
	}
	if err != nil {
		d.fail(r, err)
		return
	}
	if !recovery {
		r.reserve(int(b.Len))
	}
	p := r.ReplyBuffer(int(b.Len))
	if recovery {
		err = d.Replica.ReadAny(r.Ctx, ref, p, b.Off)
	} else {
		err = d.Replica.Read(r.Ctx, ref, p, b.Off)
	}
	if err == nil {
		err = d.leased()
	}
	d.peerReply(r, err, p)
}

// peerWrite serves PEER_WRITE. A waiting write ends with its connection. The gateway
// repeats it on another connection in the same epoch, and the old write must not land
// after later ones.
func (d *Daemon) peerWrite(r *Request) {
	d.fence.supersede(r)
	b, ref, err := d.peerRef(r)
	d.stats.peerWrite(len(r.Data))
	if r.scratch.done == nil {
		r.scratch.done = r.peerWritten
	}
	r.scratch.daemon = d
	if err == nil {
		err = r.decodeWrite(b)
	}
	if err != nil {
		r.peerWritten(err)
		return
	}
	d.Replica.StartWrite(r.Caller.Waiting(r.Ctx), ref, &r.scratch.write, r.scratch.done)
}

// peerWritten answers a PEER_WRITE.
func (r *Request) peerWritten(err error) {
	d := r.scratch.daemon
	d.stats.peerDone()
	if !r.scratch.write.Durable {
		r.conn.deferred.Store(true)
	}
	d.peerReply(r, err)
}

// decodeWrite turns the body and data of a write into r.scratch.write. A write that would not
// end within the object is refused.
func (r *Request) decodeWrite(b proto.PeerBody) error {
	data, w := r.Data, &r.scratch.write
	var from *sheep.Ref
	if b.Bits&proto.PeerCOW != 0 {
		c, err := proto.DecodeCOWPrefix(data)
		if err != nil {
			return err
		}
		if r.scratch.from, err = c.Ref(); err != nil {
			return err
		}
		from, data = &r.scratch.from, data[proto.COWPrefixSize:]
	}
	*w = sheep.Write{
		Off:     b.Off,
		Data:    data,
		From:    from,
		Create:  b.Bits&proto.PeerCreate != 0,
		Durable: b.Bits&proto.PeerDurable != 0,
	}
	if b.Bits&proto.PeerZero != 0 {
		if len(data) > 0 {
			return fmt.Errorf("%w: zeroes with %d bytes of data", sheep.ErrInvalid, len(data))
		}
		w.Data, w.Zero, w.Allocate = nil, b.Len, b.Bits&proto.PeerAllocate != 0
	}
	if uint64(w.Off)+uint64(w.Len()) > uint64(b.Size) {
		return fmt.Errorf("%w: write of %d bytes at %d of %v of %d bytes", sheep.ErrInvalid, w.Len(), w.Off, b.ID, b.Size)
	}
	return nil
}

// peerRemove serves PEER_REMOVE, which ends with its connection as a write does.
func (d *Daemon) peerRemove(r *Request) {
	d.fence.supersede(r)
	b, ref, err := d.peerRef(r)
	d.stats.peerRemove()
	defer d.stats.peerDone()
	if err == nil {
		ref.Trash = b.Trash()
		err = d.Replica.Remove(r.Caller.Waiting(r.Ctx), ref)
	}
	d.peerReply(r, err)
}

// peerFlush serves PEER_FLUSH.
func (d *Daemon) peerFlush(r *Request) {
	reply := proto.PeerReply{Incarnation: d.Hello.Incarnation}
	scope, err := proto.DecodeObjectIDs(r.Data)
	if err == nil {
		b := proto.DecodePeerBody(r.Header.Body)
		reply.Failures, err = d.Replica.Flush(r.Ctx, sheep.Flush{VDI: b.ID.VDI(), Epoch: r.Header.Epoch, Scope: scope, Generation: b.Generation, Round: b.Off})
	}
	if err != nil {
		d.fail(r, err)
		return
	}
	r.Reply(proto.Response{Body: reply.Body()})
}

// peerStat serves PEER_STAT.
func (d *Daemon) peerStat(r *Request) {
	ids, err := proto.DecodeObjectIDs(r.Data)
	var states []replica.State
	if err == nil {
		states, err = d.Copies.States(r.Ctx, r.Header.Epoch, ids)
	}
	if err != nil {
		d.fail(r, err)
		return
	}
	b := r.ReplyBuffer(len(states) * proto.CopyStateSize)[:0]
	for _, s := range states {
		b = wireState(s).Append(b)
	}
	d.peerReply(r, nil, b)
}

// peerList serves PEER_LIST.
func (d *Daemon) peerList(r *Request) {
	b := proto.DecodePeerBody(r.Header.Body)
	limit := int(min(b.Len, r.Header.DataLen/8, maxIDs))
	ids, err := d.Copies.List(r.Ctx, r.Header.Epoch, b.ID, limit)
	d.peerReply(r, err, proto.AppendObjectIDs(nil, ids))
}

// peerIntents serves PEER_INTENTS. It fails if the list does not fit, because a short list
// would hide copies that differ.
func (d *Daemon) peerIntents(r *Request) {
	ids, err := d.Copies.Intents(r.Ctx, r.Header.Epoch)
	if len(ids) > int(r.Header.DataLen/8) {
		err = sheep.ErrBufferSmall
	}
	d.peerReply(r, err, proto.AppendObjectIDs(nil, ids))
}

// peerRecall serves PEER_RECALL.
func (d *Daemon) peerRecall(r *Request) {
	d.Changes.Recall(proto.DecodePeerBody(r.Header.Body).ID)
	d.peerReply(r, nil)
}

// peerAlign serves PEER_ALIGN.
func (d *Daemon) peerAlign(r *Request) {
	d.peerReply(r, d.Changes.Align(r.Ctx, r.Header.Epoch, proto.DecodePeerBody(r.Header.Body).ID))
}

// peerDigest serves PEER_DIGEST.
func (d *Daemon) peerDigest(r *Request) {
	sum, err := d.Copies.Digest(r.Ctx, r.Header.Epoch, proto.DecodePeerBody(r.Header.Body).ID)
	p := r.ReplyBuffer(len(sum))
	copy(p, sum[:])
	d.peerReply(r, err, p)
}

// readPeer serves C's READ_PEER, by which dog compares copies. C's other peer
// operations would change one copy behind the owner's back and are not served.
func (d *Daemon) readPeer(r *Request) {
	b := proto.DecodeObjectBody(r.Header.Body)
	ref, _ := d.Cluster.Ref(b.ID)
	ref.Epoch = cmp.Or(r.Header.Epoch, d.Epoch())
	p := r.ReplyBuffer(int(r.Header.Room()))
	d.stats.peerRead(len(p))
	defer d.stats.peerDone()
	var err error
	if ref.Policy.Erasure() {
		err = d.Strips.ReadStrip(r.Ctx, ref, b.ECIndex, p, b.Off)
	} else {
		err = d.Replica.Read(r.Ctx, ref, p, b.Off)
	}
	if err != nil {
		d.fail(r, err)
		return
	}
	r.Reply(proto.Response{}, p)
}
