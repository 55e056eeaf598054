// Package health diagnoses a cluster, for people and for monitors.
//
// A diagnosis asks every node for its reports, and compares the zones with the
// redundancy of the disks. Each finding has a level and a reason in words. The worst
// finding decides the level of the cluster. A forecast says what the loss of a zone would do.
//
// Operators ask when things are broken, so a diagnosis never fails. A node that does
// not answer is a finding.
package health

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/units"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// A Level grades the health of a cluster. A greater level is worse.
type Level int

// The levels.
const (
	OK          Level = iota
	Recovering        // copies are being made or compared
	Degraded          // it serves, but has lost redundancy or soon will
	Stopped           // it does not serve: unformatted, without a majority or a lease, waiting for members or zones, or shutting down
	Unreachable       // no sheep answers
)

func (l Level) String() string {
	return [...]string{"ok", "recovering", "degraded", "stopped", "unreachable"}[l]
}

// nearlyFull is the used share of a disk, in percent, at which the cluster counts as
// degraded.
const nearlyFull = 90

// A Report is what a diagnosis has found.
type Report struct {
	Level   Level
	Reasons []string // in the order found; level OK may have some, too
	Worst   []string // the reasons that have this Level

	VDIs       []VDI            // with damaged objects, ascending
	Unreadable []sheep.ObjectID // the objects that nobody can read at present, ascending
	Plans      uint64           // cluster operations that are open
	ZoneLoss   Forecast
	Usable     Usable // empty unless the cluster runs
	Outlooks   []Outlook

	names report.Names
}

// find adds a finding. It shows each sheep.Node among args with its name.
func (r *Report) find(l Level, format string, args ...any) {
	for i, arg := range args {
		if n, ok := arg.(sheep.Node); ok {
			args[i] = r.names.Node(n.Addr)
		}
	}
	r.Reasons = append(r.Reasons, fmt.Sprintf(format, args...))
	if l > r.Level {
		r.Level, r.Worst = l, nil
	}
	if l == r.Level {
		r.Worst = append(r.Worst, r.Reasons[len(r.Reasons)-1])
	}
}

// Diagnose asks all nodes and returns the findings. It changes nothing. The caller
// should give ctx a deadline, because a hung node never answers.
func Diagnose(ctx context.Context, c *remote.Cluster) Report {
	var r Report
	members, err := c.Membership(ctx)
	if err != nil {
		r.find(Unreachable, "no sheep answers: %v", err)
		return r
	}
	r.names = remote.Names(ctx, c)
	if err := c.Majority(ctx); err != nil {
		if fork, _ := remote.Report[report.Fork](ctx, c, ""); fork.Node != "" {
			r.find(Stopped, "%s", fork.Warning())
			return r
		}
		r.find(Stopped, "%v", err)
		r.ownDrives(ctx, c)
		if lost, ok := errors.AsType[*remote.LostMajority](err); ok {
			for _, n := range lost.Gone {
				r.find(Stopped, "node %v does not answer", n)
			}
		}
		return r
	}
	epochs, state, err := c.Epochs(ctx, members.Epoch, len(members.Nodes))
	switch {
	case err != nil:
		r.find(Unreachable, "the state of the cluster is not known: %v", err)
	case state != nil:
		r.find(Stopped, "%s", remote.Text(state))
		if errors.Is(state, sheep.ErrWaitForJoin) && len(epochs) > 0 {
			for _, n := range sheep.Missing(epochs[0].Nodes, members.Nodes) {
				who := n.AbsentFrom(members.Nodes)
				if who == n.String() { // else the name is that of its successor
					who = r.names.Node(n.Addr)
				}
				r.find(Stopped, "%s is missing and may have the newest data: start it, or abandon it (dog cluster recover force)", who)
			}
		}
	case len(epochs) > 0:
		r.epochs(epochs)
	}
	if err == nil && state == nil {
		r.running(ctx, c, members.Nodes, epochs)
	}
	return r
}

// running adds the findings of a cluster that has started.
func (r *Report) running(ctx context.Context, c *remote.Cluster, nodes []sheep.Node, epochs []proto.EpochRecord) {
	if s, _ := remote.Report[report.Service](ctx, c, ""); s.Refusal != "" { // older daemons do not tell
		r.find(Stopped, "this node serves no client: %s", s.Refusal)
		r.ownDrives(ctx, c)
		return // the cluster may have changed without it
	}
	var l layout
	l.peers, _ = remote.Report[report.Members](ctx, c, "") // most drivers have no voters
	most := zones(nodes)
	for _, e := range epochs {
		most = max(most, zones(e.Nodes))
	}
	var info proto.ClusterInfo
	l.policies, info = r.redundancy(ctx, c, zones(nodes), most)
	l.flags = info.Flags
	l.nodes = r.nodes(ctx, c, nodes, l.peers, absentNodes(epochs))
	l.names = r.names
	r.Usable, r.Outlooks = l.usable(info), Outlooks(l.loads())
	r.classes(l)
	if len(l.allSpaceRisks()) > 0 {
		l.countObjects(ctx, c)
	}
	r.forecast(l)
	r.schedules(ctx, c)
}

// epochs adds the findings from the epoch log, which is newest first and not empty. It
// names the nodes that have left since the last join, unless they were drained. They do not
// lower the level by themselves.
func (r *Report) epochs(epochs []proto.EpochRecord) {
	if epochs[0].RecoveryDisabled {
		r.find(Degraded, "recovery is disabled: dog cluster recover enable")
	}
	for all := epochs; len(epochs) > 1; epochs = epochs[1:] {
		e, before := epochs[0], epochs[1].Nodes
		for _, n := range before {
			if !n.In(e.Nodes) && !remote.LeftDrained(all, n) {
				what := "node"
				if slices.ContainsFunc(e.Nodes, func(o sheep.Node) bool { return o.Addr == n.Addr }) {
					what = "the former store of node"
				}
				r.find(OK, "%s %v is gone since epoch %d, %s", what, n, e.Epoch, e.Time.Format(time.DateTime))
			}
		}
		if slices.ContainsFunc(e.Nodes, func(n sheep.Node) bool { return !n.In(before) }) {
			return
		}
	}
}

// zones returns in how many zones the nodes store data.
func zones(nodes []sheep.Node) int {
	seen := make(map[sheep.ZoneID]bool)
	for _, n := range nodes {
		if n.VNodes > 0 {
			seen[n.Zone] = true
		}
	}
	return len(seen)
}

// askWidth is how many nodes are asked at once.
const askWidth = 16

// An answer holds the reports of one node.
type answer struct {
	node     sheep.Node
	recovery proto.RecoveryState
	waiting  report.Waiting
	space    Space
	full     string // near full, or full
	nearFull uint64 // see report.Space
	reserve  uint64
	growth   *int64
	damage   report.Damage
	plans    report.Plans
	scrub    report.Scrub
	healing  report.Healing
	fork     report.Fork
	cache    report.Cache
	access   report.Access
	disks    report.DiskSpaces
	syncs    report.Latencies
	err      error
}

// nodes fetches the reports of all nodes, adds their findings, and returns them.
func (r *Report) nodes(ctx context.Context, c *remote.Cluster, nodes []sheep.Node, peers report.Members, absent []string) []answer {
	ask := func(n sheep.Node) answer {
		a := answer{node: n}
		if a.recovery, a.err = c.Control().Recovery(ctx, remote.Address(n)); a.err != nil {
			return a
		}
		a.fork, _ = remote.Report[report.Fork](ctx, c, remote.Address(n))       // earlier releases have none
		a.healing, _ = remote.Report[report.Healing](ctx, c, remote.Address(n)) // C's daemons have none
		a.recovery.Active = a.recovery.Active || a.healing.Active               // includes a blocked recovery
		if a.recovery.Active {
			if a.waiting, a.err = remote.Report[report.Waiting](ctx, c, remote.Address(n)); a.err != nil {
				return a
			}
		}
		if room, err := remote.Report[report.Space](ctx, c, remote.Address(n)); err == nil {
			a.full, a.nearFull, a.reserve, a.space = room.Full(), room.NearFull, room.Reserve, SpaceOf(room.Size, room.Free)
			a.growth = room.Growth
		} else { // C's daemons have only this request, which looks at every file
			size, free, err := c.Space(ctx, n)
			a.space, a.err = SpaceOf(size, free), err
		}
		a.access, _ = remote.Report[report.Access](ctx, c, remote.Address(n))
		a.disks, _ = remote.Report[report.DiskSpaces](ctx, c, remote.Address(n))
		a.syncs, _ = remote.Report[report.Latencies](ctx, c, remote.Address(n))
		a.scrub, _ = remote.Report[report.Scrub](ctx, c, remote.Address(n))
		a.damage, _ = remote.Report[report.Damage](ctx, c, remote.Address(n))
		a.plans, _ = remote.Report[report.Plans](ctx, c, remote.Address(n))
		a.cache, _ = remote.Report[report.Cache](ctx, c, remote.Address(n))
		return a
	}
	var all []answer
	var d damage
	for a := range remote.Ordered(slices.Values(nodes), askWidth, ask) {
		all = append(all, a)
		r.node(a)
		r.plans(a, absent)
		r.disks(a.node, a.disks)
		r.cache(a.node, a.cache)
		d.add(a.damage)
	}
	d.findHeirs(ctx, c)
	r.damage(d, func(id sheep.VDIID) *proto.InodeHeader {
		h, err := c.Header(ctx, id)
		if err != nil {
			return nil
		}
		return h
	})
	r.salvage(all)
	r.slowDrives(all)
	r.suspects(peers)
	r.healing(all)
	r.access(all)
	return all
}

// node adds the findings of one node. A recovery of zero objects is none: every node
// runs one after a format.
func (r *Report) node(a answer) {
	since := func(w report.WaitingObject) string { return time.Unix(w.Since, 0).Format(time.DateTime) }
	waiting := a.waiting.Objects
	unknown := len(waiting) > 0 && waiting[0].ID == 0
	if unknown {
		r.find(Degraded, "node %v is not done with recovery since %s: %s", a.node, since(waiting[0]), waiting[0].Reason)
		waiting = waiting[1:]
		a.waiting.Total--
	}
	switch {
	case errors.Is(a.err, sheep.ErrWaitForFormat):
	case errors.Is(a.err, sheep.ErrDenied):
		r.find(Degraded, "node %v tells its state only to holders of its key, and to its --clients", a.node)
	case a.err != nil:
		r.find(Degraded, "node %v does not answer: %v", a.node, a.err)
	case len(waiting) > 0:
		r.find(Degraded, "node %v cannot bring %d objects up to date, the first of them since %s: %s",
			a.node, a.waiting.Total, since(waiting[0]), waiting[0].Reason)
	case (unknown || a.healing.Later > 0) && a.recovery.Finished+a.healing.Later >= a.recovery.Total: // the node only waits
	case a.recovery.Active && a.recovery.Total > 0:
		r.find(Recovering, "node %v is in recovery: %d of %d objects", a.node, a.recovery.Finished, a.recovery.Total)
	}
	switch used := Percent(a.space.Used, a.space.Size); {
	case a.full != "":
		r.find(Degraded, "the drive of node %v is %s, %s are free", a.node, a.full, units.Human(a.space.Free))
	case used >= nearlyFull:
		r.find(Degraded, "node %v is full to %d %%", a.node, used)
	}
	if n := len(a.scrub.Left); n > 0 {
		r.find(Degraded, "the copies of %d objects differ or are lost, and only a person can decide; the first is %v: dog vdi check", n, a.scrub.Left[0])
	}
}
