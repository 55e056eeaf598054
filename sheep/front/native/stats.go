package native

import (
	"sync/atomic"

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

// Stat returns the counters. It reads them one by one, so under load they need not add up
// exactly.
func (d *Daemon) Stat() proto.Stat {
	g, p := &d.stats.gateway, &d.stats.peer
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

// stat serves STAT.
func (d *Daemon) stat(r *Request) {
	d.record(r, proto.StatSize, d.Stat().Append)
}

// record answers with the size bytes that appendTo encodes. It refuses a client that asked
// for fewer.
func (d *Daemon) record(r *Request, size int, appendTo func([]byte) []byte) {
	if int(r.Header.Room()) < size {
		invalid(d, r)
		return
	}
	r.Reply(proto.Response{}, appendTo(r.ReplyBuffer(size)[:0]))
}

// getReport serves GET_REPORT.
func (d *Daemon) getReport(r *Request) {
	if !d.Reports.Permits(r.conn.pass.Role(), r.Header) {
		d.deny(r)
		return
	}
	data, err := d.Reports.Answer(r.Ctx, r.Header)
	if err != nil {
		d.fail(r, err)
		return
	}
	r.Reply(proto.Response{}, data)
}
