package node

import (
	"context"

	"sheepdog/cmd/dog/internal/cli"
)

// TraceGroup returns the commands of dog trace.
func TraceGroup() cli.Group {
	set := func(on bool) func(context.Context, *cli.Session) error {
		return func(ctx context.Context, s *cli.Session) error { return s.Nodes().SetTracer(ctx, s.Name(), on) }
	}
	return cli.Group{Name: "trace", About: "what a daemon is doing", Commands: []cli.Command{
		{Name: "enable", About: "start a tracer of the node", Letters: "aph", Args: "<tracer>", Needs: 1, Max: 1, Run: set(true)},
		{Name: "disable", About: "stop a tracer and drop its trace", Letters: "aph", Args: "<tracer>", Needs: 1, Max: 1, Run: set(false)},
		{Name: "status", About: "list the tracers of the node", Letters: "aph", Run: listTracers},
		{Name: "save", About: "write the recent trace to a file for 'go tool trace'", Letters: "aph", Args: "<file>", Needs: 1, Max: 1, Local: true, Run: saveTrace},
		{Name: "requests", About: "list all requests in flight at the node", Letters: "aprh", Nodes: true, Run: listRequests},
	}}
}

func listTracers(ctx context.Context, s *cli.Session) error {
	list, err := s.Nodes().Tracers(ctx)
	if err != nil {
		return err
	}
	s.Result(list)
	for _, t := range list {
		s.Print("%s\t%s\n", t.Name, t.State)
	}
	return nil
}

func saveTrace(ctx context.Context, s *cli.Session) error {
	b, err := s.Nodes().Trace(ctx)
	if err != nil {
		return err
	}
	return cli.WriteFile(s.Args[0], b)
}

func listRequests(ctx context.Context, s *cli.Session) error {
	list, err := s.Nodes().InFlight(ctx)
	if err == nil {
		printRequests(s, list)
	}
	return err
}
