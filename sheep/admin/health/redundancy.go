package health

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
)

// redundancy adds findings if VDIs need more zones than the cluster has. most is the most zones
// that it has ever had. redundancy returns the policies in use and the settings of the cluster,
// if it has learnt them.
func (r *Report) redundancy(ctx context.Context, c *remote.Cluster, zones, most int) (_ []sheep.Policy, info proto.ClusterInfo) {
	states, err := c.States(ctx)
	if err != nil {
		r.find(Degraded, "the volumes are not known: %v", err)
		return nil, info
	}
	short, want := 0, 0
	for _, s := range states {
		p, err := sheep.PolicyFromWire(s.Copies, s.CopyPolicy)
		if err == nil && !s.Deleted && !p.Erasure() && p.Width() > zones {
			short++
			want = max(want, p.Width())
		}
	}
	if short > 0 {
		r.find(Degraded, "%d volumes and snapshots want up to %d copies, and there are %d zones", short, want, zones)
	}
	info, err = c.Info(ctx, "")
	if err != nil {
		r.find(Degraded, "the settings of the cluster are not known: %v", err)
		return nil, info
	}
	if short > 0 && info.Flags&proto.ClusterStrict != 0 {
		level := Degraded
		if slices.ContainsFunc(policiesOf(states, info), func(p sheep.Policy) bool { return !p.Erasure() && zones < p.Width() && p.Width() <= most }) {
			level = Stopped
		}
		r.find(level, "writes to them fail, because the cluster is strict; %s", addZones)
	}
	for _, s := range Shortages(states, info.Flags, zones) {
		if s.Level == Stopped && !Writable(s.Policy, info.Flags, most) { // so no client misses them
			s.Level, s.Remedy = Degraded, "the cluster has never had enough zones for them: add nodes in new zones, or delete these volumes"
		}
		r.find(s.Level, "%s; %s", s.Effect, s.Remedy)
	}
	return policiesOf(states, info), info
}

// Writable reports whether a cluster with the given flags and so many zones takes writes to
// a VDI with the policy p.
func Writable(p sheep.Policy, flags proto.ClusterFlags, zones int) bool {
	switch {
	case zones >= p.Width():
		return true
	case p.Erasure():
		return shortage(p, flags, zones).Level < Stopped
	}
	return zones > 0 && flags&proto.ClusterStrict == 0
}

const addZones = "start the absent nodes, or add nodes in new zones"

// A Shortage says what too few zones do to the VDIs of one erasure code.
type Shortage struct {
	Level  Level // Stopped if clients cannot write, else Degraded
	Effect string
	Remedy string // the operator's next step
	Policy sheep.Policy
}

// Shortages returns the shortages that a cluster with the given VDIs and flags has with
// so many zones. The narrowest code comes first.
func Shortages(states []proto.VDIState, flags proto.ClusterFlags, zones int) (all []Shortage) {
	count := make(map[sheep.Policy]int)
	for _, s := range states {
		if p, err := sheep.PolicyFromWire(s.Copies, s.CopyPolicy); err == nil && !s.Deleted && p.Erasure() && p.Width() > zones {
			count[p]++
		}
	}
	for _, p := range slices.SortedFunc(maps.Keys(count), byWidth) {
		s := shortage(p, flags, zones)
		s.Policy = p
		s.Effect = fmt.Sprintf("%d volumes and snapshots with the code %v have %d of %d zones: %s", count[p], p, zones, p.Width(), s.Effect)
		all = append(all, s)
	}
	return all
}

// shortage puts into words the rules by which a gateway admits requests.
func shortage(p sheep.Policy, flags proto.ClusterFlags, zones int) Shortage {
	switch parity := zones - p.Needed(); {
	case parity < 0:
		return Shortage{Level: Stopped, Effect: "they are unavailable", Remedy: "start the absent nodes"}
	case flags&proto.ClusterStrict != 0:
		return Shortage{Level: Stopped, Effect: "writes fail, because the cluster is strict", Remedy: addZones}
	case parity > 0:
		return Shortage{Level: Degraded, Effect: fmt.Sprintf("they serve with %d of %d parity strips", parity, p.Parity), Remedy: addZones}
	case flags&proto.ClusterNoParity != 0:
		return Shortage{Level: Degraded, Effect: "they serve without parity", Remedy: addZones}
	}
	return Shortage{Level: Stopped, Effect: "writes wait", Remedy: "start a node in another zone, or write without parity: dog cluster min-parity 0"}
}
