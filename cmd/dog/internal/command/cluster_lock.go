package command

import (
	"context"

	"sheepdog/sheep/rpc/proto"
)

// clusterLock shows or sets whether the cluster locks disks.
func clusterLock(ctx context.Context, s *session) error {
	switch s.arg(0) {
	case "":
	case "on", "off":
		if err := s.SetLocks(ctx, s.args[0] == "on"); err != nil {
			return requestFailed(err)
		}
	default:
		return badUsage("Please say 'on' or 'off', not '%s'", s.args[0])
	}
	info, err := s.Info(ctx, "")
	if err != nil {
		return requestFailed(err)
	}
	state := "off"
	if info.Flags&proto.ClusterLock != 0 {
		state = "on"
	}
	s.print("Cluster locks: %s\n", state)
	return nil
}
