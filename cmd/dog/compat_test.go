package main_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/tier"
)

// A step is one command line that both dogs run, each on a new cluster.
type step struct {
	line   string                     // what the shell is to run; dog is one of the two
	before func(*testing.T, *cluster) // happens before it, if set
	sorted bool                       // the order of the output's lines says nothing
	status int                        // our exit status where it is to differ from C's, which is 0
	leaves bool                       // ids of snapshots after a rollback are shown: C's dog uses them again
}

// A suite is the two programs of one implementation.
type suite struct{ sheep, dog string }

// suites returns C's programs and ours, or skips the test.
func suites(t *testing.T) (theirs, ours suite) {
	theirs = suite{os.Getenv("C_SHEEP"), os.Getenv("C_DOG")}
	if theirs.sheep == "" || theirs.dog == "" {
		tier.Skip(t, tier.CSheepdog, "C_SHEEP and C_DOG do not name the programs of C Sheepdog")
	}
	return theirs, suite{build(t, "sheep"), build(t, "dog")}
}

// TestAgainstC runs command lines with C's dog on C's sheep. Our dog must print the same,
// on C's sheep and on ours. Steps that show vnodes need fixed ones, because automatic ones
// follow the free space of the machine.
func TestAgainstC(t *testing.T) {
	theirs, ours := suites(t)
	for _, test := range []struct {
		name          string
		sheep, format string // options
		steps         []step
	}{
		{"the life of some VDIs", "-V 128", "-c 2 -V", steps()},
		{"VDIs that are open", "", "-c 2 -l", lockSteps()},
		{"copies that are damaged", "", "-c 3", damageSteps()},
		{"cluster snapshots", "", "-c 2", farmSteps()},
		{"recycled numbers", "", "-c 2 -R", recycleSteps()},
		{"epochs", "-V 100", "-c 2 -V", epochSteps()},
		{"old files", "-V 128", "-c 3 -V", upgradeSteps()},
	} {
		play := func(t *testing.T, s suite) []string {
			return start(t, s.sheep, s.dog, strings.Fields(test.sheep)...).play(t, s.dog, test.format, test.steps)
		}
		t.Run(test.name, func(t *testing.T) {
			var want []string
			if t.Run("C", func(t *testing.T) { want = play(t, theirs) }) {
				t.Run("our dog", func(t *testing.T) { compare(t, test.steps, play(t, suite{theirs.sheep, ours.dog}), want, true) })
				t.Run("our dog and sheep", func(t *testing.T) { compare(t, test.steps, play(t, ours), want, false) })
			}
		})
	}
}

func compare(t *testing.T, steps []step, ours, theirs []string, theirSheep bool) {
	for i, s := range steps {
		got, want := harness.WithoutJSONOption(ours[i]), theirs[i]
		if s.status != 0 {
			want = strings.Replace(want, "exit status 0\n", fmt.Sprintf("exit status %d\n", s.status), 1)
		}
		if s.leaves && theirSheep {
			want, got = maskLeaves(want), maskLeaves(got)
		}
		if got != want {
			t.Errorf("%s\ngot:\n%s\nwant:\n%s", s.line, got, want)
		}
	}
}

// TestFarmsAreExchangedWithC passes one directory back and forth. Each side loads what the
// other has saved, and adds a snapshot.
func TestFarmsAreExchangedWithC(t *testing.T) {
	theirs, ours := suites(t)
	t.Setenv("FARM", t.TempDir())
	const describe = "dog vdi list -r | grep ^s; for v in a b '-s 1 a'; do dog vdi read $v | sha1sum; done"
	var want string
	for i, s := range []suite{theirs, ours, theirs, {ours.sheep, theirs.dog}} {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			c := start(t, s.sheep, s.dog)
			must := func(format string, args ...any) string {
				line := fmt.Sprintf(format, args...)
				out := c.shell(t, s.dog, "set -e; "+line)
				if !strings.HasSuffix(out, "exit status 0\n") {
					t.Fatalf("%s: %s", line, out)
				}
				return out
			}
			if i == 0 {
				must("dog cluster format -c 2; dog vdi create a 20M; dog vdi create -c 2:1 b 20M")
			} else if got := must("dog cluster snapshot load %d $FARM >/dev/null; "+describe, i); got != want {
				t.Fatalf("got:\n%s\nwant:\n%s", got, want)
			}
			must("for v in a b; do dog vdi write $v %dM 2M </dev/urandom; dog vdi snapshot $v; done", 3*i)
			want = must("dog cluster snapshot save s%d $FARM; "+describe, i)
		})
	}
}

// play formats the cluster and returns what a program prints at each step.
func (c *cluster) play(t *testing.T, program, format string, steps []step) []string {
	t.Helper()
	if out := c.shell(t, program, "dog cluster format -f "+format); out != "using backend plain store\nexit status 0\n" {
		t.Fatalf("cluster format: %s", out)
	}
	var outs []string
	for _, s := range steps {
		if s.before != nil {
			s.before(t, c)
		}
		out := mask(strings.ReplaceAll(c.shell(t, program, s.line), c.dir, "DIR"))
		if s.sorted {
			out = strings.Join(slices.Sorted(strings.Lines(out)), "")
		}
		outs = append(outs, out)
	}
	return outs
}

// mask hides what differs from run to run: times, and how full disks are.
func mask(out string) string {
	for _, m := range []struct{ re, to string }{
		{`\d{4}-\d\d-\d\d`, "DATE"},
		{`\d\d:\d\d:\d\d`, "HH:MM:SS"},
		{`DATE \d\d:\d\d`, "DATE HH:MM"},
		{`[A-Z][a-z]{2} [A-Z][a-z]{2} +\d+ HH:MM:SS \d{4}`, "CTIME"},
		{`\b1[0-9]{9}\b`, "SECONDS"},
		{`\d+\.\d{3} seconds`, "TIME seconds"},
		{`(?m)^( *\d|Total|127\.0\.0\.1:\d+ \d)([\t ])[0-9. MGTB]+[\t ][0-9. MGTB]+[\t ][0-9. MGTB]+[\t ] *\d+%`, "${1}${2}SPACE"},
	} {
		out = regexp.MustCompile(m.re).ReplaceAllString(out, m.to)
	}
	return out
}

// maskLeaves hides snapshot ids from 3 on. In a rollback our dog turns the working VDI
// into a snapshot before it deletes it, which uses up an id with C's sheep.
func maskLeaves(out string) string {
	return regexp.MustCompile(`(s test |Tag: +|\(id: )[3-9]\b`).ReplaceAllString(out, "${1}ID")
}

// A cluster is three daemons, ours or C's.
type cluster struct {
	port int
	dir  string // of the stores n0, n1 and n2
}

// lock locks a VDI through node i.
func (c *cluster) lock(t *testing.T, name, tag string, i int, kind proto.LockType) {
	t.Helper()
	conn, err := rpc.Dial(t.Context(), fmt.Sprintf("127.0.0.1:%d", c.port+i))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	h := proto.Header{Version: proto.ClientVersion, Op: proto.OpLockVDI, Flags: proto.FlagWrite, Body: proto.VDIBody{Type: kind}.Body()}
	resp, _, err := conn.Do(t.Context(), h, proto.AppendLookup(nil, name, tag), nil)
	if err != nil || resp.Result != proto.ResultSuccess {
		t.Fatalf("lock %s: %v, %v", name, resp.Result, err)
	}
}

// damage removes node i's copy of an object or changes one of its bytes.
func (c *cluster) damage(t *testing.T, i int, object string, change bool) {
	t.Helper()
	path := filepath.Join(c.dir, fmt.Sprintf("n%d", i), "obj", object)
	b, err := os.ReadFile(path)
	if err == nil && !change {
		err = os.Remove(path)
	}
	if err == nil && change {
		b[12345]++
		err = os.WriteFile(path, b, 0o640)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// start starts three daemons that end with the test.
func start(t *testing.T, sheep, dog string, options ...string) *cluster {
	t.Helper()
	dir := t.TempDir()
	c := &cluster{port: 9000 + os.Getpid()%300*3, dir: dir} // placement depends on ports, so one run keeps them
	for i := range 3 {
		store := filepath.Join(dir, fmt.Sprintf("n%d", i))
		pid := store + ".pid"
		cmd := exec.Command(sheep, "-f", "-n", "-b", "127.0.0.1", "-y", "127.0.0.1", "-c", "local:"+filepath.Join(dir, "shm"),
			"-p", fmt.Sprint(c.port+i), "-z", fmt.Sprint(i), "-P", pid, store)
		cmd.Env = append(os.Environ(), "SHEEPDOG_CLUSTER_KEY=none")
		cmd.Args = append(cmd.Args, options...)
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // C's sheep has a child for its log
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // its exit status says the same
			cmd.Wait()
		})
		c.await(t, dog, fmt.Sprintf("dog node list -r -p %d | wc -l", c.port+i), fmt.Sprint(i+1))
	}
	return c
}

// await runs a line until it prints want.
func (c *cluster) await(t *testing.T, dog, line, want string) {
	t.Helper()
	var out string
	for deadline := time.Now().Add(20 * time.Second); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
		if out = c.shell(t, dog, line+" 2>/dev/null"); strings.HasPrefix(out, want+"\n") {
			return
		}
	}
	t.Fatalf("%s: got %s, want %s\n%s", line, out, want, c.shell(t, dog, "tail n?/sheep.log"))
}

// shell runs a line in which dog is the given program and returns what it
// prints, both outputs in one, and the exit status of dog.
func (c *cluster) shell(t *testing.T, program, line string) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.Symlink(program, filepath.Join(dir, "dog")); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("bash", "-o", "pipefail", "-c", line)
	cmd.Env = append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"), fmt.Sprintf("SHEEPDOG_DOG_PORT=%d", c.port), "SHEEPDOG_CLUSTER_KEY=none", "TZ=UTC", "LC_ALL=C")
	cmd.Dir = c.dir
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	err := cmd.Run()
	if _, ok := errors.AsType[*exec.ExitError](err); err != nil && !ok {
		t.Fatalf("%s: %v", line, err)
	}
	return out.String() + fmt.Sprintf("exit status %d\n", cmd.ProcessState.ExitCode())
}

// build builds one of our programs.
func build(t *testing.T, name string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if out, err := exec.Command("go", "build", "-o", path, "../"+name).CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	return path
}
