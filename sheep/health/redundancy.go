package health

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/proto"
	"sheepdog/sheep/remote"
)

// redundancy adds findings if VDIs need more zones than the cluster has. It returns the
// policies in use and the flags of the cluster, if it has learnt them.
func (r *Report) redundancy(ctx context.Context, c *remote.Cluster, zones int) ([]sheep.Policy, proto.ClusterFlags) {
	states, err := c.States(ctx)
	if err != nil {
		r.find(Degraded, "the disks are not known: %v", err)
		return nil, 0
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
		r.find(Degraded, "%d disks and snapshots want up to %d copies, and there are %d zones", short, want, zones)
	}
	info, err := c.Info(ctx, "")
	if err != nil {
		r.find(Degraded, "the settings of the cluster are not known: %v", err)
		return nil, 0
	}
	for _, s := range Shortages(states, info.Flags, zones) {
		r.find(s.Level, "%s; %s", s.Effect, s.Remedy)
	}
	return policiesOf(states, info), info.Flags
}

// A Shortage says what too few zones do to the VDIs of one erasure code.
type Shortage struct {
	Level  Level // Stopped if clients cannot write, else Degraded
	Effect string
	Remedy string // the operator's next step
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
		s.Effect = fmt.Sprintf("%d disks and snapshots with the code %v have %d of %d zones: %s", count[p], p, zones, p.Width(), s.Effect)
		all = append(all, s)
	}
	return all
}

// shortage puts into words the rules by which a gateway admits requests.
func shortage(p sheep.Policy, flags proto.ClusterFlags, zones int) Shortage {
	const addZones = "start the absent nodes, or add nodes in new zones"
	switch parity := zones - p.Needed(); {
	case parity < 0:
		return Shortage{Stopped, "they are unavailable", "start the absent nodes"}
	case flags&proto.ClusterStrict != 0:
		return Shortage{Stopped, "writes fail, because the cluster is strict", addZones}
	case parity > 0:
		return Shortage{Degraded, fmt.Sprintf("they serve with %d of %d parity strips", parity, p.Parity), addZones}
	case flags&proto.ClusterNoParity != 0:
		return Shortage{Degraded, "they serve without parity", addZones}
	}
	return Shortage{Stopped, "writes wait", "start a node in another zone, or write without parity: dog cluster min-parity 0"}
}
