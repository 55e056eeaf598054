package native

import (
	"sync/atomic"
	"time"

	"sheepdog/sheep/front/metrics"
	"sheepdog/sheep/rpc/proto"
)

// stats counts what this node did since it started.
type stats struct {
	gateway, peer role
}

// A role counts the requests of clients, or those of peers.
type role struct {
	active, total          atomic.Int64
	rx, tx                 atomic.Int64 // bytes
	removes, reads, writes atomic.Int64
	flushes                atomic.Int64
}

func (o *role) begin() {
	o.active.Add(1)
	o.total.Add(1)
}

func (s *stats) gatewayRead(n int) {
	s.gateway.begin()
	s.gateway.reads.Add(1)
	s.gateway.tx.Add(int64(n))
}

func (s *stats) gatewayWrite(n int) {
	s.gateway.begin()
	s.gateway.writes.Add(1)
	s.gateway.rx.Add(int64(n))
}

func (s *stats) gatewayRemove() {
	s.gateway.begin()
	s.gateway.removes.Add(1)
}

func (s *stats) gatewayFlush() { s.gateway.flushes.Add(1) }
func (s *stats) gatewayDone()  { s.gateway.active.Add(-1) }

func (s *stats) peerRead(n int) {
	s.peer.begin()
	s.peer.reads.Add(1)
	s.peer.tx.Add(int64(n))
}

func (s *stats) peerWrite(n int) {
	s.peer.begin()
	s.peer.writes.Add(1)
	s.peer.rx.Add(int64(n))
}

func (s *stats) peerRemove() {
	s.peer.begin()
	s.peer.removes.Add(1)
}

func (s *stats) peerDone() { s.peer.active.Add(-1) }

// snapshot returns the counters. It reads them one by one, so under load they need not add up
// exactly.
func (s *stats) snapshot() proto.Stat {
	g, p := &s.gateway, &s.peer
	n := func(c *atomic.Int64) uint64 { return uint64(max(c.Load(), 0)) }
	return proto.Stat{
		GatewayActive:  n(&g.active),
		PeerActive:     n(&p.active),
		GatewayTotal:   n(&g.total),
		PeerTotal:      n(&p.total),
		GatewayRx:      n(&g.rx),
		GatewayTx:      n(&g.tx),
		PeerRx:         n(&p.rx),
		PeerTx:         n(&p.tx),
		GatewayRemoves: n(&g.removes),
		GatewayReads:   n(&g.reads),
		GatewayWrites:  n(&g.writes),
		GatewayFlushes: n(&g.flushes),
		PeerRemoves:    n(&p.removes),
		PeerReads:      n(&p.reads),
		PeerWrites:     n(&p.writes),
	}
}

// A measurement times one request for the metrics. The zero value times nothing.
type measurement struct {
	recorder *metrics.Recorder
	began    time.Time // moved on by the wait for a limit
	request  metrics.Request
}

// measure starts the measurement of r, if r is I/O of a client or a peer.
func (d *Daemon) measure(r *Request) {
	q := metrics.Request{Bytes: uint32(len(r.Data))}
	switch r.Header.Op {
	case proto.OpReadObj:
		q.Op = metrics.Read
	case proto.OpWriteObj, proto.OpCreateAndWriteObj:
		q.Op = metrics.Write
	case proto.OpDiscardObj, proto.OpRemoveObj:
		q.Op = metrics.Discard
	case proto.OpFlushVDI:
		q.Op = metrics.Flush
	case proto.OpPeerRead, proto.OpPeerWrite, proto.OpPeerRemove, proto.OpPeerFlush, proto.OpPeerStrip:
	default:
		return
	}
	if r.plan.Class.open() {
		id := proto.DecodeObjectBody(r.Header.Body).ID
		if name := d.clients.diskOf(r.Session, id); !id.Metadata() || q.Op == metrics.Flush {
			q.VDI = name
		}
		if r.Header.Flags.Has(proto.FlagSheepfs) {
			q.Frontend = metrics.Sheepfs
		}
	}
	r.measurement = measurement{d.metrics, time.Now(), q}
}

// record ends the measurement of r, whose answer has n bytes of data. Most refusals are no
// failures: a client learns of a snapshot or a hole by them.
func (r *Request) record(result proto.Result, n int) {
	m := &r.measurement
	q := m.request
	q.Bytes += uint32(n)
	q.Took = time.Since(m.began)
	q.Failed = result == proto.ResultIO || result == proto.ResultSystemError || result == proto.ResultNoSpace
	if r.plan.Class.open() {
		m.recorder.Client(q)
	} else {
		m.recorder.Peer(q.Bytes, q.Took)
	}
}
