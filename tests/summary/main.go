// Summary runs go test and reports what matters of its output.
//
//	summary -skips nightly,root go test -json ./...
//
// It prints each package as it ends, and the whole output of each test that fails. In the
// end it lists the slowest tests, the skips and the failures, and counts the tests.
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

	"sheepdog/tests/tier"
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
		fmt.Fprintln(os.Stderr, "usage: summary [-skips REASONS] go test -json ...")
		os.Exit(2)
	}
	if !summarize(os.Stdout, exec.Command(flag.Arg(0), flag.Args()[1:]...), expected) {
		os.Exit(1)
	}
}

// summarize runs cmd and reports whether the tier has passed.
func summarize(out io.Writer, cmd *exec.Cmd, expected []tier.Reason) bool {
	r := newRun(out, expected)
	cmd.Stderr = os.Stderr
	events, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err == nil {
		err = errors.Join(r.read(events), cmd.Wait())
	}
	if err == nil && r.passed == 0 {
		err = errors.New("no test has passed")
	}
	if err != nil && len(r.failed) == 0 {
		r.failed = append(r.failed, fmt.Sprintf("%v: %v", cmd, err))
	}
	r.report()
	return len(r.failed) == 0
}
