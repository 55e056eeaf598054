package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"sheepdog/sheep/cluster"
	"sheepdog/sheep/node"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/store/vfs"
)

// nodeVar is the environment variable that makes the test binary a sheep, with
// a node that behaves as the variable says.
const nodeVar = "SHEEPDOG_TEST_NODE"

func TestMain(m *testing.M) {
	behaviour, ok := os.LookupEnv(nodeVar)
	if !ok {
		os.Setenv(auth.FileVariable, auth.NoFile)
		os.Exit(m.Run())
	}
	p := program{args: os.Args, stdout: os.Stdout, stderr: os.Stderr, node: fakeNode(behaviour), choose: chooseLocal}
	os.Exit(p.main())
}

// fakeNode returns a node that behaves in one of the ways of the tests below.
// While it runs, it obeys commands in files in the store directory.
func fakeNode(behaviour string) func(context.Context, config, func()) error {
	return func(ctx context.Context, cfg config, ready func()) error {
		switch behaviour {
		case "refused":
			return errors.New("failed to join Sheepdog")
		case "not admitted":
			return cluster.ErrRefused
		case "locked":
			return fmt.Errorf("open store: %w", vfs.ErrLocked)
		case "busy":
			return &os.SyscallError{Syscall: "bind", Err: syscall.EADDRINUSE}
		case "silent":
			os.Exit(7)
		case "crash":
			panic("the node panics")
		case "slow": // is told to stop while it joins
			os.WriteFile(filepath.Join(cfg.dir, "joining"), nil, 0o600)
			<-ctx.Done()
			return context.Cause(ctx)
		case "tells GOGC":
			return os.WriteFile(filepath.Join(cfg.dir, "gogc"), fmt.Append(nil, debug.SetGCPercent(100)), 0o600)
		case "expelled at the door":
			return node.ErrExpelled
		}
		return obey(ctx, cfg, behaviour, ready)
	}
}

// obey is a node that has joined. Each run adds a line to the file "starts".
func obey(ctx context.Context, cfg config, behaviour string, ready func()) error {
	starts, err := os.OpenFile(filepath.Join(cfg.dir, "starts"), os.O_CREATE|os.O_APPEND|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	defer starts.Close()
	dir, _ := os.Getwd()
	slack, _ := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	fmt.Fprintf(starts, "%d %d %s %s\n", os.Getpid(), slack, dir, os.Getenv(reexecVar))
	ready()
	switch behaviour {
	case "expelled once":
		all, _ := os.ReadFile(starts.Name())
		if bytes.Count(all, []byte("\n")) == 1 {
			return fmt.Errorf("%w: slept too long", node.ErrExpelled)
		}
	case "expelled always":
		return node.ErrExpelled
	case "crash when ready":
		panic("the node panics late")
	case "fails when ready":
		return errors.New("the disk is gone")
	}
	<-ctx.Done()
	if behaviour == "stubborn" {
		os.WriteFile(filepath.Join(cfg.dir, "draining"), nil, 0o600)
		select {}
	}
	return nil
}

// A process is a sheep that was started by a test.
type process struct {
	t    *testing.T
	dir  string // the store
	cmd  *exec.Cmd
	out  bytes.Buffer
	errs bytes.Buffer
}

// sheepIn returns a sheep with a behaviour, in a working directory of its own.
// The store directory is "st" below it; "ST" in args stands for its path.
func sheepIn(t *testing.T, behaviour string, args ...string) *process {
	t.Helper()
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	r := &process{t: t, dir: filepath.Join(t.TempDir(), "st")}
	for i := range args {
		args[i] = strings.ReplaceAll(args[i], "ST", r.dir)
	}
	r.cmd = exec.Command(exe, args...)
	r.cmd.Args[0] = "sheep"
	r.cmd.Dir = filepath.Dir(r.dir)
	r.cmd.Env = append(os.Environ(), nodeVar+"="+behaviour, "GORACE=atexit_sleep_ms=0 "+os.Getenv("GORACE"))
	r.cmd.Stdout, r.cmd.Stderr = &r.out, &r.errs
	return r
}

// status runs sheep until it returns and gives its exit status.
func (r *process) status() int {
	r.t.Helper()
	if err := r.cmd.Run(); err != nil {
		if _, exited := errors.AsType[*exec.ExitError](err); !exited {
			r.t.Fatal(err)
		}
	}
	return r.cmd.ProcessState.ExitCode()
}

// daemon waits for the start of a daemon, and sees to its end. It returns the
// process id.
func (r *process) daemon() int {
	r.t.Helper()
	if got := r.status(); got != 0 {
		r.t.Fatalf("status %d\n%s%s", got, &r.out, &r.errs)
	}
	pid := r.starts()[0].pid
	r.t.Cleanup(func() {
		if alive(pid) {
			syscall.Kill(pid, syscall.SIGKILL)
			r.wait("the end of the daemon", func() bool { return !alive(pid) })
		}
	})
	return pid
}

// A startLine is what obey writes down at the start of a run.
type startLine struct {
	pid         int
	slack       int // of a thread's timers
	dir         string
	reexecState string
}

func (r *process) starts() []startLine {
	r.t.Helper()
	f, err := os.Open(filepath.Join(r.dir, "starts"))
	if err != nil {
		r.t.Fatal(err)
	}
	defer f.Close()
	var all []startLine
	for s := bufio.NewScanner(f); s.Scan(); {
		fields := strings.SplitN(s.Text(), " ", 4)
		pid, err := strconv.Atoi(fields[0])
		slack, slackErr := strconv.Atoi(fields[1])
		if err := errors.Join(err, slackErr); err != nil {
			r.t.Fatal(err)
		}
		all = append(all, startLine{pid, slack, fields[2], fields[3]})
	}
	return all
}

// wait polls for something that another process does.
func (r *process) wait(what string, done func() bool) {
	r.t.Helper()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(30 * time.Second); !done(); <-tick.C {
		if time.Now().After(deadline) {
			r.t.Fatalf("no sign of %s\n%s%s\n%s", what, &r.out, &r.errs, r.log())
		}
	}
}

func (r *process) exists(name string) bool {
	_, err := os.Stat(filepath.Join(r.dir, name))
	return err == nil
}

// log returns the content of the log file.
func (r *process) log() string {
	b, _ := os.ReadFile(filepath.Join(r.dir, "sheep.log"))
	return string(b)
}

// alive reports whether a process runs; one that nobody has waited for does not.
func alive(pid int) bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return false
	}
	_, rest, _ := strings.Cut(string(stat), ") ")
	return !strings.HasPrefix(rest, "Z") && !strings.HasPrefix(rest, "X")
}

func (r *process) contains(what, text string, wants ...string) {
	r.t.Helper()
	for _, want := range wants {
		if !strings.Contains(text, want) {
			r.t.Errorf("%s lacks %q:\n%s", what, want, text)
		}
	}
}
