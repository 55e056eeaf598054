package command

import (
	"context"
	"strconv"

	"sheepdog/sheep/rpc/proto"
)

// clusterMinParity shows or sets how many parity strips a write must reach.
func clusterMinParity(ctx context.Context, s *session) error {
	if len(s.args) > 0 {
		strips, err := strconv.ParseUint(s.args[0], 10, 1)
		if err != nil {
			return badUsage("Please say 0 or 1, not '%s'", s.args[0])
		}
		if err := s.SetMinParity(ctx, uint32(strips)); err != nil {
			return requestFailed(err)
		}
	}
	info, err := s.Info(ctx, "")
	switch {
	case err != nil:
		return requestFailed(err)
	case info.Flags&proto.ClusterNoParity != 0:
		s.print("Minimum parity: 0 (writes go on without parity; one more failure then loses data)\n")
	default:
		s.print("Minimum parity: 1 (writes wait while no zone is left for parity)\n")
	}
	return nil
}
