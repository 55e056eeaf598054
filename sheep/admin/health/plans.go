package health

import (
	"time"
)

// longWait is how long an operation on a disk may wait before that is a finding.
const longWait = 10 * time.Second

// plans adds the operations that have long been waiting. Clients cannot write to their disks.
func (r *Report) plans(a answer) {
	for _, p := range a.plans.Open {
		level, outlook := Degraded, "it will be given up"
		if p.Committed {
			level, outlook = Stopped, "it cannot be undone, and holds the disk until then"
		}
		if p.Waited >= longWait {
			r.find(level, "the operation '%s' on disk %q at node %v has waited %v for %s; %s",
				p.Op, p.Name, a.node, p.Waited.Round(time.Second), p.WaitsFor, outlook)
		}
	}
}
