// Sim runs the simulation of whole clusters: many seeds, or the mutants.
//
// It compiles package world with a runtime in which a seed decides the order of goroutines,
// and starts one process for each seed. A seed that fails prints its history, and the command
// that repeats it. docs/internals/simulation.md says what is simulated and what is judged.
//
//	go run ./tests/sim [-seed FIRST] [-n COUNT] [-j PROCESSES] [-k] [-v]
//	go run ./tests/sim -mutants [-only REGEXP] [-n COUNT]
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"syscall"
	"time"
)

// progressEvery is the time between two lines of progress.
const progressEvery = 30 * time.Second

type options struct {
	first, count uint64
	parallel     int
	keepGoing    bool
	verbose      bool
	mutants      bool
	only         string
	dir          string
}

func main() {
	var o options
	flag.Uint64Var(&o.first, "seed", 1, "the first seed")
	flag.Uint64Var(&o.count, "n", 1, "how many seeds")
	flag.IntVar(&o.parallel, "j", runtime.NumCPU(), "how many processes at a time")
	flag.BoolVar(&o.keepGoing, "k", false, "go on after a failure, and print only its reason")
	flag.BoolVar(&o.verbose, "v", false, "print all events, and the logs of the nodes")
	flag.BoolVar(&o.mutants, "mutants", false, "break each rule in turn, and look for a seed that fails")
	flag.StringVar(&o.only, "only", "", "only the mutants whose description matches this `regexp`")
	flag.StringVar(&o.dir, "dir", "", "keep the compiled simulation in this `directory`")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := o.run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "sim:", err)
		os.Exit(1)
	}
}

func (o options) run(ctx context.Context) (err error) {
	if o.first == 0 || o.count == 0 || o.parallel < 1 {
		return fmt.Errorf("-seed, -n and -j must be at least 1")
	}
	if o.dir == "" {
		if o.dir, err = os.MkdirTemp("", "sim"); err != nil {
			return err
		}
		defer os.RemoveAll(o.dir)
	} else if err := os.MkdirAll(o.dir, 0o777); err != nil {
		return err
	}
	if o.mutants {
		return o.runMutants(ctx)
	}
	w, err := build(ctx, o.dir, os.Stderr)
	if err != nil {
		return err
	}
	return o.runSeeds(ctx, w, func(result) {})
}

func (o options) seeds() []uint64 {
	seeds := make([]uint64, o.count)
	for i := range seeds {
		seeds[i] = o.first + uint64(i)
	}
	return seeds
}

// runSeeds prints failures and progress, and hands the other results to passed.
func (o options) runSeeds(ctx context.Context, w worker, passed func(result)) error {
	var done, failed int
	var cpu time.Duration
	progress := func() {
		fmt.Printf("%d of %d seeds, %d failed; %.0f seeds an hour on one core\n", done, o.count, failed, float64(done)/cpu.Hours())
	}
	shown := time.Now()
	for r := range w.runAll(ctx, o.seeds(), o.parallel, fmt.Sprint("-verbose=", o.verbose)) {
		done, cpu = done+1, cpu+r.cpu
		switch {
		case r.failed && !o.keepGoing:
			fmt.Print(r.output)
			return fmt.Errorf("seed %d fails. To repeat it: %s", r.seed, repeat(r.seed))
		case r.failed:
			failed++
			fmt.Printf("seed %d: %s\n", r.seed, r.reason())
		case o.verbose || o.count == 1:
			fmt.Print(r.output)
		}
		if !r.failed {
			passed(r)
		}
		if time.Since(shown) > progressEvery {
			progress()
			shown = time.Now()
		}
	}
	if progress(); failed > 0 {
		return fmt.Errorf("%d seeds fail", failed)
	}
	return context.Cause(ctx)
}

// repeat returns the command that runs a seed again.
func repeat(seed uint64) string {
	return fmt.Sprintf("go run ./tests/sim -seed %d (-v adds the logs of the nodes)", seed)
}
