package command_test

import (
	"context"
	"sync"
	"syscall"
	"testing"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// A tap sits between dog and the nodes. It records dog's requests and passes them on,
// unless the test has asked for a fault or has fixed the figures of a report. The test
// changes the tap only while dog has no request in flight.
type tap struct {
	t     *testing.T
	nodes *nodetest.Cluster

	likeC    bool   // the nodes pass for daemons of C Sheepdog
	space    uint64 // if not 0, the bytes that each node claims to have
	failures map[proto.Opcode]proto.Result
	delays   map[proto.Opcode]time.Duration
	byAddr   map[string]*tappedNode

	mu       sync.Mutex
	requests []string // guarded by mu
}

// A tappedNode holds what a tap changes for one node.
type tappedNode struct {
	unreachable bool
	reports     report.Table        // answered in place of the node's own
	recovery    proto.RecoveryState // answered in place of the node's own, if active
}

func newTap(t *testing.T, nodes *nodetest.Cluster) *tap {
	p := &tap{
		t: t, nodes: nodes, byAddr: make(map[string]*tappedNode),
		failures: make(map[proto.Opcode]proto.Result), delays: make(map[proto.Opcode]time.Duration),
	}
	for _, m := range nodes.Machines {
		p.byAddr[m.Config.Addr.String()] = &tappedNode{reports: make(report.Table)}
	}
	return p
}

func (p *tap) node(i int) *tappedNode { return p.byAddr[p.nodes.Machines[i].Config.Addr.String()] }

// fail answers every request of the opcode with r. ResultSuccess ends that.
func (p *tap) fail(op proto.Opcode, r proto.Result) { p.failures[op] = r }

// delay holds back every request of the opcode for d.
func (p *tap) delay(op proto.Opcode, d time.Duration) { p.delays[op] = d }

// cutOff refuses dog's connections to node i, which stays a member.
func (p *tap) cutOff(i int) { p.node(i).unreachable = true }

// setReport makes r the report of node i.
func setReport[R report.Report](c *cluster, i int, r R) {
	report.Add(c.node(i).reports, func(context.Context, sheep.VDIID) (R, error) { return r, nil })
}

// reportRecovery has node i report a recovery that stands still at the given number of
// objects. With a total of 0 the node makes all its reports itself again.
func (c *cluster) reportRecovery(i int, finished, total uint64) {
	n := c.node(i)
	n.recovery = proto.RecoveryState{Active: total > 0, Phase: proto.RecoveryRunning, Finished: finished, Total: total}
	if total == 0 {
		clear(n.reports)
		return
	}
	setReport(c, i, report.Healing{
		Active: true, Epoch: 1, Finished: finished, Total: total, Left: (total - finished) << 22,
		Objects: 3, Bytes: 12 << 20, Rate: 4 << 20, ETA: 65 * time.Second,
	})
}

// takeRequests returns the names of dog's requests since the last call, in order.
func (p *tap) takeRequests() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	requests := p.requests
	p.requests = nil
	return requests
}

// dial is a remote.Dialer.
func (p *tap) dial(ctx context.Context, addr string, _ auth.Credentials) (remote.Conn, error) {
	n := p.byAddr[addr]
	if n == nil || n.unreachable {
		return nil, syscall.ECONNREFUSED
	}
	conn, err := p.nodes.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return tappedConn{conn, p, n}, nil
}

type tappedConn struct {
	*rpc.Conn
	tap  *tap
	node *tappedNode
}

func (c tappedConn) Do(ctx context.Context, h proto.Header, payload, into []byte) (proto.Response, []byte, error) {
	c.tap.mu.Lock()
	c.tap.requests = append(c.tap.requests, h.Op.String())
	c.tap.mu.Unlock()
	if d := c.tap.delays[h.Op]; d > 0 {
		select {
		case <-time.After(d):
		case <-c.Done():
			return proto.Response{}, nil, c.Err()
		case <-ctx.Done():
			return proto.Response{}, nil, context.Cause(ctx)
		}
	}
	if r := c.tap.refusal(h); r != proto.ResultSuccess {
		return proto.Response{Result: r}, nil, nil
	}
	if data := c.node.answer(ctx, h); data != nil {
		return proto.Response{}, into[:copy(into, data)], nil
	}
	if c.tap.space != 0 && h.Op == proto.OpStatSheep {
		return proto.Response{Body: proto.NodeReply{Size: c.tap.space}.Body()}, nil, nil
	}
	resp, data, err := c.Conn.Do(ctx, h, payload, into)
	if c.tap.likeC && h.Op == proto.OpGetNodeList {
		reply := proto.DecodeNodeReply(resp.Body)
		reply.Peer = 0 // dog tells the two daemons apart by this field
		resp.Body = reply.Body()
	}
	return resp, data, err
}

// refusal returns the result with which the request fails, or ResultSuccess.
func (p *tap) refusal(h proto.Header) proto.Result {
	switch {
	case p.likeC && h.Op.Ours():
		p.t.Errorf("%v would crash a daemon of C Sheepdog", h.Op)
		return proto.ResultInvalid
	case p.likeC && h.Op == proto.OpFlushVDI:
		return proto.ResultInvalid
	}
	return p.failures[h.Op]
}

// answer returns the data that the test has fixed for the request, or nil.
func (n *tappedNode) answer(ctx context.Context, h proto.Header) []byte {
	switch {
	case h.Op == proto.OpStatRecovery && n.recovery.Active:
		return n.recovery.Append(nil)
	case h.Op == proto.OpGetReport:
		data, _ := n.reports.Answer(ctx, h) // nil for a report that is not in the table
		return data
	}
	return nil
}
