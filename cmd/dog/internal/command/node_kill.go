package command

import (
	"context"
	"net/netip"
	"slices"
	"strconv"

	"sheepdog/sheep"
	"sheepdog/sheep/proto"
	"sheepdog/sheep/remote"
)

// nodeKill stops a daemon.
func nodeKill(ctx context.Context, s *session) error {
	addr := "" // the entry node
	switch {
	case len(s.args) == 0 && !s.opts.local:
		return fail(ExitUsage, "please specify -l option or node id")
	case len(s.args) > 0 && s.opts.local:
		return fail(ExitUsage, "don't use -l option and specify node id at the same time")
	case len(s.args) > 0:
		id, err := s.running(s.args[0])
		if err != nil {
			return err
		}
		addr = remote.Address(s.nodes.Nodes[id])
	}
	if err := s.Simple(ctx, proto.OpKillNode, addr); err != nil {
		return requestFailed(err)
	}
	return nil
}

// running returns the index of the member that arg names by number or by address. An
// address is safer: the numbers shift when a node leaves.
func (s *session) running(arg string) (int, error) {
	if addr, err := netip.ParseAddrPort(arg); err == nil {
		if i := slices.IndexFunc(s.nodes.Nodes, func(n sheep.Node) bool { return n.Addr == addr }); i >= 0 {
			return i, nil
		}
		return 0, fail(ExitFailure, "No node is at %v", addr)
	}
	id, err := strconv.Atoi(arg)
	if err != nil {
		return 0, fail(ExitUsage, "Invalid node id '%s', please specify a numeric value", arg)
	}
	if id < 0 || id >= len(s.nodes.Nodes) {
		return 0, fail(ExitUsage, "Invalid node id '%d'", id)
	}
	return id, nil
}
