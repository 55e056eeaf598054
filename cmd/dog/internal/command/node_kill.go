package command

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strconv"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// nodeKill stops a daemon.
func nodeKill(ctx context.Context, s *session) error {
	var node sheep.Node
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
		node, addr = s.nodes.Nodes[id], remote.Address(s.nodes.Nodes[id])
	case s.interactive():
		self, _ := remote.Report[report.InFlight](ctx, s.Cluster, "") // C's daemons do not tell
		node.Addr = self.Node
	}
	if err := s.confirmMajority(ctx, node.Addr); err != nil {
		return err
	}
	if err := s.Simple(ctx, proto.OpKillNode, addr); err != nil {
		return requestFailed(err)
	}
	s.hint("The sheep at %s stops. Its data stays: start it again to bring it back", cmp.Or(addr, s.entry()))
	return nil
}

// confirmMajority asks a person at a terminal before the cluster loses its majority with
// the node at addr.
func (s *session) confirmMajority(ctx context.Context, addr netip.AddrPort) error {
	if s.opts.force || s.app.env.StdinWidth == 0 || !s.out.terminal {
		return nil
	}
	peers, _ := remote.Report[report.Members](ctx, s.Cluster, "") // a driver without voters has none
	voters, answering, votes := 0, 0, false
	for _, p := range peers {
		if !p.Voter {
			continue
		}
		voters++
		if p.Member && !p.Suspect {
			answering++
			votes = votes || p.Node.Addr == addr
		}
	}
	if !votes || answering-1 > voters/2 {
		return nil
	}
	return s.confirm(fmt.Sprintf("Without %v only %d of %d voters run. That is no majority, so all disks will hang.  Continue? [yes/no]: ",
		addr, answering-1, voters))
}

// onHost returns the index of the only member on a host.
func (s *session) onHost(host netip.Addr) (int, error) {
	there := func(n sheep.Node) bool { return n.Addr.Addr() == host }
	i := slices.IndexFunc(s.nodes.Nodes, there)
	switch {
	case i < 0:
		return 0, fail(ExitFailure, "No node is at %v", host)
	case slices.ContainsFunc(s.nodes.Nodes[i+1:], there):
		return 0, fail(ExitUsage, "Several nodes are at %v: add the port, as in %v", host, s.nodes.Nodes[i].Addr)
	}
	return i, nil
}

// running returns the index of the member that arg names by number or by address. An
// address is safer: the numbers shift when a node leaves.
func (s *session) running(arg string) (int, error) {
	addr, err := parseNodeAddr(arg)
	if i := slices.IndexFunc(s.nodes.Nodes, func(n sheep.Node) bool { return n.Addr == addr }); err == nil && i >= 0 {
		return i, nil
	}
	if host, err := netip.ParseAddr(arg); err == nil { // fd00::12:7000 may also be a host
		return s.onHost(host)
	}
	if err == nil {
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
