package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"sheepdog/tests/lib/tier"
)

// slowest is the number of tests whose times the report shows.
const slowest = 20

// An event is a line of go test -json; see go doc test2json.
type event struct {
	Action string
	id
	Elapsed float64 // seconds
	Output  string
}

// An id names a test, or a whole package if Test is empty.
type id struct{ Package, Test string }

func (i id) String() string { return strings.TrimSpace(i.Package + " " + i.Test) }

// A run collects the events of one tier. Subtests count as tests.
type run struct {
	out      io.Writer
	expected []tier.Reason

	mu      sync.Mutex
	running map[id][]string // the output so far
	blamed  map[string]bool // packages with a failed test
	timed   []event         // the ends of top-level tests
	passed  int
	skipped map[string][]id // by reason and message
	failed  []string
}

func newRun(out io.Writer, expected []tier.Reason) *run {
	return &run{out: out, expected: expected, running: map[id][]string{}, blamed: map[string]bool{}, skipped: map[string][]id{}}
}

// read takes events until their end. It passes other lines on.
func (r *run) read(events io.Reader) error {
	for lines := bufio.NewReader(events); ; {
		line, err := lines.ReadBytes('\n')
		var e event
		r.mu.Lock()
		if json.Unmarshal(line, &e) == nil {
			r.take(e)
		} else {
			r.out.Write(line)
		}
		r.mu.Unlock()
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
	}
}

func (r *run) take(e event) {
	switch e.Action {
	case "build-output":
		fmt.Fprint(r.out, e.Output)
	case "run":
		r.running[e.id] = nil
	case "output":
		if _, ok := r.running[e.id]; !ok {
			e.Test = "" // a test that has ended cannot show it, so its package does
		}
		r.running[e.id] = append(r.running[e.id], e.Output)
	case "pass", "fail", "skip":
		if e.Test == "" {
			r.endPackage(e)
		} else {
			r.endTest(e)
		}
		delete(r.running, e.id)
	}
}

func (r *run) endTest(e event) {
	if !strings.Contains(e.Test, "/") {
		r.timed = append(r.timed, e)
	}
	switch e.Action {
	case "pass":
		r.passed++
	case "fail":
		r.fail(e.id, "")
	case "skip":
		r.skip(e.id)
	}
}

func (r *run) skip(test id) {
	for _, line := range slices.Backward(r.running[test]) {
		why, message, ok := tier.Parse(line)
		if !ok {
			continue
		}
		cause := fmt.Sprintf("%s: %s", why, message)
		if slices.Contains(r.expected, why) {
			r.skipped[cause] = append(r.skipped[cause], test)
		} else {
			r.fail(test, " (this tier does not expect the skip: "+cause+")")
		}
		return
	}
	r.fail(test, " (skipped without a reason: use tier.Skip)")
}

// endPackage also fails the tests that a timeout or a crash has cut short.
func (r *run) endPackage(e event) {
	switch e.Action {
	case "pass":
		fmt.Fprintf(r.out, "ok   %s %.1fs\n", e.Package, e.Elapsed)
	case "fail":
		for _, test := range slices.SortedFunc(maps.Keys(r.running), byName) {
			if test.Package == e.Package && test.Test != "" {
				r.fail(test, " (did not end)")
				delete(r.running, test)
			}
		}
		if r.blamed[e.Package] {
			fmt.Fprint(r.out, strings.Join(r.running[e.id], ""))
		} else {
			r.fail(e.id, "")
		}
	}
}

func byName(a, b id) int { return cmp.Compare(a.String(), b.String()) }

func (r *run) fail(test id, note string) {
	fmt.Fprint(r.out, strings.Join(r.running[test], ""))
	r.failed = append(r.failed, test.String()+cmp.Or(note, lastMessages(r.running[test])))
	r.blamed[test.Package] = true
}

// message matches the first line of what a test file logs. The logs of the nodes come from the harness.
var message = regexp.MustCompile(`^ +(\w+_test\.go:\d+: .{0,300})`)

// lastMessages returns the last three messages in the output of a test, each after a newline. A
// reader who has only the end of a run then learns why the test has failed.
func lastMessages(output []string) string {
	var lines []string
	for _, line := range output {
		if m := message.FindStringSubmatch(line); m != nil {
			lines = append(lines, "\n        "+m[1])
		}
	}
	return strings.Join(lines[max(0, len(lines)-3):], "")
}

func (r *run) report() {
	fmt.Fprintln(r.out, "\nThe slowest tests:")
	slices.SortStableFunc(r.timed, func(a, b event) int { return cmp.Compare(b.Elapsed, a.Elapsed) })
	for _, e := range r.timed[:min(slowest, len(r.timed))] {
		fmt.Fprintf(r.out, "%7.1fs %v\n", e.Elapsed, e.id)
	}
	skips := 0
	for _, cause := range slices.Sorted(maps.Keys(r.skipped)) {
		fmt.Fprintf(r.out, "\nSkipped, %s\n", cause)
		for _, test := range slices.SortedFunc(slices.Values(r.skipped[cause]), byName) {
			fmt.Fprintf(r.out, "    %v\n", test)
			skips++
		}
	}
	if len(r.failed) > 0 {
		fmt.Fprintf(r.out, "\nFailed:\n    %s\n", strings.Join(r.failed, "\n    "))
	}
	fmt.Fprintf(r.out, "\n%d passed, %d failed, %d skipped\n", r.passed, len(r.failed), skips)
}
