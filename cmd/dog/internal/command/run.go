// Package command implements dog, the administration client.
//
// A command has two words (vdi list) or three (vdi object map). Options and arguments
// follow in any order. table.go lists every command with its options, and names the
// function that runs it.
//
// Scripts and drivers of other projects parse the output of dog. So its columns, texts
// and exit statuses are those of C Sheepdog. It differs only where C's dog harms its
// users, for example by exit status 0 after a failure. README.md beside the program
// lists the differences. Results go to standard output, messages to standard error.
//
// Dog connects to one daemon, the entry node, and to others only for what they alone
// know. An interrupt ends the context of the command. A step that must not stay half
// done runs without that context, and gets a few seconds of grace.
//
// A run takes its streams, environment and connections from an Env, and returns the
// exit status. So tests run dog inside their own process.
package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"sheepdog/nbd/attach"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/auth"
)

// The exit statuses of dog.
const (
	ExitSuccess = 0
	ExitFailure = 1  // the command reached the cluster and failed, or an option has a bad value
	ExitSystem  = 2  // no daemon could be reached, or the local system failed
	ExitExists  = 3  // an attribute exists already
	ExitMissing = 5  // a VDI, a key or an attribute was not found
	ExitUsage   = 64 // the command line is wrong
)

// An Env connects a run to the outside. Getenv, Now, Location, Pause and Background
// may be nil.
type Env struct {
	Program string   // what dog is called here
	Version string   // of the program
	Args    []string // without the program's name

	Stdin  io.Reader
	Stdout io.Writer
	Stderr io.Writer

	StdoutWidth int // columns of standard output, or 0 if it is no terminal
	StderrWidth int // columns of standard error, or 0
	StdinWidth  int // columns of standard input, or 0

	Getenv   func(string) string
	Now      func() time.Time
	Location *time.Location // of printed times; nil is UTC

	// Pause waits for the duration, or returns an error when the context ends. If it
	// is nil, dog uses a timer.
	Pause func(context.Context, time.Duration) error

	// Dial connects to a daemon at host:port or unix:path, and proves the credentials.
	Dial func(ctx context.Context, addr string, as auth.Credentials) (remote.Conn, error)

	KeyFile string // has the cluster key unless --cluster-key names another; empty means none

	Host attach.Host // whose kernel gets block devices

	// Background starts another dog that outlives this one, and returns after its
	// first line of output. If it is nil, dog cannot start monitors.
	Background func(ctx context.Context, args []string) error
}

// Run runs dog and returns its exit status. The end of ctx is an interrupt by the
// user.
func Run(ctx context.Context, env Env) int {
	if env.Location == nil {
		env.Location = time.UTC
	}
	if env.Getenv == nil {
		env.Getenv = func(string) string { return "" }
	}
	if env.Now == nil {
		env.Now = time.Now
	}
	if env.Pause == nil {
		env.Pause = pause
	}
	out := newOutput(env.Stdout, env.StdoutWidth > 0)
	a := &app{env: env, out: out, groups: groups()}
	a.logInvocation()
	err := a.dispatch(ctx)
	if err != nil && ctx.Err() != nil {
		if _, ok := errors.AsType[*failure](err); !ok {
			err = interrupted()
		}
	}
	status := a.report(err)
	if err := out.Flush(); err != nil && status == ExitSuccess {
		fmt.Fprintf(env.Stderr, "Failed to write the output: %v\n", err)
		status = ExitSystem
	}
	return status
}

// An app holds the state of one call of Run.
type app struct {
	env    Env
	out    *output
	groups []group

	usage func(*failure) // prints the usage of the command that has failed

	stderr sync.Mutex // held while a line is printed: requests that run at once may warn
}

// dispatch finds the command that the first words name and runs it. It rejects unknown
// words itself, because cobra's messages differ from those of C's dog.
func (a *app) dispatch(ctx context.Context) error {
	args := a.env.Args
	if len(args) == 0 || slices.Contains([]string{"help", "-h", "--help"}, args[0]) {
		a.overview()
		return nil
	}
	switch args[0] {
	case "--version", "version":
		fmt.Fprintf(a.out, "Sheepdog administrator utility version %s\n", a.env.Version)
		return nil
	case "manual":
		if len(args) > 1 {
			return fail(ExitUsage, "Unexpected argument '%s'", args[1])
		}
		_, err := io.WriteString(a.out, a.manual())
		return outputFailed(err)
	case "completion":
		if len(args) < 2 || !slices.Contains([]string{"bash", "zsh", "fish", "powershell", "-h", "--help"}, args[1]) {
			return fail(ExitUsage, "Please name the shell: bash, zsh, fish or powershell")
		}
		return a.cobra(ctx)
	case cobra.ShellCompRequestCmd, cobra.ShellCompNoDescRequestCmd:
		return a.cobra(ctx)
	}
	i := slices.IndexFunc(a.groups, func(g group) bool { return g.name == args[0] })
	if i < 0 {
		return fail(ExitUsage, "Invalid command '%s'", args[0]).and("Try '%s --help' for more information.", a.env.Program)
	}
	if len(args) == 1 || slices.Contains([]string{"help", "-h", "--help"}, args[1]) {
		return a.available(a.groups[i])
	}
	if !slices.ContainsFunc(a.groups[i].commands, func(c command) bool { return c.name == args[1] }) {
		f := a.available(a.groups[i])
		f.lines = append([]string{fmt.Sprintf("Invalid command '%s %s'", args[0], args[1])}, f.lines...)
		return f
	}
	return a.cobra(ctx)
}

// available returns a failure that lists the commands of a group.
func (a *app) available(g group) *failure {
	f := fail(ExitUsage, "Available %s commands:", g.name)
	for _, c := range g.commands {
		f.and("  %s %s", g.name, c.name)
	}
	return f
}

// cobra runs the command line through cobra, which parses options and completes words.
func (a *app) cobra(ctx context.Context) error {
	root := &cobra.Command{Use: a.env.Program, SilenceErrors: true, SilenceUsage: true}
	for _, g := range a.groups {
		branch := &cobra.Command{Use: g.name, Short: g.about, Run: func(*cobra.Command, []string) {}}
		for _, c := range g.commands {
			branch.AddCommand(a.leaf(g, c))
		}
		root.AddCommand(branch)
	}
	root.SetHelpCommand(&cobra.Command{Use: "no-help", Hidden: true})
	root.SetArgs(a.env.Args)
	root.SetIn(a.env.Stdin)
	root.SetOut(a.out)
	root.SetErr(a.env.Stderr)
	return root.ExecuteContext(ctx)
}

// leaf returns the cobra command of c.
func (a *app) leaf(g group, c command) *cobra.Command {
	s := newSession(a, g, c)
	leaf := &cobra.Command{
		Use:               c.name,
		Short:             c.about,
		Args:              cobra.ArbitraryArgs,
		SilenceErrors:     true,
		SilenceUsage:      true,
		ValidArgsFunction: s.complete,
		RunE: func(leaf *cobra.Command, args []string) error {
			return s.main(leaf.Context(), args)
		},
	}
	s.addFlags(leaf.Flags())
	leaf.SetFlagErrorFunc(func(_ *cobra.Command, err error) error {
		a.usage = s.explainUsage
		return flagFailure(a.env.Program, err)
	})
	leaf.SetHelpFunc(func(*cobra.Command, []string) { s.printUsage() })
	return leaf
}

// report prints the error of a run and returns the exit status. For a bare connection
// error it prints nothing: the session warns of each failed dial.
func (a *app) report(err error) int {
	if err == nil {
		return ExitSuccess
	}
	f, ok := errors.AsType[*failure](err)
	if !ok {
		f = fail(ExitFailure, "%v", remote.Text(err))
		if unreachable(err) {
			f = &failure{status: ExitSystem}
		}
	}
	for _, line := range f.lines {
		fmt.Fprintln(a.env.Stderr, line)
	}
	if f.usage && a.usage != nil {
		a.usage(f)
	}
	return f.status
}

// overview lists all commands.
func (a *app) overview() {
	fmt.Fprintf(a.out, "Sheepdog administrator utility (version %s)\n", a.env.Version)
	fmt.Fprintf(a.out, "Usage: %s <command> <subcommand> [options]\n\nAvailable commands:\n", a.env.Program)
	for _, g := range a.groups {
		for _, c := range g.commands {
			fmt.Fprintf(a.out, "  %-24s%s\n", g.name+" "+c.name, c.about)
		}
	}
	fmt.Fprintf(a.out, "  %-24s%s\n", "completion SHELL", "print a script that completes command lines in bash, zsh, fish or powershell")
	fmt.Fprintf(a.out, "  %-24s%s\n", "manual", "print the source of the manual page")
	fmt.Fprintf(a.out, "\nEvery command takes --cluster-key FILE (default: %s).\n", auth.DefaultFile)
	fmt.Fprintf(a.out, "For more information, run '%s <command> <subcommand> --help'.\n", a.env.Program)
}

// join is strings.Join with blanks.
func join(words ...string) string { return strings.Join(words, " ") }
