package command_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/cmd/dog/internal/command"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// atTerminal runs a command line for a person who types answer.
func atTerminal(t *testing.T, c *cluster, answer, line string) result {
	t.Helper()
	return runEnv(t, c, command.Env{
		Args: strings.Fields(line), Stdin: strings.NewReader(answer), StdinWidth: 80, StdoutWidth: 80, StderrWidth: 80,
	})
}

func TestNamesCannotDriveATerminal(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const evil = "evil\x1b]0;x\a\u009b\nforged"
		c := locking(t)
		mustRun(t, c, "", "vdi", "create", evil, "4M")
		mustRun(t, c, "", "vdi", "snapshot", "-s", evil, evil)
		mustRun(t, c, "", "vdi", "create", evil+"2", "4M")
		mustRun(t, c, "", "vdi", "delete", evil+"2")
		lock(t, c, evil, 7000, proto.LockType(0))
		for _, line := range []string{
			"vdi list", "vdi list -r", "vdi list --json", "vdi tree", "vdi graph", "vdi lock list", "vdi trash list", "vm list", "cluster check",
		} {
			r := atTerminal(t, c, "", line)
			got := r.stdout + r.stderr
			if !strings.Contains(got, "evil") || strings.ContainsAny(got, "\a\u009b") || strings.Contains(got, "\x1b]") || strings.Contains(got, "\nforged") {
				t.Errorf("dog %s: %q", line, got)
			}
		}
		if got := mustRun(t, c, "", "vdi", "list", "-r"); !strings.Contains(got, strings.ReplaceAll(evil, "\n", "\\\n")) {
			t.Errorf("a script does not get the exact name: %q", got)
		}
	})
}

func TestWhatAPersonIsTold(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 2, 0)
		mustRun(t, c, "", "vdi", "create", "web", "4M")
		mustRun(t, c, "", "vdi", "snapshot", "-s", "monday", "web")
		mustRun(t, c, "", "vdi", "snapshot", "web")
		for _, test := range []struct {
			line, start string
			lines       int
		}{
			{"--version", "Sheepdog administrator utility version ", 1},
			{"vdi list -r -p 7005", "failed to connect to 127.0.0.1:7005", 1},
			{"vdi create web", "Please specify the VDI size\nUsage: dog vdi create", 3},
			{"vdi create", "An argument is missing\n", 3},
			{"vdi delete web", "These snapshots of web stay, and keep their space: monday, 2\n", 2},
			{"node kill 127.0.0.1", "Several nodes are at 127.0.0.1", 1},
			{"node kill 127.0.0.1:7002", "The sheep at 127.0.0.1:7002 stops", 1},
		} {
			r := atTerminal(t, c, "", test.line)
			if got := r.stderr + r.stdout; !strings.HasPrefix(got, test.start) || strings.Count(got, "\n") != test.lines {
				t.Errorf("dog %s: got %q, want %d lines that start with %q", test.line, got, test.lines, test.start)
			}
		}
	})
}

func TestKillAsksBeforeTheMajorityIsLost(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 2, 0)
		setReport(c, 0, report.Members{
			{Node: nodeAt(7000), Member: true, Voter: true, Leader: true},
			{Node: nodeAt(7001), Member: true, Voter: true},
			{Voter: true},
		})
		if got := mustRun(t, c, "", "cluster", "members"); !strings.Contains(got, "unknown") {
			t.Errorf("a voter without an address:\n%s", got)
		}
		for _, line := range []string{"node kill 1", "node kill -l"} {
			if r := atTerminal(t, c, "no\n", line); r.status != cli.ExitFailure || !strings.Contains(r.stdout, "only 1 of 3 voters") {
				t.Errorf("dog %s: %+v", line, r)
			}
		}
		if r := atTerminal(t, c, "", "node kill 2"); r.status != 0 {
			t.Errorf("a node that does not vote: %+v", r)
		}
		wantResult(t, run(t, c, "", "node", "kill", "1"), result{}) // a script is not asked
	})
}

func TestAThinImageStaysThin(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 1, 1, 0)
		mustRun(t, c, "", "vdi", "create", "web", "1T")
		mustRun(t, c, "old", "vdi", "write", "web", "40M")
		f, err := os.Create(filepath.Join(t.TempDir(), "image"))
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		f.WriteAt(make([]byte, 9<<20), 0)
		f.WriteAt([]byte("new"), 500<<30)
		if err := f.Truncate(900 << 30); err != nil {
			t.Fatal(err)
		}
		wantResult(t, runEnv(t, c, command.Env{Args: []string{"vdi", "write", "web", "1"}, Stdin: f}), result{})
		got := mustRun(t, c, "", "vdi", "read", "web", "40M", "3") + mustRun(t, c, "", "vdi", "read", "web", "500G", "5")
		if want := "\x00\x00\x00" + "\x00new\x00"; got != want {
			t.Errorf("read %q, want %q", got, want)
		}
		mustRun(t, c, "\x00", "vdi", "write", "web") // from a pipe
		if used := strings.Fields(mustRun(t, c, "", "vdi", "list", "-r"))[4]; used != "12582912" {
			t.Errorf("%s bytes are used, want three objects", used)
		}
	})
}
