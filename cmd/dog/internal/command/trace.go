package command

import (
	"context"
	"slices"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// traceSwitch returns the command that enables or disables a tracer.
func traceSwitch(on bool) func(context.Context, *session) error {
	return func(ctx context.Context, s *session) error {
		switch err := s.SetTracer(ctx, s.name(), on); {
		case err == nil:
			return nil
		case remote.Result(err) == proto.ResultNotSupported:
			return fail(ExitFailure, "no such tracer %s", s.name())
		case remote.Result(err) != proto.ResultInvalid:
			return requestFailed(err)
		case on:
			return fail(ExitFailure, "tracer %s is already enabled", s.name())
		}
		return fail(ExitFailure, "tracer %s is not enabled", s.name())
	}
}

// traceStatus lists the tracers.
func traceStatus(ctx context.Context, s *session) error {
	lines, err := s.Tracers(ctx)
	if err != nil {
		return requestFailed(err)
	}
	for line := range strings.Lines(lines) {
		name, state, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "\t")
		s.print("%s\t%s\n", name, state)
	}
	return nil
}

// traceSave writes the recent execution trace to a file. The tracer stays enabled.
func traceSave(ctx context.Context, s *session) error {
	b, err := s.Trace(ctx)
	if remote.Result(err) == proto.ResultInvalid {
		return fail(ExitFailure, "No tracer is enabled: run '%s trace enable runtime' first", s.app.env.Program)
	}
	if err != nil {
		return requestFailed(err)
	}
	return writeFile(s.args[0], b)
}

// traceRequests lists all client requests that are in flight at the entry node.
func traceRequests(ctx context.Context, s *session) error {
	list, err := remote.Report[report.InFlight](ctx, s.Cluster, "")
	if err != nil {
		return requestFailed(err)
	}
	i := slices.IndexFunc(s.nodes.Nodes, func(n sheep.Node) bool { return n.Addr == list.Node })
	if i < 0 {
		return fail(ExitFailure, "No node of the cluster is at %v", list.Node)
	}
	node, rows := s.nodeRows()[i], []slowRow{}
	for _, r := range list.Requests {
		rows = append(rows, newSlowRow(node, r))
	}
	if more := int(list.Total) - len(rows); more > 0 {
		s.warn("node %d has %d more", i, more)
	}
	return s.showSlow(rows, false)
}
