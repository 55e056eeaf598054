package node

import (
	"context"
	"fmt"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/report"
)

// service does what the opening of a disk does first: it checks the lease, and catches up
// with the cluster's log.
func (n *node) service(ctx context.Context, _ sheep.VDIID) (report.Service, error) {
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()
	err := n.cluster.Lease()
	if err == nil {
		err = n.cluster.Sync(ctx)
	}
	var s report.Service
	switch {
	case err == nil:
	case ctx.Err() != nil:
		s.Refusal = fmt.Sprintf("the cluster's log has not answered for %v", logTimeout)
	default:
		s.Refusal = strings.TrimPrefix(err.Error(), sheep.ErrCluster.Error()+": ")
	}
	return s, nil
}
