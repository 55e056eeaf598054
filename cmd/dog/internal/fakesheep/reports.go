package fakesheep

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/report"
)

// reports returns the reports of node n.
func (c *Cluster) reports(n *node) report.Table {
	t := make(report.Table)
	report.Add(t, func(context.Context, sheep.VDIID) (report.Members, error) {
		if len(c.nodes) < 2 {
			return nil, sheep.ErrNotSupported
		}
		if c.Lost {
			return []report.Peer{{Node: n.Node}}, nil
		}
		if c.Alone {
			return c.alone(), nil
		}
		return []report.Peer{
			{Node: sheep.Node{Addr: netip.MustParseAddrPort("127.0.0.1:7909")}, Silent: time.Hour, Voter: true, Suspect: true},
			{Node: c.nodes[1].Node, Silent: 1600 * time.Millisecond, Member: true, Suspect: true},
			{Node: c.nodes[0].Node, Silent: 120 * time.Millisecond, Member: true, Voter: true, Leader: true},
		}, nil
	})
	report.Add(t, func(context.Context, sheep.VDIID) (report.Waiting, error) {
		var w report.Waiting
		if n.recover.Active {
			w = report.Waiting{Total: 300, Objects: []report.WaitingObject{
				{ID: sheep.DataObject(0x7c2b25, 3), Since: 1700000000, Reason: "node 127.0.0.1:7009 is absent:\nask again"}}}
		}
		return w, nil
	})
	report.Add(t, func(context.Context, sheep.VDIID) (report.Slow, error) {
		return report.Slow{Total: uint32(len(n.slow)), Requests: n.slow}, nil
	})
	report.Add(t, func(context.Context, sheep.VDIID) (report.Space, error) {
		return report.Space{Size: nodeSpace, Free: n.free, NearFull: nodeSpace / 20, Reserve: nodeSpace / 100}, nil
	})
	report.Add(t, func(context.Context, sheep.VDIID) (report.Scrub, error) {
		began := uint64(c.now.Unix())
		return report.Scrub{
			On: true, Next: began + 3600,
			Last: report.ScrubPass{Began: began, Ended: began + 60, Objects: 10, Compared: 9, Differing: 2, Repaired: 1, Bytes: 9 << 22},
		}, nil
	})
	report.Add(t, func(context.Context, sheep.VDIID) (report.Healing, error) {
		return c.stateOfHealing(n), nil
	})
	report.Add(t, func(_ context.Context, only sheep.VDIID) (report.VDIs, error) {
		list := report.VDIs{Deadline: c.deadline[0]}
		for _, id := range slices.Sorted(maps.Keys(c.used)) {
			if only == 0 || only == id {
				list.VDIs = append(list.VDIs, c.statusOf(id))
			}
		}
		return list, nil
	})
	return t
}
