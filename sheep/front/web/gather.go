package web

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/events"
	"sheepdog/sheep/admin/health"
	"sheepdog/sheep/admin/mirror"
	"sheepdog/sheep/admin/schedule"
	"sheepdog/sheep/admin/survey"
	"sheepdog/sheep/admin/tenancy"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/rpc/report"
)

const (
	askWidth     = 32 // questions in flight
	maxWaits     = 20 // listed requests, and listed objects
	maxSchedules = 30
	maxWhy       = 3 // reasons below the verdict
)

// An overview is what the status page shows.
type overview struct {
	frame
	state
	Search string
	Tree   tree

	// These are zero outside a Console.
	Events []events.Event
	Quota  *tenancy.Tenant
}

// A state is what the cluster has answered. Viewers share it, so nobody changes it after gather.
type state struct {
	Time    time.Time
	Self    sheep.Node
	Version string
	Epoch   sheep.Epoch

	Health  admin.Health
	Space   health.Space
	Clients load

	Nodes      []node
	Up         int // nodes that have answered
	Recovering []node

	Schedules []schedule.Schedule // without those of mirrors
	Mirrors   []mirror.Status

	Slow    report.Slow
	Waiting report.Waiting

	zones             int             // of the epoch; 0 before the format
	loads             map[string]load // by the full names of the volumes
	access, blocklist []admin.Access
}

// A node is one row of the nodes.
type node struct {
	survey.Node
	Traits     admin.Node // has its names and its class; zero for an absent one
	Maintained bool
}

// Traffic returns the requests of clients and peers.
func (n node) Traffic() load { return load(n.Load.Clients).plus(n.Load.Peers) }

// gather asks all its questions side by side, so a hung node delays only its own answers. A
// question that fails leaves its part empty, and the health tells why.
func (p *Page) gather(ctx context.Context) state {
	c, view := p.connect(), p.source.View()
	defer c.Close()
	s := state{Self: p.source.Node(), Version: sheep.Version(), Epoch: view.Epoch, zones: zonesOf(view.Nodes), loads: make(map[string]load)}
	var members []sheep.Node
	for _, m := range view.Members {
		members = append(members, m.Node)
	}
	var wg sync.WaitGroup
	var info admin.Info
	wg.Go(func() { s.Health = c.Cluster().Health(ctx) })
	wg.Go(func() { info, _ = c.Cluster().Info(ctx) })
	wg.Go(func() { s.access, _ = c.Attachments().List(ctx, "") })
	wg.Go(func() { s.blocklist, _ = c.Attachments().Blocklist(ctx, "") })
	wg.Go(func() { s.Mirrors, _ = mirror.New(c, mirror.Config{}).List(ctx) })
	wg.Go(func() { s.Schedules = listSchedules(ctx, c) })
	named := make(map[netip.AddrPort]admin.Node)
	wg.Go(func() {
		list, _ := c.Nodes().List(ctx)
		for _, n := range list {
			named[n.Addr()] = n
		}
	})
	nodes := c.Nodes().Survey(ctx, members)
	wg.Wait()

	for _, n := range withAbsent(nodes, expectedNodes(view, info, s.Health)) {
		s.add(node{n, named[n.Addr], p.maintained(n.Node)})
	}
	s.cutWaits()
	s.Time = time.Now()
	return s
}

// listSchedules returns those that fail or are overdue first.
func listSchedules(ctx context.Context, c *admin.Client) []schedule.Schedule {
	all, _ := schedule.Of(c).List(ctx)
	var troubled, rest []schedule.Schedule
	for _, s := range all {
		switch {
		case s.Action == schedule.Mirror:
		case levelOf(s.State(time.Now())) == health.Degraded:
			troubled = append(troubled, s)
		default:
			rest = append(rest, s)
		}
	}
	return append(troubled, rest...)
}

// FirstSchedules returns those that the page lists.
func (s state) FirstSchedules() []schedule.Schedule {
	return s.Schedules[:min(len(s.Schedules), maxSchedules)]
}

// levelOf returns the level that gives the state of a schedule or a mirror its colour.
func levelOf(state string) health.Level {
	switch state {
	case "ok", "running":
		return health.OK
	case "failing", "overdue", "diverged":
		return health.Degraded
	}
	return health.Recovering
}

// expectedNodes returns the nodes that the page lists even if they are no members.
func expectedNodes(view *cluster.View, info admin.Info, h admin.Health) []sheep.Node {
	expected := slices.Clone(view.Nodes)
	for _, a := range view.Absences {
		expected = append(expected, a.Node)
	}
	if len(info.Epochs) > 1 && !h.OK() { // a healthy cluster does not miss a node that has left
		for _, n := range info.Epochs[1].Nodes {
			expected = append(expected, sheep.Node{Addr: n.Addr(), Zone: sheep.ZoneID(n.Zone), VNodes: n.VNodes})
		}
	}
	return expected
}

func (p *Page) maintained(n sheep.Node) bool {
	for _, m := range p.source.View().Maintenance {
		if m.Node.Addr == n.Addr && (m.Until.IsZero() || m.Until.After(time.Now())) {
			return true
		}
	}
	return false
}

// withAbsent adds those of the expected nodes that are not listed yet, and sorts by address.
func withAbsent(nodes []survey.Node, expected []sheep.Node) []survey.Node {
	for _, n := range expected {
		nodes = append(nodes, survey.Node{Node: n, State: "absent", Level: health.Stopped})
	}
	slices.SortStableFunc(nodes, func(a, b survey.Node) int { return sheep.CompareAddr(a.Addr, b.Addr) })
	return slices.CompactFunc(nodes, func(a, b survey.Node) bool { return a.Addr == b.Addr })
}

// add adds a node to the sums of the cluster.
func (s *state) add(n node) {
	if s.Nodes = append(s.Nodes, n); n.Answered {
		s.Up++
	}
	if n.Recovers() {
		s.Recovering = append(s.Recovering, n)
	}
	s.Space = health.SpaceOf(s.Space.Size+n.Space.Size, s.Space.Free+n.Space.Free)
	s.Clients = s.Clients.plus(n.Load.Clients)
	for name, l := range n.Load.VDIs {
		s.loads[name] = s.loads[name].plus(l)
	}
	s.Slow = report.Slow{Total: s.Slow.Total + n.Slow.Total, Requests: append(s.Slow.Requests, n.Slow.Requests...)}
	s.Waiting = report.Waiting{Total: s.Waiting.Total + n.Waiting.Total, Objects: append(s.Waiting.Objects, n.Waiting.Objects...)}
}

func (s *state) cutWaits() {
	slices.SortFunc(s.Slow.Requests, func(a, b report.SlowRequest) int { return cmp.Compare(b.Age, a.Age) })
	s.Slow.Requests = s.Slow.Requests[:min(len(s.Slow.Requests), maxWaits)]
	s.Waiting.Objects = s.Waiting.Objects[:min(len(s.Waiting.Objects), maxWaits)]
}

// ofTenant returns what a tenant may know: the level of health, and the load of its own volumes.
func (s state) ofTenant(space tenancy.Space) state {
	own := state{Time: s.Time, Health: admin.Health{Level: s.Health.Level}}
	for name, l := range s.loads {
		if space.Has(name) {
			own.Clients = own.Clients.plus(l)
		}
	}
	return own
}

func each[T any](items []T, fn func(*T)) {
	var g errgroup.Group
	g.SetLimit(askWidth)
	for i := range items {
		g.Go(func() error { fn(&items[i]); return nil })
	}
	_ = g.Wait() // fn has no errors
}

// A verdict is the health of the cluster in one line.
type verdict struct{ Word, Meaning string }

func (s state) Verdict() verdict {
	switch s.Health.Level {
	case health.OK.String():
		return verdict{"Healthy", "Every volume has all its copies."}
	case health.Recovering.String():
		return verdict{"Recovering", "The cluster serves while it restores copies."}
	case health.Degraded.String():
		return verdict{"Degraded", "The cluster serves, but needs attention."}
	case health.Stopped.String():
		return verdict{"Stopped", "Some or all volumes are out of service."}
	}
	return verdict{"Unknown", "This node cannot ask the cluster."}
}

// Why returns the first reasons that decide the verdict.
func (s state) Why() []string { return s.Health.Worst[:min(len(s.Health.Worst), maxWhy)] }

// Tiles returns the graphs of all clients, with the times of day below them.
func (s state) Tiles() []graph {
	span := s.Clients.Span()
	tiles := []graph{s.Clients.Requests(), s.Clients.Throughput(), s.Clients.Latency()}
	for i := range tiles {
		for j, ago := range []time.Duration{span, span / 2, 0} {
			tiles[i].Axis[j] = s.Time.Add(-ago).Format(time.TimeOnly)
		}
	}
	return tiles
}
