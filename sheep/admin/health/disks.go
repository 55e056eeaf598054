package health

import (
	"sheepdog/sheep"
	"sheepdog/sheep/rpc/report"
)

// disks adds a finding for each disk of n that needs an operator.
func (r *Report) disks(n sheep.Node, disks report.DiskSpaces) {
	for _, d := range disks {
		switch {
		case d.State == report.DiskFailed:
			r.find(Degraded, "disk %s of node %v has failed (%s): repair it and run dog node md plug, or run dog node md unplug", d.Path, n, d.Problem)
		case d.Problem != "":
			r.find(Degraded, "disk %s of node %v cannot be drained: %s", d.Path, n, d.Problem)
		}
	}
}
