package admin

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/admin/survey"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// A NodeStat describes the work of a node since its start.
type NodeStat struct {
	Client Requests `json:"client"`
	Peer   Requests `json:"peer"`            // of other nodes
	Scrub  *Scrub   `json:"scrub,omitempty"` // nil with C's daemons
	Cache  Cache    `json:"cache,omitzero"`
}

// Requests counts the requests of clients, or those of peers.
type Requests struct {
	Active       uint64 `json:"active"`
	Total        uint64 `json:"total"`
	Writes       uint64 `json:"writes"`
	Reads        uint64 `json:"reads"`
	Removes      uint64 `json:"removes"`
	Flushes      uint64 `json:"flushes"`
	BytesWritten uint64 `json:"bytes_written"`
	BytesRead    uint64 `json:"bytes_read"`
}

// Stat returns the counters of a node.
func (s Nodes) Stat(ctx context.Context, addr netip.AddrPort) (NodeStat, error) {
	st, err := s.rc.Control().Stat(ctx, dialAddr(addr))
	if err != nil {
		return NodeStat{}, requestFailed(err)
	}
	cache, _ := remote.Report[report.Cache](ctx, s.rc, dialAddr(addr)) // C's daemons have none
	return NodeStat{
		Client: Requests{st.GatewayActive, st.GatewayTotal, st.GatewayWrites, st.GatewayReads, st.GatewayRemoves, st.GatewayFlushes, st.GatewayRx, st.GatewayTx},
		Peer:   Requests{st.PeerActive, st.PeerTotal, st.PeerWrites, st.PeerReads, st.PeerRemoves, 0, st.PeerRx, st.PeerTx},
		Scrub:  s.scrub(ctx, addr), Cache: newCache(cache, 0),
	}, nil
}

// Survey asks some nodes what they are doing, until ctx ends. It describes those too that do not answer.
func (s Nodes) Survey(ctx context.Context, nodes []sheep.Node) []survey.Node {
	return survey.Nodes(ctx, s.rc, nodes)
}

// Top returns the rates of the busy volumes and of all nodes, the busiest first. It takes a few
// seconds if a node hangs, or has to begin measuring.
func (s Nodes) Top(ctx context.Context) (survey.Top, error) {
	own := s.quiet()
	defer own.end()
	m, err := own.members(ctx)
	if err != nil {
		return survey.Top{}, err
	}
	if ours, _ := own.rc.Ours(ctx); !ours {
		return survey.Top{}, Refuse(Unsupported, "C Sheepdog does not measure its volumes: see 'dog node stat -w'")
	}
	return survey.Measure(ctx, own.rc, m.Nodes, s.cfg.Pause)
}

// Dump returns what a node tells about itself, for a bug report. The reports are no stable API.
func (s Nodes) Dump(ctx context.Context, n Node) (survey.Dump, error) {
	own := s.quiet()
	defer own.end()
	d, err := survey.DumpOf(ctx, own.rc, n.dialAddr())
	if err != nil {
		return d, failed(err, "Failed to ask node %v", n)
	}
	return d, nil
}

// A Scrub is the state of a node's background scrub.
type Scrub struct {
	Node    string     `json:"node,omitzero"` // host:port; empty for the entry node
	On      bool       `json:"on"`
	Running bool       `json:"running"`
	Waiting bool       `json:"waiting"` // it runs, and waits for recovery or for its hours
	Next    time.Time  `json:"next,omitzero"`
	Last    *ScrubPass `json:"last,omitempty"` // the pass that ended last
	Now     *ScrubPass `json:"now,omitempty"`  // the one that runs
	Left    []ObjectID `json:"left"`           // objects whose copies differ
}

// A ScrubPass is one pass over the objects of a node.
type ScrubPass struct {
	Began     time.Time `json:"began"`
	Ended     time.Time `json:"ended,omitzero"`
	Compared  uint64    `json:"compared"`
	Differing uint64    `json:"differing"`
	Repaired  uint64    `json:"repaired"`
	Bytes     uint64    `json:"bytes"`
}

// Scrubs returns the scrubs of the nodes that tell them.
func (s Nodes) Scrubs(ctx context.Context) (list []Scrub, _ error) {
	nodes, err := s.nodes(ctx)
	all, _ := askEach(nodes, func(n Node) (*Scrub, error) { return s.scrub(ctx, n.Addr()), nil })
	for _, one := range all {
		if one != nil {
			list = append(list, *one)
		}
	}
	return list, err
}

func (s Nodes) scrub(ctx context.Context, addr netip.AddrPort) *Scrub {
	r, err := remote.Report[report.Scrub](ctx, s.rc, dialAddr(addr))
	if err != nil {
		return nil
	}
	pass := func(p report.ScrubPass) *ScrubPass {
		if p.Began == 0 {
			return nil
		}
		return &ScrubPass{unixStamp(int64(p.Began)), unixStamp(int64(p.Ended)), p.Compared, p.Differing, p.Repaired, p.Bytes}
	}
	return &Scrub{addrText(addr), r.On, r.Running, r.Held, unixStamp(int64(r.Next)), pass(r.Last), pass(r.Now), objectIDs(r.Left)}
}

// addrText returns host:port, or "" for the zero address.
func addrText(addr netip.AddrPort) string {
	if !addr.IsValid() {
		return ""
	}
	return sheep.FormatAddr(addr)
}

// SlowAge is how long a request must have been in flight to count as slow.
const SlowAge = report.SlowAge

// A Request is a request of a client that is in flight at a node.
type Request struct {
	Node
	Age     Duration    `json:"age_seconds"`
	Op      string      `json:"op"`
	Object  ObjectID    `json:"object"`
	Volume  ID          `json:"vdi_id"`
	Name    string      `json:"name"`
	State   string      `json:"state"`     // what it waits for
	Waits   []string    `json:"waits_for"` // host:port of the nodes that have not answered
	Epoch   sheep.Epoch `json:"epoch"`     // 0 if that does not matter
	Client  string      `json:"client"`
	GivenUp bool        `json:"given_up"` // its client does not wait any more
	Reason  string      `json:"reason"`
}

// slowTimeout bounds the wait for each node, because that node may be the one that hangs.
const slowTimeout = 3 * time.Second

// Slow lists the slow requests at the given nodes, the oldest first.
func (s Nodes) Slow(ctx context.Context, nodes []Node) ([]Request, error) {
	lists, err := askEach(nodes, func(n Node) ([]Request, error) {
		ctx, cancel := context.WithTimeoutCause(ctx, slowTimeout, fmt.Errorf("no answer in %v", slowTimeout))
		defer cancel()
		list, err := remote.Report[report.Slow](ctx, s.rc, n.dialAddr())
		if err != nil {
			return nil, failed(err, "Failed to get the slow requests of node %d", n.ID)
		}
		return s.requests(n, list), nil
	})
	all := append([]Request{}, slices.Concat(lists...)...)
	slices.SortStableFunc(all, func(a, b Request) int { return cmp.Compare(b.Age, a.Age) })
	return all, err
}

// InFlight lists all requests at the entry node.
func (s Nodes) InFlight(ctx context.Context) ([]Request, error) {
	nodes, err := s.nodes(ctx)
	if err != nil {
		return nil, err
	}
	list, err := remote.Report[report.InFlight](ctx, s.rc, "")
	if err != nil {
		return nil, requestFailed(err)
	}
	i := slices.IndexFunc(nodes, func(n Node) bool { return n.Addr() == list.Node })
	if i < 0 {
		return nil, Refuse(Failed, "No node of the cluster is at %v", list.Node)
	}
	return s.requests(nodes[i], list.Slow), nil
}

func (s Nodes) requests(n Node, list report.Slow) []Request {
	rows := []Request{}
	for _, r := range list.Requests {
		row := Request{
			Node: n, Age: Duration(r.Age.Round(time.Millisecond)), Op: r.Op, Object: ObjectID(r.ID), Volume: ID(r.ID.VDI()), Name: r.Name,
			State: r.State, Waits: []string{}, Epoch: r.Epoch, Client: r.Client, GivenUp: r.GivenUp, Reason: strings.ReplaceAll(r.Reason, "\n", "; "),
		}
		for _, addr := range r.Nodes {
			row.Waits = append(row.Waits, sheep.FormatAddr(addr))
		}
		rows = append(rows, row)
	}
	if more := int(list.Total) - len(rows); more > 0 {
		s.warn("node %d has %d more", n.ID, more)
	}
	return rows
}

// A Tracer records the execution of a daemon.
type Tracer struct {
	Name  string `json:"name"`
	State string `json:"state"`
}

// Tracers lists the tracers of the entry node.
func (s Nodes) Tracers(ctx context.Context) ([]Tracer, error) {
	lines, err := s.rc.Control().Tracers(ctx)
	if err != nil {
		return nil, requestFailed(err)
	}
	list := []Tracer{}
	for line := range strings.Lines(lines) {
		name, state, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "\t")
		list = append(list, Tracer{name, state})
	}
	return list, nil
}

// SetTracer enables or disables a tracer of the entry node. It fails if that changes nothing.
func (s Nodes) SetTracer(ctx context.Context, name string, on bool) error {
	switch err := s.rc.Control().SetTracer(ctx, name, on); {
	case remote.Result(err) == proto.ResultNotSupported:
		return Refuse(NotFound, "no such tracer %s", name)
	case remote.Result(err) != proto.ResultInvalid:
		return requestFailed(err)
	case on:
		return Refuse(Failed, "tracer %s is already enabled", name)
	}
	return Refuse(Failed, "tracer %s is not enabled", name)
}

// Trace returns the recent execution trace of the entry node, for go tool trace.
func (s Nodes) Trace(ctx context.Context) ([]byte, error) {
	b, err := s.rc.Control().Trace(ctx)
	if remote.Result(err) == proto.ResultInvalid {
		return nil, Refuse(Failed, "No tracer is enabled: run 'dog trace enable runtime' first")
	}
	return b, requestFailed(err)
}

// LogLevel returns the level that the entry node logs at: 0 (emerg) to 7 (debug).
func (s Nodes) LogLevel(ctx context.Context) (int, error) {
	level, err := s.rc.Control().LogLevel(ctx)
	return level, requestFailed(err)
}

// SetLogLevel sets the level that the entry node logs at.
func (s Nodes) SetLogLevel(ctx context.Context, level int) error {
	return requestFailed(s.rc.Control().SetLogLevel(ctx, level))
}
