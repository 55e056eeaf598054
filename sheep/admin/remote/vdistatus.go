package remote

import (
	"context"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// Status returns the owner, the lock and the deadline of one VDI, or sheep.ErrNoVDI.
func (c *Cluster) Status(ctx context.Context, vdi sheep.VDIID) (report.VDIStatus, error) {
	list, err := ReportOn[report.VDIs](ctx, c, vdi)
	if err != nil {
		return report.VDIStatus{}, err
	}
	i := slices.IndexFunc(list.VDIs, func(s report.VDIStatus) bool { return s.VDI == vdi })
	if i < 0 {
		return report.VDIStatus{}, sheep.ErrNoVDI
	}
	return list.VDIs[i], nil
}

// SetDeadline sets how long clients of the VDI wait for a request. With vdi 0 it sets
// the default of the cluster. A d of 0 means for ever, and proto.AsCluster returns a
// VDI to the default.
func (c *Cluster) SetDeadline(ctx context.Context, vdi sheep.VDIID, d time.Duration) error {
	_, _, err := c.Do(ctx, Request{Op: proto.OpSetDeadline, Data: proto.DeadlineOrder{VDI: vdi, Deadline: d}.Append(nil)})
	return err
}

// SetLimit sets the I/O limit of a disk, or removes it if limit is zero. The error matches
// sheep.ErrNoVDI for an unknown name, and sheep.ErrInvalid for a limit out of bounds.
func (c *Cluster) SetLimit(ctx context.Context, name string, limit sheep.Limit) error {
	_, _, err := c.Do(ctx, Request{Op: proto.OpSetLimit, Body: proto.LimitBody(limit).Body(), Data: proto.AppendName(nil, name)})
	return err
}
