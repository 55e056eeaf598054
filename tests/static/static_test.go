// Package static_test runs the static checks as tests. So they run while other tests
// wait, and their findings appear in the same summary. make check runs them alone.
package static_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/tier"
)

func TestGofmt(t *testing.T)       { check(t, "gofmt -d .") }
func TestVet(t *testing.T)         { check(t, "go vet ./...") }
func TestFix(t *testing.T)         { check(t, "go fix -diff ./...") }
func TestStaticcheck(t *testing.T) { check(t, "go tool staticcheck -checks all ./...") }

// TestModTidy downloads modules that no build needs, so a proxy's answer could fail it.
func TestModTidy(t *testing.T) {
	tier.NightlyOnly(t)
	check(t, "go mod tidy -diff")
}

// check runs a command in the root of the module. It must succeed and print no finding.
// The low priority leaves the processors to the daemons of other tests.
func check(t *testing.T, command string) {
	t.Helper()
	tier.NotQuick(t)
	root, err := harness.Root()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "nice", append([]string{"-n", "19"}, strings.Fields(command)...)...)
	cmd.Dir, cmd.Env = root, append(os.Environ(), "GOGC=400", "GOMEMLIMIT=3GiB") // the checks allocate much
	var messages strings.Builder                                                 // such as the modules that go downloads
	cmd.Stderr = &messages
	if out, err := cmd.Output(); err != nil || len(out) > 0 {
		t.Errorf("%s finds fault (error: %v):\n%s%s", command, err, out, &messages)
	}
}
