package command

import (
	"context"
	"strconv"

	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
)

// nodeVNodesSet sets the number of vnodes of the node.
func nodeVNodesSet(ctx context.Context, s *session) error {
	n, err := strconv.ParseUint(s.args[0], 10, 16)
	if err != nil || n == 0 {
		return fail(ExitUsage, "Invalid number of vnodes '%s': must be an integer between 1 and 65535", s.args[0])
	}
	if err := s.SetVNodes(ctx, uint16(n)); err != nil {
		f := failed(err, "Failed to execute request")
		if f.status == ExitFailure {
			f.status = exitRefused
		}
		if f.status == exitRefused && s.interactive() {
			f.and("%s", remote.Text(err))
			if remote.Result(err) == proto.ResultVNodes {
				f.and("The nodes have their vnodes by the sizes of their disks, see '%s cluster reweight'.", s.app.env.Program).
					and("Only those of a cluster that was formatted with -V, and of sheep -V, can be set.")
			}
		}
		return f
	}
	return nil
}

// exitRefused is the exit status when a node refuses a number of vnodes. A test of C
// Sheepdog expects this value.
const exitRefused = 255
