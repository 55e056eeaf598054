package command_test

import (
	"encoding/json"
	"math"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/cmd/dog/internal/command"
	"sheepdog/sheep/client/nvmehost"
	"sheepdog/sheep/rpc/proto"
)

// commandLines returns the words of every command.
func commandLines() (lines []string) {
	for _, g := range command.Groups() {
		for _, c := range g.Commands {
			if len(c.Words) == 0 {
				lines = append(lines, strings.TrimSpace(g.Name+" "+c.Name))
			}
			for _, w := range c.Words {
				lines = append(lines, g.Name+" "+c.Name+" "+w.Name)
			}
		}
	}
	return lines
}

// checkTimes fails for a time in a JSON value that is not RFC 3339 in UTC, in whole seconds.
func checkTimes(t *testing.T, line string, v any) {
	t.Helper()
	switch v := v.(type) {
	case []any:
		for _, element := range v {
			checkTimes(t, line, element)
		}
	case map[string]any:
		for _, field := range v {
			checkTimes(t, line, field)
		}
	case float64:
		if math.Abs(v-float64(startTime().Unix())) < 1e6 {
			t.Errorf("dog %s: %v is a time in seconds since 1970", line, v)
		}
	case string:
		if at, err := time.Parse(time.RFC3339, v); err == nil && v != at.UTC().Format(time.RFC3339) {
			t.Errorf("dog %s: the time %s", line, v)
		}
	}
}

// TestEveryCommandPrintsJSON plays testdata/json.script, in which each command must occur. A line with
// "!" fails for want of what a simulated cluster lacks, and must then print no text. The results give the reference of the JSON.
func TestEveryCommandPrintsJSON(t *testing.T) {
	script, err := os.ReadFile("testdata/json.script")
	if err != nil {
		t.Fatal(err)
	}
	page := jsonPage{}
	simulate(t, func(t *testing.T) {
		c, dir, untried := formatted(t, 3, 2, proto.ClusterLock), t.TempDir(), commandLines()
		for line := range strings.Lines(strings.ReplaceAll(string(script), "@", dir)) {
			line, fails := strings.CutPrefix(strings.TrimSpace(line), "! ")
			untried = slices.DeleteFunc(untried, func(words string) bool { return strings.HasPrefix(line+" ", words+" ") })
			args, stdin := split(t, line)
			r := runEnv(t, c, command.Env{
				Args: append(args, "--json"), Stdin: strings.NewReader(stdin), Location: time.FixedZone("east", 3600),
				Observe: func(result any) { page.add(args, result) }, NVMe: nvmehost.Host{Root: dir},
			})
			var result any
			switch err := json.Unmarshal([]byte(r.stdout), &result); {
			case (r.status != 0) != fails || r.status == cli.ExitUsage:
				t.Errorf("dog %s: %+v", line, r)
			case err != nil && (!fails || r.stdout != ""):
				t.Errorf("dog %s: %v in %q", line, err, r.stdout)
			}
			checkTimes(t, line, result)
		}
		if len(untried) > 0 {
			t.Errorf("testdata/json.script lacks these commands: %q", untried)
		}
		page.check(t)
	})
}
