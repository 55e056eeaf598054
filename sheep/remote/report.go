package remote

import (
	"context"

	"sheepdog/sheep/proto"
	"sheepdog/sheep/report"
)

// Report fetches a report from the daemon at addr, or from the entry if addr is empty.
// A daemon of C Sheepdog has no reports: the result is ResultInvalid.
func Report[R report.Report](ctx context.Context, c *Cluster, addr string) (R, error) {
	return report.Get[R](0, c.reportSender(ctx, addr))
}

func (c *Cluster) reportSender(ctx context.Context, addr string) func([32]byte, []byte) ([]byte, error) {
	return func(body [32]byte, into []byte) ([]byte, error) {
		_, data, err := c.Do(ctx, Request{Op: proto.OpGetReport, To: addr, Body: body, Into: into})
		return data, err
	}
}
