package remote

import (
	"context"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/proto"
	"sheepdog/sheep/report"
)

// Status returns what the cluster log says of one VDI.
func (c *Cluster) Status(ctx context.Context, vdi sheep.VDIID) (report.VDIStatus, error) {
	list, err := report.Get[report.VDIs](vdi, c.reportSender(ctx, ""))
	if err != nil {
		return report.VDIStatus{}, err
	}
	i := slices.IndexFunc(list.VDIs, func(s report.VDIStatus) bool { return s.VDI == vdi })
	if i < 0 {
		return report.VDIStatus{}, sheep.ErrNoVDI
	}
	return list.VDIs[i], nil
}

// SetDeadline sets how long clients of the VDI, or with 0 of the cluster, wait for
// a request: 0 is for ever, and proto.AsCluster, of a VDI, what the cluster says.
func (c *Cluster) SetDeadline(ctx context.Context, vdi sheep.VDIID, d time.Duration) error {
	_, _, err := c.Do(ctx, Request{Op: proto.OpSetDeadline, Data: proto.DeadlineOrder{VDI: vdi, Deadline: d}.Append(nil)})
	return err
}
