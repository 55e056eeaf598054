package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"sheepdog/tests/lib/harness"
)

// seedTimeout ends a worker whose simulated time stands still.
const seedTimeout = 5 * time.Minute

// A worker is the program that simulates one seed.
type worker struct {
	path   string
	seeded bool
	mutant int // the number of the break that is switched on, or 0
}

// build compiles a worker into dir, with edits to the project's files. If the runtime of this
// Go does not take its edits, build says so on warn, and the worker is unseeded.
func build(ctx context.Context, dir string, warn io.Writer, edits ...edit) (worker, error) {
	root, err := harness.Root()
	if err != nil {
		return worker{}, err
	}
	goroot, err := exec.CommandContext(ctx, "go", "env", "GOROOT").Output()
	if err != nil {
		return worker{}, fmt.Errorf("go env: %w", err)
	}
	w, o := worker{path: filepath.Join(dir, "world.test"), seeded: true}, overlay{}
	unfit := o.apply(filepath.Join(strings.TrimSpace(string(goroot)), "src/runtime"), runtimeEdits...)
	if unfit == nil {
		if unfit = w.compile(ctx, root, o, edits); unfit == nil {
			return w, nil
		}
	}
	w.seeded = false
	if err := w.compile(ctx, root, overlay{}, edits); err != nil {
		return w, err
	}
	fmt.Fprintf(warn, "The simulation runs unseeded, and a failure may not repeat. This Go does not fit tests/sim/overlay.go: %v\n", unfit)
	return w, nil
}

func (w worker) compile(ctx context.Context, root string, o overlay, edits []edit) error {
	if err := o.apply(root, slices.Concat(speedEdits, edits)...); err != nil {
		return err
	}
	flag, err := o.write(filepath.Dir(w.path))
	if err != nil {
		return err
	}
	tags := ""
	if w.seeded {
		tags = "simruntime"
	}
	cmd := exec.CommandContext(ctx, "go", "test", "-c", "-vet=off", "-ldflags=-s", "-overlay", flag, "-tags", tags, "-o", w.path, "./tests/sim/world")
	cmd.Dir, cmd.Env = root, append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("compile the simulation: %w\n%s", err, out)
	}
	return nil
}

// A result is the verdict on one seed.
type result struct {
	seed     uint64
	failed   bool
	timedOut bool // it has failed for lack of real time
	output   string
	reached  []int // the mutants whose switches the run has reached
	cpu      time.Duration
}

// reason returns the line that says why the seed has failed.
func (r result) reason() string {
	lines := strings.Split(strings.TrimSpace(r.output), "\n")
	if !strings.HasPrefix(r.output, "FAIL") {
		return lines[0] // of a panic
	}
	return strings.TrimSpace(lines[len(lines)-1])
}

// run simulates a seed in a new process, so no run depends on an earlier one. A collection of
// garbage would change the order of goroutines; only a run that is out of hand gets one.
func (w worker) run(ctx context.Context, seed uint64, args ...string) result {
	ctx, cancel := context.WithTimeout(ctx, seedTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, w.path, append(args, "-test.run=^TestSeed$", "-seed", strconv.FormatUint(seed, 10))...)
	cmd.Env = []string{"GOMAXPROCS=1", "GOGC=off", "GOMEMLIMIT=3GiB", "TZ=UTC", mutantVariable + "=" + strconv.Itoa(w.mutant)}
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGQUIT) } // prints the stacks
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	r := result{seed: seed, failed: err != nil, timedOut: err != nil && ctx.Err() != nil}
	var text strings.Builder
	for line := range strings.Lines(string(out)) {
		var n int
		if _, err := fmt.Sscanf(line, reachMark+" %d", &n); err == nil {
			r.reached = append(r.reached, n)
		} else {
			text.WriteString(line)
		}
	}
	r.output = text.String()
	if _, exited := errors.AsType[*exec.ExitError](err); err != nil && !exited {
		r.output += err.Error()
	} else {
		r.cpu = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	}
	return r
}

// runAll runs seeds in so many processes at a time, and yields the results in their order.
func (w worker) runAll(ctx context.Context, seeds []uint64, parallel int, args ...string) iter.Seq[result] {
	return func(yield func(result) bool) {
		ctx, cancel := context.WithCancel(ctx)
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		results, slots := make(chan chan result, 16*parallel), make(chan struct{}, parallel)
		running.Go(func() {
			defer close(results)
			for _, seed := range seeds {
				done := make(chan result, 1)
				select {
				case results <- done:
				case <-ctx.Done():
					return
				}
				slots <- struct{}{}
				running.Go(func() { done <- w.run(ctx, seed, args...); <-slots })
			}
		})
		for done := range results {
			if r := <-done; ctx.Err() != nil || !yield(r) {
				return
			}
		}
	}
}
