package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"sheepdog/cmd/internal/logging"
)

// started is the message of a daemon to its parent when the node is ready. Any other
// message is an error text.
const started = "ready"

// refusedPrefix precedes the error text of a daemon that the cluster has not admitted.
// C's sheep has returned 0 by then, and scripts that start nodes in a row rely on that.
// So the parent reports this failure only to a terminal.
const refusedPrefix = "refused: "

// maxReport bounds the daemon's message to its parent, in bytes.
const maxReport = 64 << 10

// daemonise starts the daemon, waits until it is ready or has failed, and returns the
// exit status.
//
// A Go program cannot fork, so the daemon is this program again in a new session. It
// gets the same command line, because scripts find a sheep by that in the process
// table.
func (p *program) daemonise(cfg config, st reexecState) int {
	r, w, err := os.Pipe()
	if err != nil {
		p.complain(cfg, fmt.Sprintf("become a daemon: %v", err))
		return 1
	}
	defer r.Close()
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM, syscall.SIGINT) // first, so that no signal orphans the daemon
	cmd, err := p.startDaemon(st, w)
	w.Close()
	if err != nil {
		p.complain(cfg, fmt.Sprintf("become a daemon: %v", err))
		return 1
	}
	defer passSignals(stop, cmd.Process)()

	report, err := io.ReadAll(io.LimitReader(r, maxReport))
	if string(report) == started {
		return 0
	}
	if err == nil && len(report) > 0 {
		cmd.Wait() // its report is what counts; it is about to end
		text, refused := strings.CutPrefix(string(report), refusedPrefix)
		if refused && !isTerminal(os.Stderr) {
			return 0
		}
		p.complain(cfg, text)
		return 1
	}
	err = errors.Join(err, cmd.Wait())
	if err == nil {
		p.complain(cfg, "sheep was stopped before it was ready")
		return 1
	}
	p.complain(cfg, fmt.Sprintf("sheep died while it started (%v); look into %s", err, logPlace(cfg)))
	return 1
}

// startDaemon starts this program as a daemon that reports to w.
func (p *program) startDaemon(st reexecState, w *os.File) (*exec.Cmd, error) {
	exe, err := executable()
	if err != nil {
		return nil, err
	}
	st.Reexecuted, st.Daemon, st.ReadyFD = true, true, 3 // the first of ExtraFiles
	if st.Dir == "" {
		st.Dir, _ = os.Getwd() // without one, the command line has no relative paths or was refused
	}
	cmd := &exec.Cmd{
		Path:        exe,
		Args:        p.args,
		Env:         st.environment(),
		ExtraFiles:  []*os.File{w},
		SysProcAttr: &syscall.SysProcAttr{Setsid: true},
	}
	return cmd, withSlack(cmd.Start) // nil for the standard files means /dev/null
}

// executable returns the path of this program. It avoids /proc/self/exe, which would
// rename the process to "exe".
func executable() (string, error) {
	path, err := os.Executable()
	if err != nil {
		return "", err
	}
	if _, err := os.Stat(path); err != nil {
		return "/proc/self/exe", nil // it was replaced or removed: go on with what runs
	}
	return path, nil
}

// passSignals sends SIGTERM to the daemon for each signal on stop, so that an
// interrupted start leaves no daemon behind. The returned function ends that.
func passSignals(stop <-chan os.Signal, daemon *os.Process) func() {
	done := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			select {
			case <-stop:
				daemon.Signal(syscall.SIGTERM) // fails only if the daemon has ended
			case <-done:
				return
			}
		}
	})
	return func() {
		close(done)
		wg.Wait()
	}
}

// logPlace says where the log of cfg is.
func logPlace(cfg config) string {
	switch cfg.logs.destination {
	case toSyslog:
		return "the system log"
	case toStdout:
		return "the output above"
	}
	return filepath.Join(cfg.logs.dir, logging.FileName(progName))
}

// A reporter tells the parent of a daemon how the start went. It sends at most one
// message, and none if there is no parent.
type reporter struct {
	f *os.File // nil when nobody waits
}

func newReporter(st reexecState) *reporter {
	if st.ReadyFD == 0 {
		return &reporter{}
	}
	return &reporter{f: os.NewFile(uintptr(st.ReadyFD), "parent")}
}

// waiting reports whether a parent waits.
func (r *reporter) waiting() bool { return r.f != nil }

func (r *reporter) ready() { r.say(started) }

func (r *reporter) failed(text string) { r.say(text) }

// say sends the message and closes the pipe. It ignores errors: the daemon does not
// need its parent.
func (r *reporter) say(text string) {
	if r.f == nil {
		return
	}
	io.WriteString(r.f, text)
	r.f.Close()
	r.f = nil
}
