// Sheep is the daemon of Sheepdog: one node of a cluster that stores virtual disks.
//
// This package checks the command line and manages the process: the daemon, its pid
// file, the log and the signals. When the cluster expels the node, the process
// executes itself again and joins as a new member. The node itself is package
// sheep/node.
//
// The exit status tells how the start went. The command returns 0 when the node is a
// member, or waits for other nodes to admit it. If the start fails, the command prints
// the reason and returns 1.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"

	"sheepdog/cmd/internal/daemon"
	"sheepdog/cmd/sheep/internal/sentinel"
)

// progName is the name of this program in logs.
const progName = "sheep"

func main() {
	sentinel.Main()
	p := program{args: os.Args, stdout: os.Stdout, stderr: os.Stderr, node: runWatched, choose: thisMachine().choose}
	os.Exit(p.main())
}

// A program holds what the process gets from outside.
type program struct {
	args           []string // with the program's name
	stdout, stderr io.Writer
	node           func(ctx context.Context, cfg config, ready func()) error // runWatched, except in tests
	choose         func(config) choice
}

// main returns the exit status. It runs again after each re-exec and parses the same
// command line. The first process checks it, so mistakes reach the user's terminal.
func (p *program) main() int {
	parent := daemon.FindParent()
	st, err := takeReexecState()
	if err != nil {
		fmt.Fprintln(p.stderr, err)
		return 1
	}
	cfg, err := parseCommandLine(p.args[1:], st.directory, p.choose)
	if e, ok := errors.AsType[*exit](err); ok {
		return p.exit(e)
	}
	if err != nil {
		fmt.Fprintln(p.stderr, err)
		return 1
	}
	if err := makeDir(cfg.dir); err != nil {
		p.complain(cfg, err.Error())
		return 1
	}
	if err := p.loadKeys(&cfg, st); err != nil {
		return p.fail(cfg, parent, err)
	}
	if !st.Reexecuted {
		if cfg.advice != "" {
			fmt.Fprintln(p.stderr, cfg.advice)
		}
		if !cfg.foreground {
			return p.daemonise(cfg, st)
		}
		p.reexecWithSlack(st)
	}
	return p.serve(cfg, st, parent)
}

// exit prints e and returns its status. Standard error comes first, as in the merged
// output of C's sheep.
func (p *program) exit(e *exit) int {
	if e.stderr != "" {
		fmt.Fprintln(p.stderr, e.stderr)
	}
	io.WriteString(p.stdout, e.stdout)
	return e.code
}

// complain prints text on standard error, in the format of the log.
func (p *program) complain(cfg config, text string) {
	log := openStream(p.stderr, cfg)
	for line := range strings.SplitSeq(strings.TrimRight(text, "\n"), "\n") {
		log.Error(line)
	}
}

// makeDir creates the store directory if necessary. It creates no parents.
func makeDir(dir string) error {
	err := os.Mkdir(dir, 0o750)
	if err == nil {
		return nil
	}
	if info, statErr := os.Stat(dir); statErr == nil && info.IsDir() && errors.Is(err, fs.ErrExist) {
		return nil
	}
	return fmt.Errorf("cannot create the directory %s (%s)", dir, reason(err))
}
