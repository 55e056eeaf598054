package command

import (
	"context"

	"sheepdog/sheep/rpc/proto"
)

// clusterReweight makes the nodes derive their vnodes from the present sizes of their
// disks.
func clusterReweight(ctx context.Context, s *session) error {
	return s.recoverResult(s.Simple(ctx, proto.OpReweight, ""))
}
