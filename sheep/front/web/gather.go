package web

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/health"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/rpc/report"
)

const (
	askWidth = 32 // questions in flight
	maxWaits = 20 // listed requests, and listed objects
	maxWhy   = 3  // reasons below the verdict
)

// A page is what the template shows.
type page struct {
	Time    time.Time
	Self    sheep.Node
	Version string
	Epoch   sheep.Epoch
	Paused  bool

	Health  health.Report
	Space   health.Space
	Clients load

	Nodes      []node
	Up         int // nodes that have answered
	Recovering []node
	Tree       tree

	Slow    report.Slow
	Waiting report.Waiting
}

// A node holds the answers of one node.
type node struct {
	sheep.Node
	State    string // one word or two
	Level    health.Level
	Answered bool
	Space    health.Space
	Disks    []disk
	Healing  report.Healing
	Load     load // of clients and peers
	Measured bool // the node runs with --metrics

	load    report.Load
	slow    report.Slow
	waiting report.Waiting
}

// A disk is one directory of a node's store.
type disk struct {
	Path  string
	State report.DiskState
	health.Space
}

// gather asks all its questions side by side, so a hung node delays only its own answers.
func (h *Handler) gather(ctx context.Context, c *remote.Cluster) page {
	source, view := h.source, h.source.View()
	p := page{Self: source.Node(), Version: sheep.Version(), Epoch: view.Epoch, Nodes: nodesOf(view), Tree: newTree(source)}
	var wg sync.WaitGroup
	wg.Go(func() { p.Health = health.Diagnose(ctx, c) })
	wg.Go(func() { each(p.Nodes, func(n *node) { n.ask(ctx, c) }) })
	wg.Go(func() { each(p.Tree.Rows, func(v *vdi) { v.readHeader(ctx, h.inodes) }) })
	var access report.Attachments
	wg.Go(func() { access, _ = c.Attachments(ctx) })           // without them the page shows the locks
	epochs, _, _ := c.Epochs(ctx, view.Epoch, len(view.Nodes)) // the diagnosis reports a failure
	wg.Wait()
	p.Tree.addAccess(access)
	if len(epochs) > 1 && p.Health.Level != health.OK { // a healthy cluster does not miss a node that has left
		p.Nodes = withAbsent(p.Nodes, epochs[1].Nodes)
	}
	for _, n := range p.Nodes {
		p.add(n)
	}
	slices.SortFunc(p.Slow.Requests, func(a, b report.SlowRequest) int { return cmp.Compare(b.Age, a.Age) })
	p.Slow.Requests = p.Slow.Requests[:min(len(p.Slow.Requests), maxWaits)]
	p.Waiting.Objects = p.Waiting.Objects[:min(len(p.Waiting.Objects), maxWaits)]
	p.Time = time.Now()
	return p
}

func each[T any](items []T, fn func(*T)) {
	var g errgroup.Group
	g.SetLimit(askWidth)
	for i := range items {
		g.Go(func() error { fn(&items[i]); return nil })
	}
	_ = g.Wait() // fn has no errors
}

const absent = "absent"

// nodesOf returns the members and the nodes that the cluster misses, by address.
func nodesOf(view *cluster.View) (nodes []node) {
	for _, m := range view.Members {
		nodes = append(nodes, node{Node: m.Node})
	}
	missed := slices.Clone(view.Nodes)
	for _, a := range view.Absences {
		missed = append(missed, a.Node)
	}
	return withAbsent(nodes, missed)
}

// withAbsent adds those of the expected nodes that are not listed yet, and sorts by address.
func withAbsent(nodes []node, expected []sheep.Node) []node {
	for _, n := range expected {
		nodes = append(nodes, node{Node: n, State: absent, Level: health.Stopped})
	}
	slices.SortStableFunc(nodes, func(a, b node) int { return sheep.CompareAddr(a.Addr, b.Addr) })
	return slices.CompactFunc(nodes, func(a, b node) bool { return a.Addr == b.Addr })
}

// ask fetches the reports of a member. A report that fails leaves its part of the page empty.
func (n *node) ask(ctx context.Context, c *remote.Cluster) {
	if n.State == absent {
		return
	}
	addr := remote.Address(n.Node)
	var err error
	if n.slow, err = remote.Report[report.Slow](ctx, c, addr); err != nil {
		n.State, n.Level = "no answer", health.Stopped
		return
	}
	n.Answered = true
	n.load, err = remote.Report[report.Load](ctx, c, addr)
	n.Load, n.Measured = load(n.load.Clients).plus(n.load.Peers), err == nil
	if n.Healing, err = remote.Report[report.Healing](ctx, c, addr); err != nil {
		n.State, n.Level = "waiting", health.Degraded
		return
	}
	n.waiting, _ = remote.Report[report.Waiting](ctx, c, addr)
	space, _ := remote.Report[report.Space](ctx, c, addr)
	n.Space = health.SpaceOf(space.Size, space.Free)
	n.Space.Full = space.Full()
	disks, _ := remote.Report[report.DiskSpaces](ctx, c, addr)
	for _, d := range disks {
		n.Disks = append(n.Disks, disk{d.Path, d.State, health.SpaceOf(d.Size, d.Free)})
	}
	n.State, n.Level = n.grade()
}

func (n *node) grade() (string, health.Level) {
	switch {
	case slices.ContainsFunc(n.Disks, func(d disk) bool { return d.State == report.DiskFailed }):
		return "drive failed", health.Degraded
	case n.Space.Full != "":
		return n.Space.Full, health.Degraded
	case n.Healing.IsDrained(n.Node):
		return "drained", health.Recovering
	case n.recovers():
		return "recovering", health.Recovering
	case n.VNodes == 0:
		return "gateway", health.OK
	}
	return "up", health.OK
}

func (n *node) recovers() bool {
	return n.Healing.Active && n.Healing.Finished+n.Healing.Later < n.Healing.Total
}

// add adds a node to the sums of the cluster.
func (p *page) add(n node) {
	if n.Answered {
		p.Up++
	}
	if n.recovers() {
		p.Recovering = append(p.Recovering, n)
	}
	p.Space = health.SpaceOf(p.Space.Size+n.Space.Size, p.Space.Free+n.Space.Free)
	p.Clients = p.Clients.plus(n.load.Clients)
	for i, v := range p.Tree.Rows {
		if !v.Snapshot {
			p.Tree.Rows[i].Load = v.Load.plus(n.load.VDIs[v.Name])
		}
	}
	p.Slow = report.Slow{Total: p.Slow.Total + n.slow.Total, Requests: append(p.Slow.Requests, n.slow.Requests...)}
	p.Waiting = report.Waiting{Total: p.Waiting.Total + n.waiting.Total, Objects: append(p.Waiting.Objects, n.waiting.Objects...)}
}

// A verdict is the health of the cluster in one line.
type verdict struct{ Word, Meaning string }

func (p page) Verdict() verdict {
	switch p.Health.Level {
	case health.OK:
		return verdict{"Healthy", "Every volume has all its copies."}
	case health.Recovering:
		return verdict{"Recovering", "The cluster serves while it restores copies."}
	case health.Degraded:
		return verdict{"Degraded", "The cluster serves, but needs attention."}
	case health.Stopped:
		return verdict{"Stopped", "Some or all volumes are out of service."}
	}
	return verdict{"Unknown", "This node cannot ask the cluster."}
}

// Why returns the first reasons that decide the verdict.
func (p page) Why() []string { return p.Health.Worst[:min(len(p.Health.Worst), maxWhy)] }
