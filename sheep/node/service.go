package node

import (
	"context"
	"fmt"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/report"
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
	switch {
	case err == nil:
		return report.Service{}, nil
	case ctx.Err() != nil:
		return report.Service{Refusal: fmt.Sprintf("the cluster's log has not answered for %v", logTimeout)}, nil
	}
	return report.Service{Refusal: strings.TrimPrefix(err.Error(), sheep.ErrCluster.Error()+": ")}, nil
}
