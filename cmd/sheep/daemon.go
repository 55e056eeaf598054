package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"sheepdog/cmd/internal/daemon"
	"sheepdog/cmd/internal/logging"
)

// refusedPrefix precedes the error text of a daemon that the cluster has not admitted.
// C's sheep has returned 0 by then, and scripts that start nodes in a row rely on that.
// So the parent reports this failure only to a terminal.
const refusedPrefix = "refused: "

// daemonise starts the daemon, waits until it is ready or has failed, and returns the
// exit status. The daemon gets the same command line, because scripts find a sheep by that
// in the process table.
func (p *program) daemonise(cfg config, st reexecState) int {
	st.Reexecuted, st.Daemon = true, true
	if st.Dir == "" {
		st.Dir, _ = os.Getwd() // without one, the command line has no relative paths or was refused
	}
	err := withSlack(func() error { return daemon.Start(p.args, st.environment()) })
	if err == nil {
		return 0
	}
	text, refused := strings.CutPrefix(err.Error(), refusedPrefix)
	switch exit, died := errors.AsType[*exec.ExitError](err); {
	case refused && !isTerminal(os.Stderr):
		return 0
	case died:
		text = fmt.Sprintf("sheep died while it started (%v); look into %s", exit, logPlace(cfg))
	case errors.Is(err, daemon.ErrStopped):
		text = "sheep was stopped before it was ready"
	}
	p.complain(cfg, text)
	return 1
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
