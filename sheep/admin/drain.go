package admin

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/health"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/units"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// member returns the node at an address, and the other members. For an absent node the result has
// only the address.
func (s Nodes) member(ctx context.Context, addr netip.AddrPort) (n sheep.Node, others []sheep.Node, present bool, _ error) {
	m, err := s.members(ctx)
	i := slices.IndexFunc(m.Nodes, func(n sheep.Node) bool { return n.Addr == addr })
	if i < 0 {
		return sheep.Node{Addr: addr}, m.Nodes, false, err
	}
	n = m.Nodes[i]
	return n, slices.Delete(m.Nodes, i, i+1), true, nil
}

// Maintain announces that a node will be absent, so that its departure starts no recovery. d may be
// Forever, and 0 ends the maintenance. It warns of volumes that will lack redundancy.
func (s Nodes) Maintain(ctx context.Context, addr netip.AddrPort, d Duration) error {
	n, others, _, err := s.member(ctx, addr)
	if err != nil {
		return err
	}
	err = s.rc.Control().Maintain(ctx, n, time.Duration(d))
	if remote.Result(err) == proto.ResultInvalid {
		return Refuse(NotFound, "No node that stores data is or was at %v", n)
	}
	if err != nil || d == 0 {
		return requestFailed(err)
	}
	states, _ := s.rc.States(ctx) // the warnings only inform
	s.warnOfFewCopies(states)
	if info, err := s.rc.Info(ctx, ""); err == nil {
		for _, short := range health.Shortages(states, info.Flags, zones(others)) {
			s.warn("Take care: while the node is away, %s.", short.Effect)
		}
	}
	return nil
}

// warnOfFewCopies warns of VDIs that have at most one copy left while a node is
// absent.
func (s Nodes) warnOfFewCopies(states []proto.VDIState) {
	var single, double int
	for _, v := range states {
		p, err := sheep.PolicyFromWire(v.Copies, v.CopyPolicy)
		switch {
		case err != nil || v.Deleted || p.Erasure():
		case p.Copies == 1:
			single++
		case p.Copies == 2:
			double++
		}
	}
	if single > 0 {
		s.warn("Take care: %d volumes and snapshots have one copy, parts of them cannot be used while the node is away.", single)
	}
	if double > 0 {
		s.warn("Take care: %d volumes and snapshots have two copies, one of which is away with the node.", double)
	}
}

// A DrainRequest names a node whose copies move to the others.
type DrainRequest struct {
	Node     netip.AddrPort
	Force    bool     // even if the others seem to lack the space
	Progress Progress // in objects; the total may grow
}

// A Drained is the result of Drain.
type Drained struct {
	Node   string `json:"node"`                // host:port
	Others bool   `json:"other_drained_nodes"` // still run and vote, so they must stop one at a time
}

// Drain moves all copies off a node, and returns when nothing depends on it. The drain is state of
// the cluster: it continues after an interrupt, and a second call only follows it.
func (s Nodes) Drain(ctx context.Context, r DrainRequest) (Drained, error) {
	n, others, _, err := s.member(ctx, r.Node)
	if err != nil {
		return Drained{}, err
	}
	h, err := remote.Report[report.Healing](ctx, s.rc, "")
	switch {
	case err != nil:
		return Drained{}, requestFailed(err)
	case h.Disabled:
		return Drained{}, Refuse(Failed, "Recovery is disabled, no data would move: dog cluster recover enable")
	case !h.IsDrained(n):
		if err := s.startDrain(ctx, n, others, r.Force); err != nil {
			return Drained{}, err
		}
	}
	h, err = s.followDrain(ctx, n, r.Progress.meter(0))
	if CodeOf(err) == Interrupted || err != nil && ctx.Err() != nil {
		return Drained{}, Refuse(Interrupted, "Interrupted. The drain continues: 'dog node drain %v' shows it, --undo ends it", n)
	}
	return Drained{n.String(), slices.ContainsFunc(others, h.IsDrained)}, err
}

func (s Nodes) startDrain(ctx context.Context, n sheep.Node, others []sheep.Node, force bool) error {
	if n.VNodes == 0 {
		return Refuse(NotFound, "No node that stores data is at %v", n)
	}
	others = slices.DeleteFunc(slices.Clone(others), func(o sheep.Node) bool { return o.VNodes == 0 })
	if err := s.checkZones(ctx, zones(others)); err != nil {
		return err
	}
	if !force {
		if err := s.checkSpace(ctx, n, s.heirs(ctx, n, others)); err != nil {
			return err
		}
	}
	err := s.rc.Control().Drain(ctx, n, false)
	switch remote.Result(err) {
	case proto.ResultHalt:
		return Refuse(Failed, "The other nodes have too few zones for all copies")
	case proto.ResultInvalid:
		return Refuse(NotFound, "No node that stores data is at %v", n)
	}
	return requestFailed(err)
}

// checkZones returns an error if a volume needs more zones than there will be.
func (s Nodes) checkZones(ctx context.Context, zones int) error {
	states, err := s.rc.States(ctx)
	if err != nil {
		return failed(err, "Failed to get the states of the VDIs")
	}
	short, widest := 0, sheep.Policy{}
	for _, v := range states {
		if p, err := sheep.PolicyFromWire(v.Copies, v.CopyPolicy); err == nil && !v.Deleted && p.Width() > zones {
			short++
			if p.Width() > widest.Width() {
				widest = p
			}
		}
	}
	if widest.Erasure() {
		return Refuse(Failed, "The code %v needs %d zones, and the other nodes are in %d: add a node first", widest, widest.Width(), zones)
	}
	if short > 0 {
		return Refuse(Failed, "%d volumes and snapshots want up to %d copies, and the other nodes are in %d zones", short, widest.Width(), zones)
	}
	return nil
}

// heirs returns the nodes that may have to take all data of n: those of its class, if volumes use
// that and it has other nodes.
func (s Nodes) heirs(ctx context.Context, n sheep.Node, others []sheep.Node) []sheep.Node {
	alike := slices.DeleteFunc(slices.Clone(others), func(o sheep.Node) bool { return o.Class != n.Class })
	if n.Class == "" || len(alike) == 0 {
		return others
	}
	policies, _ := s.rc.Policies(ctx) // the check is an estimate
	for _, p := range policies {
		if p.Class == n.Class {
			return alike
		}
	}
	return others
}

// checkSpace returns an error if the data of n exceeds the free space of the others.
// That is an estimate, so Force overrides it.
func (s Nodes) checkSpace(ctx context.Context, n sheep.Node, others []sheep.Node) error {
	total, free, err := s.rc.Space(ctx, n)
	if err != nil {
		return failed(err, "Failed to get the space of node %v", n)
	}
	var room uint64
	for _, o := range others {
		_, f, err := s.rc.Space(ctx, o)
		if err != nil {
			return failed(err, "Failed to get the space of node %v", o)
		}
		room += f
	}
	if used := total - min(free, total); used > room {
		return Refuse(NoSpace, "Node %v has %s of data and the others have room for %s (-f drains it anyway)", n, units.Human(used), units.Human(room))
	}
	return nil
}

// moved sums the finished and the total objects of all nodes. It skips a node that
// does not answer.
func (s Nodes) moved(ctx context.Context) (done, total uint64) {
	members, err := s.rc.Membership(ctx)
	if err != nil {
		return 0, 0
	}
	for h := range remote.Ordered(slices.Values(members.Nodes), askWidth, func(n sheep.Node) report.Healing {
		h, _ := remote.Report[report.Healing](ctx, s.rc, remote.Address(n)) // zero after an error
		return h
	}) {
		done += h.Finished
		total += h.Total
	}
	return done, total
}

// followDrain returns the first report in which nothing depends on n.
func (s Nodes) followDrain(ctx context.Context, n sheep.Node, m *meter) (report.Healing, error) {
	for warned := false; ; {
		h, err := remote.Report[report.Healing](ctx, s.rc, "")
		switch {
		case err != nil:
			return h, requestFailed(err)
		case !h.IsDrained(n):
			return h, Refuse(Failed, "The drain of node %v was undone", n)
		case h.Disabled:
			return h, Refuse(Failed, "Recovery was disabled, no data moves any more: dog cluster recover enable")
		case h.Complete:
			return h, nil
		}
		if done, total := s.moved(ctx); done < total { // only h.Complete ends the drain
			m.total = max(m.total, total)
			m.set(max(m.done, done))
		}
		if !warned && h.Later > 0 {
			for _, a := range newDelay(h).Absent {
				s.warn("%v", a)
				warned = true
			}
		}
		if err := s.cfg.Pause(ctx, time.Second); err != nil {
			return h, err
		}
	}
}

// Undrain gives a drained node its weight back.
func (s Nodes) Undrain(ctx context.Context, addr netip.AddrPort) error {
	n, _, _, err := s.member(ctx, addr)
	if err != nil {
		return err
	}
	return requestFailed(s.rc.Control().Drain(ctx, n, true))
}

// Forget drops the record of a drained node that has stopped. It refuses while the node may have a
// copy that the others lack.
func (s Nodes) Forget(ctx context.Context, addr netip.AddrPort) error {
	n, _, present, err := s.member(ctx, addr)
	if err != nil {
		return err
	}
	switch h, err := remote.Report[report.Healing](ctx, s.rc, ""); {
	case err != nil:
		return requestFailed(err)
	case !h.IsDrained(n):
		return Refuse(NotFound, "No drained node is at %v: 'dog cluster health' lists them", n)
	case present:
		return Refuse(Failed, "Node %v still runs: stop it first", n)
	case !h.Complete:
		return Refuse(Failed, "Node %v may have copies that the others lack: wait for the end of recovery", n)
	}
	return requestFailed(s.rc.Control().Drain(ctx, n, true))
}
