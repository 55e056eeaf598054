package node

import (
	"fmt"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/report"
	"sheepdog/sheep/volume/plans"
)

// plans reports the operations that this node executes, or will execute.
func (n *node) plans() report.Plans {
	list, queued := n.ops.Plans(), n.cluster.Plans().Queued()
	for _, q := range queued[:min(len(queued), report.MaxSlow)] {
		age := max(0, time.Since(q.Since))
		p := report.Plan{Op: plans.Name(q.Kind), Name: q.Scope.String(), Age: age, Waited: age, WaitsFor: "other operations"}
		if q.Behind != (sheep.Scope{}) {
			p.WaitsFor = fmt.Sprintf("an earlier operation on %q", q.Behind)
		}
		list.Queued = append(list.Queued, p)
	}
	return list
}

// plansOlderThan shows operations as the requests of clients.
func (n *node) plansOlderThan(age time.Duration) (list []report.SlowRequest) {
	all := n.plans()
	for i, p := range slices.Concat(all.Open, all.Queued) {
		r := report.SlowRequest{ID: p.Object, Name: p.Name, Op: p.Op, Client: "-", Age: p.Age, State: "plan"}
		if i >= len(all.Open) {
			r.State = "queue"
		}
		if p.WaitsFor != "" {
			r.Reason = "waits for " + p.WaitsFor
		}
		if p.Age >= age {
			list = append(list, r)
		}
	}
	return list
}
