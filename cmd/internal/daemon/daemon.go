// Package daemon moves a program into the background, for sheep, sheepfs and dog.
//
// A Go program cannot fork. So Start executes the program again in a new session, and waits
// on a pipe. The new process finds the other end with FindParent, and reports whether it has
// started. The exit status of the first process therefore tells the truth.
package daemon

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
)

const (
	// variable is in the environment of a daemon whose parent waits on the descriptor pipe.
	variable = "SHEEPDOG_PARENT_WAITS"
	pipe     = 3

	ready     = "ready"  // any other report is the text of an error
	maxReport = 64 << 10 // bytes
)

// ErrStopped says that a signal has ended the daemon in order before it was ready.
var ErrStopped = errors.New("the daemon was stopped before it was ready")

// A Failure is the error that a daemon has reported.
type Failure string

func (f Failure) Error() string { return string(f) }

// Start runs this program as a daemon, and returns when it is ready. args include the name of
// the program. The daemon's standard files are /dev/null. SIGTERM and SIGINT stop the daemon
// while Start waits, so an interrupted start leaves no process behind.
//
// The error is a Failure or ErrStopped, or it wraps the *exec.ExitError of a daemon that died.
func Start(args, env []string) error {
	exe, err := Executable()
	if err != nil {
		return err
	}
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer r.Close()
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM, syscall.SIGINT) // first, so that no signal orphans the daemon
	defer close(stop)
	defer signal.Stop(stop)
	cmd := &exec.Cmd{
		Path: exe, Args: args, Env: append(env[:len(env):len(env)], variable+"=1"),
		ExtraFiles: []*os.File{w}, SysProcAttr: &syscall.SysProcAttr{Setsid: true},
	}
	err = cmd.Start()
	w.Close()
	if err != nil {
		return fmt.Errorf("become a daemon: %w", err)
	}
	go func() {
		for range stop {
			cmd.Process.Signal(syscall.SIGTERM) // fails only if the daemon has ended
		}
	}()
	return await(cmd, r)
}

// await reads the report of a daemon. It also waits for the end of one that has failed.
func await(cmd *exec.Cmd, r io.Reader) error {
	report, err := io.ReadAll(io.LimitReader(r, maxReport))
	if string(report) == ready {
		return nil
	}
	switch err = errors.Join(err, cmd.Wait()); {
	case len(report) > 0:
		return Failure(report)
	case err == nil:
		return ErrStopped
	}
	return fmt.Errorf("the daemon died while it started: %w", err)
}

// Executable returns the path of this program. It avoids /proc/self/exe, which would
// rename the process to "exe", unless the file was removed.
func Executable() (string, error) {
	path, err := os.Executable()
	if err != nil {
		return "", err
	}
	if _, err := os.Stat(path); err != nil {
		return "/proc/self/exe", nil
	}
	return path, nil
}

// A Parent is the process that waits in Start. It hears only the first report. The zero value
// stands for no parent.
type Parent struct{ pipe *os.File }

// FindParent returns the parent of this process. A program calls it once, before it starts
// any child: no child inherits the pipe afterwards.
func FindParent() *Parent {
	if os.Getenv(variable) == "" {
		return &Parent{}
	}
	os.Unsetenv(variable)
	syscall.CloseOnExec(pipe)
	return &Parent{os.NewFile(pipe, "parent")}
}

// Waiting reports whether a parent waits for a report.
func (p *Parent) Waiting() bool { return p.pipe != nil }

// Ready makes Start return nil.
func (p *Parent) Ready() { p.report(ready) }

// Fail makes Start return a Failure with the text, as soon as this process has ended.
func (p *Parent) Fail(text string) { p.report(text) }

// report ignores errors, because the daemon does not need its parent.
func (p *Parent) report(text string) {
	if p.Waiting() {
		io.WriteString(p.pipe, text)
		p.pipe.Close()
		p.pipe = nil
	}
}
