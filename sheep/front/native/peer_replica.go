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
func (o *peerOps) hello(r *Request) {
	theirs, err := proto.DecodeHello(r.Data)
	mine := o.Hello
	mine.Ctime = o.Cluster.View().Settings.Ctime
	switch {
	case err != nil:
	case theirs.Version != proto.PeerVersion:
		err = fmt.Errorf("%w: peer speaks version %d", sheep.ErrVersion, theirs.Version)
	}
	if err != nil {
		r.fail(err)
		return
	}
	p := &peer{hello: theirs, number: o.fence.greeted.Add(1)}
	p.owner = o.Owner(theirs.Incarnation)
	if before := r.Session.peer.Swap(p); before == nil {
		r.conn.markNode()
		r.conn.identify(sheep.Client{Kind: "node", Addr: theirs.Node.String()}) // HELLO is served by the reading goroutine
	}
	r.Reply(proto.Response{Body: proto.PeerReply{Incarnation: mine.Incarnation}.Body()}, mine.Append(r.ReplyBuffer(proto.HelloSize)[:0]))
}

// peerRef decodes the object of a peer or owner request. A peer that only inspects a copy
// may omit the policy.
func (o *peerOps) peerRef(r *Request) (proto.PeerBody, sheep.Ref, error) {
	b := proto.DecodePeerBody(r.Header.Body)
	if r.Header.Epoch == 0 && r.Header.Op < proto.OpOwnerRead {
		return b, sheep.Ref{}, fmt.Errorf("%w: %v outside of any epoch", sheep.ErrInvalid, r.Header.Op)
	}
	if b.Copies == 0 && b.CopyPolicy == 0 {
		return b, sheep.Ref{ID: b.ID, Size: b.Size, Generation: b.Generation, Epoch: r.Header.Epoch}, nil
	}
	ref, err := b.Ref(r.Header.Epoch)
	if err == nil && b.Classed {
		err = o.addClass(&ref)
	}
	return b, ref, err
}

// addClass gives ref the class of its object. It returns sheep.ErrAgain if this node is behind the
// sender in the cluster log.
func (o *peerOps) addClass(ref *sheep.Ref) error {
	own, _ := o.Cluster.Ref(ref.ID)
	if ref.Policy.Class = own.Policy.Class; ref.Policy.Class == "" {
		return fmt.Errorf("the class of object %v is not known here yet: %w", ref.ID, sheep.ErrAgain)
	}
	return nil
}

// peerReply answers a peer with data, or with the result that stands for err.
func (o *peerOps) peerReply(r *Request, err error, data ...[]byte) {
	if err != nil {
		r.fail(err)
		return
	}
	r.Reply(proto.Response{Body: proto.PeerReply{Incarnation: o.Hello.Incarnation}.Body()}, data...)
}

// peerRead serves PEER_READ. It checks the lease after the read: an expelled node may have
// missed writes.
func (o *peerOps) peerRead(r *Request) {
	b, ref, err := o.peerRef(r)
	o.stats.peerRead(int(b.Len))
	defer o.stats.peerDone()
	recovery := b.Bits&proto.PeerRecovery != 0
	if err == nil && !recovery {
		err = o.Replica.Ready(r.Ctx, ref)
	}
	if err != nil {
		r.fail(err)
		return
	}
	if !recovery {
		r.reserve(int(b.Len))
	}
	p := r.ReplyBuffer(int(b.Len))
	if recovery {
		err = o.Replica.ReadAny(r.Ctx, ref, p, b.Off)
	} else {
		err = o.Replica.Read(r.Ctx, ref, p, b.Off)
	}
	if err == nil {
		err = o.leased()
	}
	if err == nil && b.Bits&proto.PeerSparse != 0 {
		p = proto.PackSparse(p)
	}
	o.peerReply(r, err, p)
}

// peerWrite serves PEER_WRITE. A waiting write ends with its connection. The gateway
// repeats it on another connection in the same epoch, and the old write must not land
// after later ones.
func (o *peerOps) peerWrite(r *Request) {
	o.fence.supersede(r)
	b, ref, err := o.changeRef(r)
	o.stats.peerWrite(len(r.Data))
	if r.scratch.done == nil {
		r.scratch.done = r.peerWritten
	}
	r.scratch.peers = o
	if err == nil {
		err = o.decodeWrite(r, b)
	}
	if err != nil {
		r.peerWritten(err)
		return
	}
	o.Replica.StartWrite(r.Caller.Waiting(r.Ctx), ref, &r.scratch.write, r.scratch.done)
}

// changeRef is peerRef for a change. It takes the number of the change off r.Data.
func (o *peerOps) changeRef(r *Request) (proto.PeerBody, sheep.Ref, error) {
	b, ref, err := o.peerRef(r)
	if err == nil {
		r.Data, ref.Number, err = b.CutNumber(r.Data)
	}
	return b, ref, err
}

// peerWritten answers a PEER_WRITE.
func (r *Request) peerWritten(err error) {
	o := r.scratch.peers
	o.stats.peerDone()
	if !r.scratch.write.Durable {
		r.conn.deferred.Store(true)
	}
	o.peerReply(r, err)
}

// decodeWrite turns the body and data of a write into r.scratch.write. A write that would not
// end within the object is refused.
func (o *peerOps) decodeWrite(r *Request, b proto.PeerBody) error {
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
		source, _ := o.Cluster.Ref(c.ID) // older than the object, so an owner knows it
		r.scratch.from.Policy.Class = source.Policy.Class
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
func (o *peerOps) peerRemove(r *Request) {
	o.fence.supersede(r)
	b, ref, err := o.changeRef(r)
	o.stats.peerRemove()
	defer o.stats.peerDone()
	if err == nil {
		ref.Trash = b.Trash()
		err = o.Replica.Remove(r.Caller.Waiting(r.Ctx), ref)
	}
	o.peerReply(r, err)
}

// peerFlush serves PEER_FLUSH.
func (o *peerOps) peerFlush(r *Request) {
	reply := proto.PeerReply{Incarnation: o.Hello.Incarnation}
	scope, err := proto.DecodeObjectIDs(r.Data)
	if err == nil {
		b := proto.DecodePeerBody(r.Header.Body)
		reply.Failures, err = o.Replica.Flush(r.Ctx, sheep.Flush{VDI: b.ID.VDI(), Epoch: r.Header.Epoch, Scope: scope, Generation: b.Generation, Round: b.Off})
	}
	if err != nil {
		r.fail(err)
		return
	}
	r.Reply(proto.Response{Body: reply.Body()})
}

// peerStat serves PEER_STAT.
func (o *peerOps) peerStat(r *Request) {
	ids, err := proto.DecodeObjectIDs(r.Data)
	var states []replica.State
	bits, stat, encode := proto.DecodePeerBody(r.Header.Body).Bits, o.Copies.States, proto.CopyState.Append
	if bits&proto.PeerSummary != 0 {
		stat = o.Copies.Summaries
	}
	if bits&proto.PeerNumbered != 0 {
		encode = proto.CopyState.AppendLong
	}
	if err == nil {
		states, err = stat(r.Ctx, r.Header.Epoch, ids)
	}
	if err != nil {
		r.fail(err)
		return
	}
	b := r.ReplyBuffer(len(states) * proto.LongCopyStateSize)[:0]
	for _, s := range states {
		b = encode(wireState(s), b)
	}
	o.peerReply(r, nil, b)
}

// peerList serves PEER_LIST.
func (o *peerOps) peerList(r *Request) {
	b := proto.DecodePeerBody(r.Header.Body)
	limit := int(min(b.Len, r.Header.DataLen/8, maxIDs))
	ids, err := o.Copies.List(r.Ctx, r.Header.Epoch, b.ID, limit)
	o.peerReply(r, err, proto.AppendObjectIDs(nil, ids))
}

// peerIntents serves PEER_INTENTS. It fails if the list does not fit, because a short list
// would hide copies that differ.
func (o *peerOps) peerIntents(r *Request) {
	ids, err := o.Copies.Intents(r.Ctx, r.Header.Epoch)
	if len(ids) > int(r.Header.DataLen/8) {
		err = sheep.ErrBufferSmall
	}
	o.peerReply(r, err, proto.AppendObjectIDs(nil, ids))
}

// peerRecall serves PEER_RECALL.
func (o *peerOps) peerRecall(r *Request) {
	o.Changes.Recall(proto.DecodePeerBody(r.Header.Body).ID)
	o.peerReply(r, nil)
}

// peerAlign serves PEER_ALIGN.
func (o *peerOps) peerAlign(r *Request) {
	_, ref, err := o.peerRef(r)
	if err == nil {
		err = o.Changes.Align(r.Ctx, ref)
	}
	o.peerReply(r, err)
}

// peerDigest serves PEER_DIGEST.
func (o *peerOps) peerDigest(r *Request) {
	sum, err := o.Copies.Digest(r.Ctx, r.Header.Epoch, proto.DecodePeerBody(r.Header.Body).ID)
	p := r.ReplyBuffer(len(sum))
	copy(p, sum[:])
	o.peerReply(r, err, p)
}

// readPeer serves C's READ_PEER, by which dog compares copies. C's other peer
// operations would change one copy behind the owner's back and are not served.
func (o *peerOps) readPeer(r *Request) {
	b := proto.DecodeObjectBody(r.Header.Body)
	ref, _ := o.Cluster.Ref(b.ID)
	ref.Epoch = cmp.Or(r.Header.Epoch, o.Epoch())
	p := r.ReplyBuffer(int(r.Header.Room()))
	o.stats.peerRead(len(p))
	defer o.stats.peerDone()
	var err error
	if ref.Policy.Erasure() {
		err = o.Strips.ReadStrip(r.Ctx, ref, b.ECIndex, p, b.Off)
	} else {
		err = o.Replica.Read(r.Ctx, ref, p, b.Off)
	}
	if err != nil {
		r.fail(err)
		return
	}
	r.Reply(proto.Response{}, p)
}
