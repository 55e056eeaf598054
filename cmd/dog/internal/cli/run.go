// Package cli runs the commands of dog: it parses a command line, connects, and prints results.
//
// A command has one word (top), two (vdi list) or three (vdi object map). Options and arguments
// follow in any order. Results go to standard output, and messages to standard error. With --json a command's
// result replaces its text.
//
// An interrupt ends the context of the command. A step that must not stay half done runs without
// that context, and gets a few seconds of grace.
//
// A run takes its streams, environment and connections from an Env, and returns the exit status. So
// tests run dog inside their own process.
package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"sheepdog/nbd/attach"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/client/nvmehost"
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
	// If it is nil, dog uses the network.
	Dial func(ctx context.Context, addr string, as auth.Credentials) (remote.Conn, error)

	KeyFile string // has the cluster key unless --cluster-key names another; empty means none

	// Observe gets the value that --json prints, if it is set. The reference of the JSON comes from its type.
	Observe func(result any)

	Host attach.Host   // whose kernel gets block devices
	NVMe nvmehost.Host // the same for NVMe

	// Background starts another dog that outlives this one, and returns when that one
	// has called Ready. If it is nil, dog cannot start monitors.
	Background func(ctx context.Context, args []string) error
	Ready      func() // may be nil
}

// Run runs dog and returns its exit status. The end of ctx is an interrupt by the
// user.
func Run(ctx context.Context, env Env, groups []Group) int {
	if env.Location == nil {
		env.Location = time.UTC
	}
	if env.Getenv == nil {
		env.Getenv = func(string) string { return "" }
	}
	if env.Dial == nil {
		env.Dial = admin.Connect
	}
	if env.Now == nil {
		env.Now = time.Now
	}
	if env.Pause == nil {
		env.Pause = wait.Sleep
	}
	out := newOutput(env.Stdout, env.StdoutWidth > 0)
	a := &app{env: env, out: out, groups: groups}
	a.logInvocation()
	err := a.dispatch(ctx)
	status := a.report(ctx, err)
	if err := out.Flush(); err != nil && status == ExitSuccess {
		fmt.Fprintf(env.Stderr, "Failed to write the output: %v\n", err)
		status = ExitSystem
	}
	return status
}

// An app holds the state of one call of Run.
type app struct {
	env    Env
	out    *Output
	groups []Group

	usage func(*Failure) // prints the usage of the command that has failed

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
			return Fail(ExitUsage, "Unexpected argument '%s'", args[1])
		}
		_, err := io.WriteString(a.out, Manual(a.env, a.groups).Man())
		return OutputFailed(err)
	case "completion":
		if len(args) < 2 || !slices.Contains([]string{"bash", "zsh", "fish", "powershell", "-h", "--help"}, args[1]) {
			return Fail(ExitUsage, "Please name the shell: bash, zsh, fish or powershell")
		}
		return a.cobra(ctx)
	case cobra.ShellCompRequestCmd, cobra.ShellCompNoDescRequestCmd:
		return a.cobra(ctx)
	}
	i := slices.IndexFunc(a.groups, func(g Group) bool { return g.Name == args[0] })
	if i < 0 {
		return Fail(ExitUsage, "Invalid command '%s'", args[0]).And("Try '%s --help' for more information.", a.env.Program)
	}
	if a.groups[i].alone() {
		return a.cobra(ctx)
	}
	if len(args) == 1 || slices.Contains([]string{"help", "-h", "--help"}, args[1]) {
		return a.available(a.groups[i])
	}
	if !slices.ContainsFunc(a.groups[i].Commands, func(c Command) bool { return c.Name == args[1] }) {
		f := a.available(a.groups[i])
		f.Lines = append([]string{fmt.Sprintf("Invalid command '%s %s'", args[0], args[1])}, f.Lines...)
		return f
	}
	return a.cobra(ctx)
}

// available returns a failure that lists the commands of a group.
func (a *app) available(g Group) *Failure {
	f := Fail(ExitUsage, "Available %s commands:", g.Name)
	for _, c := range g.Commands {
		f.And("  %s %s", g.Name, c.Name)
	}
	return f
}

// cobra runs the command line through cobra, which parses options and completes words.
func (a *app) cobra(ctx context.Context) error {
	root := &cobra.Command{Use: a.env.Program, SilenceErrors: true, SilenceUsage: true}
	for _, g := range a.groups {
		if g.alone() {
			root.AddCommand(a.leaf(g, g.Commands[0]))
			continue
		}
		branch := &cobra.Command{Use: g.Name, Short: g.About, Run: func(*cobra.Command, []string) {}}
		for _, c := range g.Commands {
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
func (a *app) leaf(g Group, c Command) *cobra.Command {
	s := newSession(a, g, c)
	leaf := &cobra.Command{
		Use:               cmp.Or(c.Name, g.Name),
		Short:             c.About,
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

// overview lists all commands.
func (a *app) overview() {
	fmt.Fprintf(a.out, "Sheepdog administrator utility (version %s)\n", a.env.Version)
	fmt.Fprintf(a.out, "Usage: %s <command> <subcommand> [options]\n\nAvailable commands:\n", a.env.Program)
	for _, g := range a.groups {
		for _, c := range g.Commands {
			fmt.Fprintf(a.out, "  %-24s%s\n", g.Name+" "+c.Name, c.About)
		}
	}
	fmt.Fprintf(a.out, "  %-24s%s\n", "completion SHELL", "print a script that completes command lines in bash, zsh, fish or powershell")
	fmt.Fprintf(a.out, "  %-24s%s\n", "manual", "print the source of the manual page")
	fmt.Fprintf(a.out, "\nEvery command takes --json and --cluster-key FILE (default: %s).\n", auth.DefaultFile)
	fmt.Fprintf(a.out, "For more information, run '%s <command> <subcommand> --help'.\n", a.env.Program)
}

// join is strings.Join with blanks.
func join(words ...string) string { return strings.Join(words, " ") }

// report prints the error of a run and returns the exit status.
func (a *app) report(ctx context.Context, err error) int {
	if err == nil {
		return ExitSuccess
	}
	f := FailureOf(err)
	if ctx.Err() != nil && !worded(err) {
		f = interrupted()
	}
	for _, line := range f.Lines {
		fmt.Fprintln(a.env.Stderr, line)
	}
	if f.usage && a.usage != nil {
		a.usage(f)
	}
	return f.Status
}
