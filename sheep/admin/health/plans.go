package health

import (
	"slices"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// longWait is how long an operation on a disk may wait before that is a finding.
const longWait = 10 * time.Second

// plans adds the operations that have long been waiting. Clients cannot write to their disks.
// absent are the nodes that may have what a committed one waits for.
func (r *Report) plans(a answer, absent []string) {
	for _, p := range a.plans.Open {
		level, outlook := Degraded, "it will be abandoned"
		if p.Committed {
			level, outlook = Stopped, "it cannot be undone, and holds the volume until then"
		}
		if p.Committed && len(absent) > 0 {
			outlook += ": start what is absent (" + strings.Join(absent, ", ") + ")"
		}
		if p.Waited >= longWait {
			r.find(level, "the operation '%s' on volume %q at node %v has waited %v for %s; %s",
				p.Op, p.Name, a.node, p.Waited.Round(time.Second), p.WaitsFor, outlook)
		}
	}
}

// absentNodes returns the storing nodes of the epochs that are not in the first one, the newest.
func absentNodes(epochs []proto.EpochRecord) (absent []string) {
	for _, e := range epochs {
		for _, n := range e.Nodes {
			present := slices.ContainsFunc(epochs[0].Nodes, func(m sheep.Node) bool { return m.Addr == n.Addr })
			if n.VNodes > 0 && !present && !slices.Contains(absent, n.String()) {
				absent = append(absent, n.String())
			}
		}
	}
	return absent
}
