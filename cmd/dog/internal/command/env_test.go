package command_test

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/cmd/dog/internal/command"
	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// sortedLines returns the lines of s in order.
func sortedLines(s string) string {
	return strings.Join(slices.Sorted(strings.Lines(s)), "")
}

func getenv(vars map[string]string) func(string) string {
	return func(name string) string { return vars[name] }
}

func TestEnvironment(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name string
		vars map[string]string
		args []string
		want result
	}{
		{"the environment says where the daemon is", map[string]string{"SHEEPDOG_DOG_ADDR": "127.0.0.9", "SHEEPDOG_DOG_PORT": "7005"},
			[]string{"vdi", "list", "-r"}, result{status: 2, stderr: strings.Repeat("failed to connect to 127.0.0.9:7005: Connection refused\n", 2)}},
		{"options come before the environment", map[string]string{"SHEEPDOG_DOG_ADDR": "127.0.0.9", "SHEEPDOG_DOG_PORT": "7005"},
			[]string{"vdi", "list", "-r", "-a", "127.0.0.1", "-p", "7000"}, result{}},
		{"a bad port in the environment is refused", map[string]string{"SHEEPDOG_DOG_PORT": "7000a"},
			[]string{"vdi", "list", "-r"}, result{status: 64, stderr: "Invalid port number '7000a'\n"}},
		{"a bad address in the environment is refused", map[string]string{"SHEEPDOG_DOG_ADDR": "bad..name"},
			[]string{"vdi", "list", "-r"}, result{status: 1, stderr: "Invalid ip address bad..name\n"}},
	} {
		simulateCase(t, test.name, func(t *testing.T) {
			wantResult(t, runEnv(t, formatted(t, 1, 1, 0), command.Env{Args: test.args, Getenv: getenv(test.vars)}), test.want)
		})
	}
}

func TestInvocationIsLogged(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 2, 0)
		path := filepath.Join(t.TempDir(), "log")
		vars := map[string]string{"SHEEPDOG_DOG_LOG": "1", "SHEEPDOG_DOG_LOG_PATH": path}
		runEnv(t, c, command.Env{Args: []string{"vdi", "list", "-r", "v2"}, Getenv: getenv(vars)})
		runEnv(t, c, command.Env{Args: []string{"node", "list"}, Getenv: getenv(vars)})
		got, err := os.ReadFile(path)
		if want := "2026 Nov 21 00:07:11 :  dog vdi list -r v2\n2026 Nov 21 00:07:11 :  dog node list\n"; err != nil || string(got) != want {
			t.Errorf("got %q, %v, want %q", got, err, want)
		}
	})
}

func TestNodeFormat(t *testing.T) {
	dir := t.TempDir()
	c := noCluster(t)
	mustRun(t, c, "", "node", "format", dir, "tree")
	got, err := os.ReadFile(filepath.Join(dir, "node_config"))
	if want := "tree" + strings.Repeat("\x00", 12); err != nil || string(got) != want {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
	wantResult(t, run(t, c, "", "node", "format", dir, "plain"),
		result{stderr: "config file already exists: " + dir + "/node_config\n", status: 2})
}

func TestNodesThatDoNotAnswer(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 2, 0)
		c.cutOff(1)
		r := run(t, c, "", "node", "info", "-r")
		want := "0 1099511627776 0 1099511627776 0%\n2 1099511627776 0 1099511627776 0%\nTotal 2199023255552 0 2199023255552 0% 0\n"
		if r.stdout != want || r.status != 0 || !strings.HasPrefix(r.stderr, "failed to connect to 127.0.0.1:7001") {
			t.Errorf("got %+v, want %q", r, want)
		}
		c.fail(proto.OpStatSheep, proto.ResultShutdown)
		r = run(t, c, "", "node", "info")
		if r.status != 2 || !strings.HasSuffix(r.stderr, "Cannot get information from any nodes\n") {
			t.Errorf("got %+v", r)
		}
	})
}

func TestRecoveryIsShown(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 2, 0)
		c.reportRecovery(1, 4, 69)
		want := "Nodes In Recovery:\n  Id   Host:Port         V-Nodes       Zone       Progress\n" +
			"   1   127.0.0.1:7001        128          1        5.8%  4/69 objects, 12 MB fetched, 4.0 MB/s, 1m5s left\n"
		if got := mustRun(t, c, "", "node", "recovery"); got != want {
			t.Errorf("got:\n%swant:\n%s", got, want)
		}
		if got := mustRun(t, c, "", "node", "recovery", "-r"); got != "1 127.0.0.1:7001 128 1 4 69\n" {
			t.Errorf("raw: got %q", got)
		}
		c.likeC = true
		want = strings.Split(want, "5.8%")[0] + "5.8%  4/69 objects\n"
		if got := mustRun(t, c, "", "node", "recovery"); got != want {
			t.Errorf("of C Sheepdog: got:\n%swant:\n%s", got, want)
		}
	})
}

// TestNoOpcodeOfOursReachesC runs the commands of both kinds of cluster on one of C
// Sheepdog, whose daemons crash on opcodes that only ours have.
func TestNoOpcodeOfOursReachesC(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 2, 0)
		c.likeC = true
		for _, line := range []string{
			"cluster info", "cluster health", "cluster check", "cluster recover delay", "node list", "node info", "node stat",
			"node slow", "node recovery", "node recovery waiting", "node maintenance on 0", "node drain 1", "node md info",
			"vdi create -P test 12M", "vdi write test", "vdi snapshot -s one test", "vdi snapshot test", "vdi clone -s one test other",
			"vdi rollback -f -s one test", "vdi check test", "vdi track test", "vdi list", "vdi status", "vdi object location test",
			"vdi lock list", "vdi lock list --json", "vm list", "vdi attachments", "vdi attach test 10.0.0.1", "vdi detach test 10.0.0.1",
			"vdi share test on", "vdi blocklist clear test", "vdi resize test 20M", "vdi read test", "vdi delete -s one test", "vdi delete test", "vdi trash list",
		} {
			run(t, c, "data", strings.Fields(line)...) // some are refused
			if t.Failed() {
				t.Fatalf("the command was: dog %s", line)
			}
		}
	})
}

// withAbsentNode returns a cluster whose last node stopped 48 s ago, after the command.
func withAbsentNode(t *testing.T, command ...string) *cluster {
	t.Helper()
	c := formatted(t, 4, 3, 0)
	mustRun(t, c, "", "vdi", "create", "-P", "-z", "20", "test", "8M")
	mustRun(t, c, "", command...)
	c.Machines[3].Stop()
	time.Sleep(48 * time.Second)
	return c
}

func TestHealingThatWaitsIsShown(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := withAbsentNode(t, "cluster", "recover", "delay", "5m")
		for _, test := range []struct {
			args []string
			want string // a part of the output
		}{
			{[]string{"node", "recovery"}, "; 3 objects wait for 127.0.0.1:7003 for 4m12s\n"},
			{[]string{"node", "recovery", "--json"}, "\"waiting_objects\": 3,\n    \"waits_seconds\": 252\n"},
			{[]string{"node", "recovery", "-P", "-p", "7001"}, "2 objects wait for 127.0.0.1:7003 for 4m12s\n"},
			{[]string{"cluster", "info"}, "\n\nNode 127.0.0.1:7003 is absent: recovery waits another 4m12s for it\n"},
			{[]string{"cluster", "info", "--json"}, "\"left_seconds\": 252,"},
			{[]string{"cluster", "recover", "delay"}, "Node 127.0.0.1:7003 is absent: recovery waits another 4m12s for it\n"},
			{[]string{"node", "maintenance"}, "Node 127.0.0.1:7003 is absent: recovery waits another 4m12s for it\n"},
		} {
			if got := mustRun(t, c, "", test.args...); !strings.Contains(got, test.want) {
				t.Errorf("dog %v: got:\n%swant %q", test.args, got, test.want)
			}
		}
		r := run(t, c, "", "cluster", "health")
		if want := "recovery waits for 127.0.0.1:7003 another 4m12s: 8 copies are missing meanwhile\n"; r.status != 1 || !strings.Contains(r.stdout, want) || strings.Contains(r.stdout, "of 9 objects") {
			t.Errorf("health: %+v, want %q", r, want)
		}
		c = withAbsentNode(t, "node", "maintenance", "3", "on")
		if got := mustRun(t, c, "", "node", "recovery"); !strings.HasSuffix(got, "; 3 objects wait until 127.0.0.1:7003 is back\n") {
			t.Errorf("got:\n%s", got)
		}
		if got := mustRun(t, c, "", "cluster", "info"); !strings.HasSuffix(got, "Node 127.0.0.1:7003 is being maintained: recovery waits until it is back\n") {
			t.Errorf("maintenance: got:\n%s", got)
		}
	})
}

// TestRecoveryIsWatchedUntilItEnds has two nodes recover one after the other.
func TestRecoveryIsWatchedUntilItEnds(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 2, 0)
		c.reportRecovery(1, 4, 69)
		pauses := 0
		env := command.Env{Args: []string{"node", "recovery", "-w"}, StdoutWidth: 80, Pause: func(context.Context, time.Duration) error {
			pauses++
			c.reportRecovery(pauses-1, 0, 0)
			if pauses < 3 {
				c.reportRecovery(pauses, uint64(10*pauses), 40)
			}
			return nil
		}}
		r := runEnv(t, c, env)
		pictures := strings.Split(r.stdout, "\x1b[3A\x1b[J")
		if r.status != 0 || pauses != 3 || len(pictures) != 4 ||
			!strings.Contains(pictures[0], "4/69 objects") || !strings.Contains(pictures[1], "10/40") || !strings.Contains(pictures[2], "20/40") || strings.Contains(pictures[3], "objects") {
			t.Errorf("after %d pauses, status %d: %q", pauses, r.status, r.stdout)
		}
		env.StdoutWidth, pauses = 0, 0
		c.reportRecovery(1, 4, 69)
		if r := runEnv(t, c, env); strings.Contains(r.stdout, "\x1b") || strings.Count(r.stdout, "Nodes In Recovery") != 4 {
			t.Errorf("not on a terminal: %q", r.stdout)
		}
	})
}

// TestDrainedNodesAreStoppedOneAtATime: together they may have most of the votes.
func TestDrainedNodesAreStoppedOneAtATime(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 4, 2, 0)
		const advice = "Stop one at a time"
		if got := mustRun(t, c, "", "node", "drain", "2"); strings.Contains(got, advice) {
			t.Errorf("the first: %s", got)
		}
		if got := mustRun(t, c, "", "node", "drain", "3"); !strings.Contains(got, advice) {
			t.Errorf("the second: %s", got)
		}
	})
}

// TestADrainEndsWhenNothingDependsOnTheNode throttles recovery, so that a drain takes seconds.
func TestADrainEndsWhenNothingDependsOnTheNode(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 1, 0)
		mustRun(t, c, "", "vdi", "create", "-P", "-z", "20", "test", "24M")
		for _, port := range []string{"7000", "7001"} {
			mustRun(t, c, "", "node", "recovery", "set-throttle", "1", "1000", "-p", port)
		}
		env := command.Env{Args: []string{"node", "drain", "2"}, StdoutWidth: 80}
		env.Pause = func(context.Context, time.Duration) error { return context.Canceled }
		if r := runEnv(t, c, env); r.status != cli.ExitSystem || !strings.HasSuffix(r.stderr, "--undo ends it\n") {
			t.Errorf("interrupted: got %+v", r)
		}
		env.Pause = nil
		r := runEnv(t, c, env)
		if r.status != 0 || !regexp.MustCompile(` [1-9]\d\.\d % \[`).MatchString(r.stdout) ||
			!strings.HasSuffix(r.stdout, "Nothing depends on node 127.0.0.1:7002 any more, it may be stopped.\n") {
			t.Errorf("got %+v, want progress and the end of the drain", r)
		}
		c.Machines[2].Crash()
		synctest.Wait()
		mustRun(t, c, "", "vdi", "check", "-e", "test")
	})
}

func TestTheUseOfADiskIsShown(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 1, 1, 0)
		mustRun(t, c, "", "vdi", "create", "test", "4M")
		mustRun(t, c, strings.Repeat("x", 4<<20), "vdi", "write", "test")
		c.Machines[0].Disk.SetFree(12 << 20)
		want := " 0\t16 MB\t4.0 MB\t12 MB\t 25%\t/srv/sheep/obj\n"
		if got := mustRun(t, c, "", "node", "md", "info"); !strings.HasSuffix(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestWhatWaitsForItsCopiesIsShown(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 2, 0)
		c.reportRecovery(1, 4, 69)
		setReport(c, 1, report.Waiting{Total: 300, Objects: []report.WaitingObject{
			{ID: sheep.DataObject(testVDI, 3), Since: 1700000000, Reason: "node 127.0.0.1:7009 is absent:\nask again"},
		}})
		r := run(t, c, "", "node", "recovery", "waiting")
		want := "  Id   Object            Since                Reason\n" +
			"   1   007c2b2500000003  2023-11-14 22:13:20  node 127.0.0.1:7009 is absent:; ask again\n"
		if r.status != 0 || r.stdout != want || r.stderr != "node 1 has 299 more\n" {
			t.Errorf("got %+v\nwant %q", r, want)
		}
		want = "1 007c2b2500000003 1700000000 node 127.0.0.1:7009 is absent:; ask again\n"
		if r := run(t, c, "", "node", "recovery", "waiting", "-r"); r.stdout != want {
			t.Errorf("raw: got %q, want %q", r.stdout, want)
		}
		r = run(t, c, "", "node", "recovery", "waiting", "--json")
		if !strings.Contains(r.stdout, `"object": "007c2b2500000003"`) || !strings.Contains(r.stdout, `"since": "2023-11-14T22:13:20Z"`) {
			t.Errorf("JSON: got %q", r.stdout)
		}
		r = run(t, c, "", "cluster", "health")
		if r.status != 1 || !strings.HasPrefix(r.stdout, "degraded\nnode 127.0.0.1:7001 cannot bring 300 objects up to date, the first of them since ") {
			t.Errorf("health: got %+v", r)
		}
	})
}

func TestAClusterWithoutAMajorityIsStopped(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 2, 0)
		setReport(c, 0, report.Members{
			{Node: nodeAt(7000), Member: true, Voter: true},
			{Node: nodeAt(7001), Member: true, Voter: true, Suspect: true},
			{Node: nodeAt(7002), Member: true, Voter: true, Suspect: true},
		})
		want := "stopped\nno majority: 1 of 3 members, needs 2\nnode 127.0.0.1:7001 does not answer\nnode 127.0.0.1:7002 does not answer\n"
		if r := run(t, c, "", "cluster", "health"); r.status != cli.ExitSystem || r.stdout != want {
			t.Errorf("got %+v, want status %d and %q", r, cli.ExitSystem, want)
		}
		if got := mustRun(t, c, "", "cluster", "info"); !strings.HasPrefix(got, "Cluster status: no majority: 1 of 3 members, needs 2\n") {
			t.Errorf("cluster info:\n%s", got)
		}
		if got := mustRun(t, c, "", "cluster", "info", "--json"); !strings.Contains(got, "\"running\": false") {
			t.Errorf("cluster info --json:\n%s", got)
		}
		if r := run(t, c, "", "vdi", "trash", "list", "--json"); r.status == 0 || r.stdout != "" || !strings.Contains(r.stderr, "no majority") {
			t.Errorf("vdi trash list: %+v", r)
		}
		if r := run(t, c, "no\n", "cluster", "recover", "force"); strings.Count(r.stdout+r.stderr, "  - 127.0.0.1:") != 3 {
			t.Errorf("the warning does not name all nodes: %+v", r)
		}
	})
}

func TestANodeThatTheLogDoesNotReachIsStopped(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 2, 0)
		want := "ok\ncopies and space suffice for the loss of any one zone\n"
		if got := mustRun(t, c, "", "cluster", "health"); !strings.HasPrefix(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
		c.Machines[0].Lag(time.Minute)
		c.Machines[2].Kill()
		want = "stopped\nthis node serves no client: the cluster's log has not answered for 5s\n"
		if r := run(t, c, "", "cluster", "health"); r.status != cli.ExitSystem || r.stdout != want {
			t.Errorf("got %+v, want status %d and %q", r, cli.ExitSystem, want)
		}
	})
}

func TestTheForecastOfSpaceCountsOnlyObjects(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 2, 0)
		for _, m := range c.Machines {
			m.Disk.SetFree(200 << 30) // of 1 TiB
		}
		const risk = "may lack the space to recover"
		if got := mustRun(t, c, "", "cluster", "health"); strings.Contains(got, risk) {
			t.Errorf("with the files of other programs:\n%s", got)
		}
		for i := range c.Machines {
			setReport(c, i, report.Stored{Bytes: 800 << 30})
		}
		if got := mustRun(t, c, "", "cluster", "health"); !strings.Contains(got, risk) {
			t.Errorf("with as many objects:\n%s", got)
		}
	})
}

func TestAFormatWaitsForASheepThatHasJustStarted(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := unformatted(t, 3)
		joins := time.Now().Add(20 * time.Second)
		report.Add(c.node(0).reports, func(context.Context, sheep.VDIID) (s report.Service, _ error) {
			if time.Now().Before(joins) {
				s.Refusal = "this node is not a member yet"
			}
			return s, nil
		})
		if r := run(t, c, "", "cluster", "format"); r.status != cli.ExitSystem || !strings.Contains(r.stderr, "not a member yet") {
			t.Errorf("the first format: %+v", r)
		}
		if mustRun(t, c, "", "cluster", "format"); time.Now().Before(joins) {
			t.Error("the second format has not waited")
		}
	})
}

// A node that asks for its cluster must not look like one that waits to be formatted.
func TestANodeThatHasFoundNoClusterSaysSo(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 2, 0)
		setReport(c, 0, report.Members{{Node: nodeAt(7000)}})
		want := "stopped\nthis node has not found its cluster yet: its log says which machines it asks\n"
		if r := run(t, c, "", "cluster", "health"); r.status != cli.ExitSystem || r.stdout != want {
			t.Errorf("got %+v, want status %d and %q", r, cli.ExitSystem, want)
		}
	})
}

func TestAPreallocationThatFailsTellsWhatIsLeft(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 2, 0)
		c.fail(proto.OpCreateAndWriteObj, proto.ResultNoSpace)
		r := run(t, c, "", "vdi", "create", "-P", "disk", "8M")
		if r.status != cli.ExitFailure || !strings.Contains(r.stderr, "The VDI disk exists, but not all of its objects do: repeat the command, or delete it") {
			t.Errorf("got %+v", r)
		}
	})
}

func TestATotalThatLacksImagesIsAFailure(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 2, 0)
		mustRun(t, c, "", "vdi", "create", "disk", "4M")
		c.fail(proto.OpReadObj, proto.ResultIO)
		r := run(t, c, "", "node", "info")
		if r.status != cli.ExitFailure || !strings.HasSuffix(r.stderr, "The total size lacks 1 VDIs that cannot be read\n") {
			t.Errorf("got %+v", r)
		}
	})
}

func TestEpochsAreShown(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 2, 0)
		time.Sleep(time.Minute)
		c.Machines[2].Stop()
		time.Sleep(time.Minute)
		c.Machines[2].Start()
		c.AwaitRecovery()
		want := `Cluster status: running, auto-recovery enabled

Cluster created at Sat Nov 21 00:07:11 2026

Epoch Time           Version [Host:Port:V-Nodes,,,]
2026-11-21 00:09:11      3 [+127.0.0.1:7002]
2026-11-21 00:08:11      2 [-127.0.0.1:7002]
2026-11-21 00:07:11      1 [formated]
`
		if got := mustRun(t, c, "", "cluster", "info", "-d"); got != want {
			t.Errorf("got:\n%swant:\n%s", got, want)
		}
		want = `1795219751 3 [127.0.0.1:7000:128, 127.0.0.1:7001:128, 127.0.0.1:7002:128]
1795219691 2 [127.0.0.1:7000:128, 127.0.0.1:7001:128]
1795219631 1 [127.0.0.1:7000:128, 127.0.0.1:7001:128, 127.0.0.1:7002:128]
`
		if got := mustRun(t, c, "", "cluster", "info", "-r"); !strings.HasSuffix(got, want) {
			t.Errorf("raw: got:\n%swant:\n%s", got, want)
		}
	})
}

func TestANodeShowsTheEpochsThatItHasMissed(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 3, 0)
		for _, step := range []func(){c.Machines[2].Stop, c.Machines[1].Stop, c.Machines[1].Start, c.Machines[2].Start} {
			step()
			c.AwaitRecovery()
		}
		wantResult(t, run(t, c, "", "cluster", "info", "-p", "7002"), run(t, c, "", "cluster", "info"))
	})
}

func TestWaitingForTheOnlyCopyIsNoRecovery(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 1, 0)
		mustRun(t, c, "", "vdi", "create", "-P", "-z", "20", "test", "8M")
		c.Machines[2].Stop()
		time.Sleep(time.Second)
		wantResult(t, run(t, c, "", "node", "recovery", "-r"), result{})
		if r := runEnv(t, c, command.Env{Args: []string{"node", "recovery"}, StderrWidth: 80}); !strings.Contains(r.stderr, "Node 0 cannot finish") {
			t.Errorf("on a terminal: got %+v", r)
		}
		if r := run(t, c, "", "cluster", "health"); r.status == 0 || !strings.Contains(r.stdout, "127.0.0.1:7002") {
			t.Errorf("health: got %+v", r)
		}
	})
}

func TestTheLargestThrottleIsNotRounded(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 1, 1, 0)
		mustRun(t, c, "", "node", "recovery", "set-throttle", "4294967295", "9223372036854775807")
		wantResult(t, run(t, c, "", "node", "recovery", "get-throttle"), result{stdout: "max (4294967295), interval (9223372036854775807)\n"})
	})
}

func TestClusterStates(t *testing.T) {
	simulate(t, func(t *testing.T) {
		for _, test := range []struct {
			result proto.Result
			want   string
		}{
			{proto.ResultWaitForFormat, "Cluster status: Waiting for cluster to be formatted\n\n"},
			{proto.ResultWaitForJoin, "Cluster status: Waiting for other nodes to join cluster\n\n"},
			{proto.ResultHalt, "Cluster status: IO has halted as there are not enough living nodes\n\n"},
			{proto.ResultShutdown, "Cluster status: System is shutting down\n\n"},
		} {
			c := formatted(t, 3, 2, 0)
			c.fail(proto.OpStatCluster, test.result)
			if got := mustRun(t, c, "", "cluster", "info"); got != test.want {
				t.Errorf("%v: got %q, want %q", test.result, got, test.want)
			}
		}
	})
}

func TestCompletion(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 2, 0)
		mustRun(t, c, "", "vdi", "create", "alice", "1M")
		mustRun(t, c, "", "vdi", "create", "bob", "1M")
		for _, test := range []struct {
			name string
			line []string
			want []string // among the completions
		}{
			{"groups", []string{""}, []string{"vdi", "node", "cluster", "vm"}},
			{"commands of a group", []string{"vdi", "cr"}, []string{"create"}},
			{"third words", []string{"vdi", "object", ""}, []string{"location", "map", "dump-inode"}},
			{"names of VDIs", []string{"vdi", "read", ""}, []string{"alice", "bob"}},
			{"names of VDIs after a third word", []string{"vdi", "object", "map", ""}, []string{"alice", "bob"}},
			{"options", []string{"vdi", "list", "--r"}, []string{"--raw"}},
		} {
			r := run(t, c, "", append([]string{"__complete"}, test.line...)...)
			for _, want := range test.want {
				found := false
				for line := range strings.Lines(r.stdout) {
					word, _, _ := strings.Cut(strings.TrimSpace(line), "\t")
					found = found || word == want
				}
				if !found {
					t.Errorf("%s: %q is not among:\n%s", test.name, want, r.stdout)
				}
			}
		}
		for _, shell := range []string{"bash", "zsh", "fish"} {
			if got := mustRun(t, c, "", "completion", shell); !strings.Contains(got, "__complete") {
				t.Errorf("no script for %s", shell)
			}
		}
	})
}

// TestStandardErrorComesFirst checks the order of merged output that scripts
// compare: what a command prints is held back until it has told its errors.
func TestStandardErrorComesFirst(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 2, 0)
		c.cutOff(0)
		var merged bytes.Buffer
		command.Run(t.Context(), command.Env{
			Program: "dog", Args: []string{"vdi", "list"}, Stdout: &merged, Stderr: &merged, Dial: c.dial,
		})
		if !strings.HasPrefix(merged.String(), "failed to connect to") || !strings.HasSuffix(merged.String(), "Shift\n") {
			t.Errorf("got:\n%s", merged.String())
		}
	})
}

func TestProgressBar(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 2, 0)
		mustRun(t, c, "", "vdi", "create", "test", "16M")
		var stdout, stderr bytes.Buffer
		env := command.Env{Program: "dog", Stdout: &stdout, Stderr: &stderr, StdoutWidth: 80, Dial: c.dial}
		env.Args = []string{"vdi", "create", "-P", "bar", "16M"}
		if status := command.Run(t.Context(), env); status != 0 {
			t.Fatalf("status %d: %s", status, stderr.String())
		}
		lines := strings.Split(stdout.String(), "\r")
		last := lines[len(lines)-1]
		want := "100.0 % [" + strings.Repeat("=", 50) + "] 16 MB / 16 MB"
		if strings.TrimRight(last, " \n") != want || len(last) != 81 {
			t.Errorf("got %q, want %q in 80 columns", last, want)
		}

		stdout.Reset()
		env.StdoutWidth, env.StderrWidth = 0, 80
		env.Args = []string{"vdi", "read", "bar"}
		if status := command.Run(t.Context(), env); status != 0 {
			t.Fatalf("status %d: %s", status, stderr.String())
		}
		if !strings.Contains(stderr.String(), "100.0 % [") || stdout.Len() != 16<<20 {
			t.Errorf("%d bytes on standard output, and on standard error %q", stdout.Len(), stderr.String())
		}
	})
}
