// Summary runs go test and reports what matters of its output.
//
//	summary -skips nightly,root go test -json ./...
//
// Several commands with a + between them run side by side, and get one report.
//
// It prints each package as it ends, and the whole output of each test that fails. In the
// end it lists the slowest tests, the skips, and the failures with their last messages, and counts the tests.
// A skip counts as a failure unless -skips names its reason; see package tier.
package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"

	"sheepdog/tests/lib/tier"
)

func main() {
	var expected []tier.Reason
	flag.Func("skips", "the `reasons` for which a test may skip, separated by commas", func(list string) error {
		for name := range strings.SplitSeq(list, ",") {
			if !slices.Contains(tier.Reasons(), tier.Reason(name)) {
				return fmt.Errorf("%q is none of %v", name, tier.Reasons())
			}
			expected = append(expected, tier.Reason(name))
		}
		return nil
	})
	flag.Parse()
	if flag.NArg() == 0 {
		fmt.Fprintln(os.Stderr, "usage: summary [-skips REASONS] go test -json ... [+ go test -json ...]")
		os.Exit(2)
	}
	if !summarize(os.Stdout, expected, commands(flag.Args())...) {
		os.Exit(1)
	}
}

// commands splits a command line at each +.
func commands(args []string) []*exec.Cmd {
	if i := slices.Index(args, "+"); i > 0 && i < len(args)-1 {
		return append(commands(args[:i]), commands(args[i+1:])...)
	}
	return []*exec.Cmd{exec.Command(args[0], args[1:]...)}
}

// summarize runs the commands side by side, and reports whether the tier has passed.
func summarize(out io.Writer, expected []tier.Reason, cmds ...*exec.Cmd) bool {
	r := newRun(out, expected)
	errs := make([]error, len(cmds))
	var running sync.WaitGroup
	for i, cmd := range cmds {
		running.Go(func() { errs[i] = r.follow(cmd) })
	}
	running.Wait()
	err := errors.Join(errs...)
	if err == nil && r.passed == 0 {
		err = errors.New("no test has passed")
	}
	if err != nil && len(r.failed) == 0 {
		r.failed = append(r.failed, err.Error())
	}
	r.report()
	return len(r.failed) == 0
}

// follow runs cmd, and takes its events.
func (r *run) follow(cmd *exec.Cmd) error {
	cmd.Stderr = os.Stderr
	events, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err == nil {
		err = errors.Join(r.read(events), cmd.Wait())
	}
	if err != nil {
		return fmt.Errorf("%v: %w", cmd, err)
	}
	return nil
}
