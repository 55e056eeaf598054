package vdi

import (
	"context"
	"errors"
	"slices"
	"time"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/sheep/admin"
)

const (
	benchmarkRequests = 1000 // without -t
	dynamicWidth      = 16   // with -w dynamic
	maxBenchmarkWidth = 1024 // bounds -n
)

// benchmarkOptions are the options of benchmark io.
type benchmarkOptions struct {
	force          bool
	queue          string
	total, threads int64
}

// BenchmarkGroup returns the commands of dog benchmark.
func BenchmarkGroup() cli.Group {
	o := &benchmarkOptions{total: benchmarkRequests}
	return cli.Group{Name: "benchmark", About: "measurements", Names: true, Commands: []cli.Command{{
		Name: "io", About: "time writes of zeroes over a preallocated volume", Letters: "aprhTfwtnv", Args: "<vdiname>", Nodes: true, Needs: 1, Max: 1, Run: o.run,
		Options: []cli.Option{
			cli.Toggle("f", "force", "do not prompt for confirmation", &o.force),
			cli.Parsed("w", "workqueue", "requests in flight: ordered (one, the default),\ndynamic (16) or fixed (see -n)", &o.queue, parseQueue),
			cli.Parsed("t", "total", "send this many requests (default: 1000)", &o.total, cli.Positive("The number of requests must be a positive integer")),
			cli.Parsed("n", "nr-threads", "requests in flight with -w fixed, up to 1024", &o.threads, cli.Positive("The number of threads must be a positive integer")),
		},
	}}}
}

func parseQueue(s string) (string, error) {
	if !slices.Contains([]string{"ordered", "dynamic", "fixed"}, s) {
		return "", cli.Fail(cli.ExitSystem, "unknown workqueue type: %s", s).And("assumed workqueue types: ordered, dynamic")
	}
	return s, nil
}

func (o *benchmarkOptions) run(ctx context.Context, s *cli.Session) error {
	if err := s.Ask(o.force, "Caution! benchmark io command will erase all data of target VDI.\n Are you sure you want to continue? [yes/no]"); err != nil {
		return err
	}
	if _, err := s.Volumes().Get(ctx, admin.Ref{Name: s.Name()}); err != nil {
		return cli.Fail(cli.ExitSystem, "%v", err).And("failed to lookup VDI %s: Unknown error", s.Name())
	}
	width := map[string]int{"dynamic": dynamicWidth, "fixed": int(min(o.threads, maxBenchmarkWidth))}[o.queue]
	b, err := s.Volumes().Benchmark(ctx, admin.BenchmarkRequest{Name: s.Name(), Writes: uint64(o.total), InFlight: width})
	if errors.Is(err, admin.ErrSparse) {
		return cli.Fail(cli.ExitSystem, "%v", err)
	}
	if err != nil {
		return err
	}
	s.Result(b)
	if took := time.Duration(b.Took).Seconds(); s.Verbose && took > 0 {
		s.Print("%d writes of %s in %.3f seconds: %s/s\n", b.Writes, s.Size(b.Size), took, s.Size(uint64(float64(b.Writes*b.Size)/took)))
	}
	return nil
}
