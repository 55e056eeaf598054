package main

import (
	"os/exec"
	"strings"
	"testing"

	"sheepdog/tests/lib/tier"
)

// TestTheVerdict runs go test on testdata/sample, so that the events are real ones.
func TestTheVerdict(t *testing.T) {
	tier.NotQuick(t)
	for _, test := range []struct {
		name, args string
		passes     bool
		shows      string // anywhere
		ends       string
	}{
		{"an expected skip is listed", "-run Pass|Root", true, "s sheepdog/tests/lib/summary/testdata/sample TestPass\n",
			"Skipped, root: only root can\n    sample TestRoot\n\n1 passed, 0 failed, 1 skipped\n"},
		{"a skip for another reason fails", "-run Pass|Package", false, "",
			"sample TestPackage (this tier does not expect the skip: package: no fio)\n\n1 passed, 1 failed, 0 skipped\n"},
		{"a skip without a reason fails", "-run Pass|Untyped", false, "just so",
			"sample TestUntyped (skipped without a reason: use tier.Skip)\n\n1 passed, 1 failed, 0 skipped\n"},
		{"a failure shows its log", "-run Pass|Fail", false, "the story so far",
			"Failed:\n    sample TestFail\n        sample_test.go:20: the story so far\n\n1 passed, 1 failed, 0 skipped\n"},
		{"a crash names its test", "-run Crash", false, "panic: elsewhere",
			"sample TestCrash (did not end)\n\n0 passed, 1 failed, 0 skipped\n"},
		{"a failed build shows the error", "-gcflags=-lang=go1.17", false, "requires go1.22",
			"Failed:\n    sample\n\n0 passed, 1 failed, 0 skipped\n"},
		{"a run without tests fails", "-run Nothing", false, "",
			"no test has passed\n\n0 passed, 1 failed, 0 skipped\n"},
	} {
		t.Run(test.name, func(t *testing.T) {
			var out strings.Builder
			args := strings.Fields("test -json -vet=off " + test.args + " ./testdata/sample")
			passes := summarize(&out, []tier.Reason{tier.Root}, exec.CommandContext(t.Context(), "go", args...))
			got := strings.ReplaceAll(out.String(), "sheepdog/tests/lib/summary/testdata/", "")
			if passes != test.passes || !strings.Contains(out.String(), test.shows) || !strings.HasSuffix(got, test.ends) {
				t.Errorf("passes: %v, want %v, with %q and the end %q:\n%s", passes, test.passes, test.shows, test.ends, got)
			}
			if strings.Contains(got, "nobody cares") {
				t.Errorf("the log of a test that passed is shown:\n%s", got)
			}
		})
	}
}
