package node

import (
	"cmp"
	"context"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"sheepdog/recovery"
	"sheepdog/sheep"
	"sheepdog/sheep/base/registry"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// reports returns what this node tells its operators.
func (n *node) reports() report.Table {
	t := make(report.Table)
	report.Add(t, n.doors.access)
	report.Add(t, n.doors.audit.Report)
	report.Add(t, n.members)
	report.Add(t, n.service)
	report.Add(t, n.fork)
	report.Add(t, n.version)
	report.Add(t, n.traits.Names)
	report.Add(t, n.slow)
	report.Add(t, func(context.Context, sheep.VDIID) (report.Plans, error) { return n.plans(), nil })
	report.Add(t, n.inFlight)
	report.Add(t, n.load)
	report.Add(t, n.process)
	report.Add(t, n.cacheReport)
	report.Add(t, n.diskUsage)
	report.Add(t, n.diskSpaces)
	report.Add(t, n.latencies)
	report.Add(t, storedCounter(n.store.Usage))
	report.Add(t, whileServing(n, n.healing))
	report.Add(t, whileServing(n, n.waiting))
	report.Add(t, whileServing(n, n.damage))
	report.Add(t, whileServing(n, recovery.Salvager{Recoverer: n.recovery}.Salvageable))
	report.Add(t, whileServing(n, n.attrs().codedAttrs))
	report.Add(t, whileServing(n, n.space))
	report.Add(t, whileServing(n, n.scrubState))
	report.Add(t, whileServing(n, n.vdis))
	report.Add(t, whileServing(n, n.namesakes))
	report.Add(t, whileServing(n, n.catalog))
	report.Add(t, whileServing(n, n.files))
	report.Add(t, whileServing(n, n.limits))
	report.Add(t, n.records)
	report.Add(t, whileServing(n, n.attachments))
	return t
}

// whileServing refuses a report while the cluster waits for its format or its members.
// An empty report would then read as good news.
func whileServing[R report.Report](n *node, source report.Source[R]) report.Source[R] {
	return func(ctx context.Context, only sheep.VDIID) (none R, err error) {
		if err := n.cluster.View().Serving(); err != nil {
			return none, err
		}
		return source(ctx, only)
	}
}

func (n *node) version(context.Context, sheep.VDIID) (report.Version, error) {
	host, _ := os.Hostname() // the name only helps people
	return report.Version{
		Version: sheep.Version(), Level: uint8(cluster.BuildLevel), ClusterLevel: uint8(n.cluster.View().Level), Hostname: host,
	}, nil
}

// membersTimeout bounds the wait for the leader's list of members.
const membersTimeout = 5 * time.Second

func (n *node) members(ctx context.Context, _ sheep.VDIID) (report.Members, error) {
	ctx, cancel := context.WithTimeout(ctx, membersTimeout)
	defer cancel()
	peers, err := n.cluster.Peers(ctx)
	if err != nil {
		return nil, err
	}
	view := n.cluster.View()
	var members report.Members
	for _, p := range peers {
		members = append(members, describePeer(view, p))
	}
	return members, nil
}

func describePeer(view *cluster.View, p cluster.Peer) report.Peer {
	shown := report.Peer{Silent: p.Silent, Voter: p.Voter, Leader: p.Leader, Suspect: p.Suspect}
	if m, ok := view.Member(p.Member); ok {
		shown.Node, shown.Member = m.Node, true
	} else if addr, err := netip.ParseAddrPort(p.Addr); err == nil {
		shown.Node.Addr = addr
	}
	return shown
}

func (n *node) slow(context.Context, sheep.VDIID) (report.Slow, error) {
	return n.requestsOlderThan(report.SlowAge), nil
}

func (n *node) inFlight(context.Context, sheep.VDIID) (report.InFlight, error) {
	return report.InFlight{Slow: n.requestsOlderThan(0), Node: n.self.Addr}, nil
}

func (n *node) requestsOlderThan(age time.Duration) report.Slow {
	all := n.requests.Slow(age)
	list := report.Slow{Requests: n.plansOlderThan(age)}
	list.Total = uint32(len(all) + len(list.Requests))
	for _, r := range all[:min(len(all), report.MaxSlow)] {
		shown := report.SlowRequest{
			ID: r.ID, Age: r.Age, Epoch: r.Epoch, GivenUp: r.GivenUp, Op: r.Op.String(), State: r.State.String(), Client: r.Client.String(),
		}
		if vdi, ok := n.cluster.VDI(r.ID.VDI()); ok {
			shown.Name = vdi.Name
		}
		for _, n := range r.Nodes {
			shown.Nodes = append(shown.Nodes, n.Addr)
		}
		if r.Reason != nil {
			shown.Reason = r.Reason.Error()
		}
		list.Requests = append(list.Requests, shown)
	}
	slices.SortStableFunc(list.Requests, func(a, b report.SlowRequest) int { return cmp.Compare(b.Age, a.Age) })
	list.Requests = list.Requests[:min(len(list.Requests), report.MaxSlow)]
	return list
}

func (n *node) healing(context.Context, sheep.VDIID) (report.Healing, error) {
	p, view := n.recovery.Progress(), n.cluster.View()
	h := report.Healing{
		Epoch: view.Epoch, Finished: p.Finished, Total: p.Total, Left: p.Left, Objects: p.Objects, Bytes: p.Bytes,
		Rate: p.Rate, ETA: p.ETA, Later: p.Later, Delay: view.HealDelay, Limit: n.recovery.Throttle().Rate,
		Active: p.Running, Disabled: view.RecoveryDisabled, Complete: view.Complete(),
	}
	for _, a := range n.recovery.Awaited() {
		h.Absent = append(h.Absent, report.AbsentNode{Node: a.Node, Since: a.Since.Unix(), Left: a.Left, Maintained: a.Maintained})
	}
	for _, m := range view.Maintenance {
		shown := report.MaintainedNode{Node: m.Node}
		if !m.Until.IsZero() {
			shown.Until = m.Until.Unix()
		}
		h.Maintained = append(h.Maintained, shown)
	}
	h.Drained = view.Drained
	return h, nil
}

func (n *node) waiting(context.Context, sheep.VDIID) (report.Waiting, error) {
	all := n.recovery.Waiting()
	list := report.Waiting{Total: uint32(len(all))}
	for _, w := range all[:min(len(all), report.MaxWaiting)] {
		reason, _, _ := strings.Cut(w.Err.Error(), "\n")                 // the first of joined errors
		reason = strings.TrimSuffix(reason, ": "+sheep.ErrAgain.Error()) // of no use to an operator
		list.Objects = append(list.Objects, report.WaitingObject{ID: w.ID, Since: w.Since.Unix(), Reason: reason})
	}
	return list, nil
}

// damage reports the objects of one VDI, or of all if vdi is 0.
func (n *node) damage(_ context.Context, vdi sheep.VDIID) (report.Damage, error) {
	all := slices.DeleteFunc(n.recovery.Damage(), func(d report.Damaged) bool { return vdi != 0 && d.ID.VDI() != vdi })
	return report.Damage{
		Total: uint64(len(all)), Plans: uint64(n.cluster.Plans().Len()), Objects: all[:min(len(all), report.MaxDamaged)],
	}, nil
}

func (n *node) space(context.Context, sheep.VDIID) (report.Space, error) {
	if view := n.cluster.View(); view.Self < 0 || view.Nodes[view.Self].VNodes == 0 {
		return report.Space{}, nil
	}
	r, err := n.store.Capacity()
	return report.Space{Size: r.Size, Free: r.Free, NearFull: r.NearFull, Reserve: r.Reserve, Class: n.traits.Class(), Growth: n.traits.Growth.PerDay()}, err
}

func (n *node) diskUsage(context.Context, sheep.VDIID) (report.Disks, error) {
	return n.store.Usage(), nil
}

func (n *node) diskSpaces(context.Context, sheep.VDIID) (report.DiskSpaces, error) {
	return n.traits.Drives(), nil
}

func (n *node) scrubState(context.Context, sheep.VDIID) (report.Scrub, error) {
	return n.scrub.Report(), nil
}

// vdis reports on the VDI only. If that is 0, it reports on all VDIs that have an owner, a
// lock or a deadline of their own.
func (n *node) vdis(_ context.Context, only sheep.VDIID) (report.VDIs, error) {
	view := n.cluster.View()
	list := report.VDIs{Deadline: view.Deadline}
	if only != 0 {
		list.VDIs = []report.VDIStatus{n.vdiStatus(view, only)}
		return list, nil
	}
	for _, v := range n.cluster.VDITable().VDIs() {
		if s := n.vdiStatus(view, v.ID); s.Generation != 0 || len(s.Holders) > 0 || s.Deadline != proto.AsCluster {
			list.VDIs = append(list.VDIs, s)
		}
	}
	return list, nil
}

// namesakes reports the VDIs whose names have the key, and those whose names the log lacks. It
// sees all operations that had ended before the request.
func (n *node) namesakes(ctx context.Context, key sheep.VDIID) (ids report.Namesakes, _ error) {
	if err := n.cluster.Sync(ctx); err != nil {
		return nil, err
	}
	for _, v := range n.cluster.VDITable().VDIs() {
		if !v.Deleted && (v.Name == "" || report.NameKey(v.Name) == key) {
			ids = append(ids, v.ID)
		}
	}
	slices.Sort(ids)
	return ids, nil
}

// vdiStatus returns what the log says of a VDI.
func (n *node) vdiStatus(view *cluster.View, id sheep.VDIID) report.VDIStatus {
	s := report.VDIStatus{VDI: id, Deadline: proto.AsCluster, Tenure: n.cluster.Locks().TenureOf(id)}
	if own, ok := n.cluster.Owners().Owner(id); ok {
		s.Owner, s.Generation = own.Node.Addr, own.Generation
		s.Draining = own.Draining
		s.Frozen = own.Plan
	}
	if limit, ok := view.VDIDeadlines[id]; ok {
		s.Deadline = limit
	}
	lock := n.cluster.Locks().LockOf(id)
	s.Bound = lock.Life != 0
	if lock.State == sheep.Exclusive {
		s.Holders = append(s.Holders, lockHolder(lock.Owner, lock.Holder))
	}
	for _, p := range lock.Participants {
		s.Holders = append(s.Holders, lockHolder(p.Node, p.Holder))
	}
	return s
}

func lockHolder(n sheep.Node, h sheep.Holder) report.LockHolder {
	shown := report.LockHolder{Node: n.Addr, Client: h.Client}
	if !h.Since.IsZero() {
		shown.Since = h.Since.UnixNano()
	}
	return shown
}

func (n *node) limits(ctx context.Context, _ sheep.VDIID) (report.Limits, error) {
	err := n.cluster.Sync(ctx) // dog changes one field, and writes the others back
	return n.cluster.View().Limits.ByName, err
}

func (n *node) records(ctx context.Context, key sheep.VDIID) (report.Records, error) {
	return n.cluster.Registry().Where(ctx, func(r registry.Record) bool {
		return report.RecordKey(r.Kind, "") == key || report.RecordKey(r.Kind, r.Key) == key
	})
}

func (n *node) attachments(ctx context.Context, _ sheep.VDIID) (report.Attachments, error) {
	err := n.cluster.Sync(ctx)
	return n.cluster.Attachments().All(), err
}
