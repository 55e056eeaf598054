package cli

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"strings"
	"sync"

	"sheepdog/sheep/admin"
)

// The default address of the entry node.
const (
	defaultAddress = "127.0.0.1"
	defaultPort    = "7000"
)

// A Session holds the common options, the arguments and the client of one command. Only the command's
// own goroutine may print to standard output.
type Session struct {
	*admin.Client
	Env                *Env
	Out                *Output
	Args               []string     // positional arguments
	Members            []admin.Node // set if the command asks for the nodes
	Raw, Verbose, JSON bool

	app   *app
	group Group
	cmd   Command
	word  string // the third word of the command line, if it has been chosen
	known []Option

	address, port, keyFile string
	elapsed                bool
	empty                  string // the first option that was given an empty argument
	result                 *any   // for --json; nil if there is none yet
	printed                bool   // the JSON result is out

	late       sync.Once // prints the notice of a slow request
	denied     sync.Once // prints the reason of a denial
	dialErrors sync.Map  // the lines of failed dials that were printed
}

func newSession(a *app, g Group, c Command) *Session {
	s := &Session{Env: &a.env, Out: a.out, app: a, group: g, cmd: c}
	s.known = s.options()
	return s
}

// main runs the command after its options have been parsed.
func (s *Session) main(ctx context.Context, args []string) error {
	s.app.usage = s.explainUsage
	started := s.Env.Now()
	cmd, err := s.prepare(args)
	if err != nil {
		return err
	}
	last, end := outlive(ctx)
	defer end()
	s.connect()
	defer s.Close()
	context.AfterFunc(last, func() { s.Close() })
	err = s.start(ctx, cmd)
	if err != nil && last.Err() != nil {
		err = hungUp(err)
	}
	if err == nil && s.result == nil {
		s.Result(struct{}{})
	}
	err = cmp.Or(err, s.printResult())
	if s.elapsed && (err == nil || FailureOf(err).Status != ExitUsage) {
		fmt.Fprintf(s.prompts(), "\nElapsed time: %.3f seconds\n", s.Env.Now().Sub(started).Seconds())
	}
	return err
}

// prepare checks the arguments and returns the command to run. It contacts no daemon, so a usage
// error never changes the cluster.
func (s *Session) prepare(args []string) (cmd Command, _ error) {
	if cmd = s.cmd; len(cmd.Words) > 0 {
		var ok bool
		if cmd, args, ok = s.pick(args); !ok && len(args) == 0 {
			return cmd, Quiet(ExitUsage).withUsage()
		} else if !ok {
			return cmd, BadUsage("Invalid command '%s'", join(s.group.Name, s.cmd.Name, args[0]))
		}
		s.word = cmd.Name
	}
	if err := s.environment(); err != nil {
		return cmd, err
	}
	switch s.Args = args; {
	case len(args) < cmd.Needs:
		return cmd, Quiet(ExitUsage).withUsage()
	case cmd.Max >= 0 && len(args) > cmd.Max:
		return cmd, BadUsage("Unexpected argument '%s'", args[cmd.Max])
	case s.group.Names && len(args) > 0 && !cmd.Local:
		return cmd, cmp.Or(admin.CheckName(args[0]), s.refuseEmpty())
	}
	return cmd, s.refuseEmpty()
}

// pick returns the third word of the command and the arguments after it.
func (s *Session) pick(args []string) (Command, []string, bool) {
	for _, w := range s.cmd.Words {
		if len(args) > 0 && args[0] == w.Name {
			return w, args[1:], true
		}
		if len(args) == 0 && w.ByDefault {
			return w, nil, true
		}
	}
	return Command{}, args, false
}

// environment completes the address of the entry node. Options override the
// environment, which overrides the defaults.
func (s *Session) environment() error {
	if v := s.Env.Getenv("SHEEPDOG_DOG_ADDR"); v != "" && s.address == "" {
		if err := checkAddress(v); err != nil {
			return err
		}
		s.address = v
	}
	if v := s.Env.Getenv("SHEEPDOG_DOG_PORT"); v != "" && s.port == "" {
		if err := checkPort(v); err != nil {
			return err
		}
		s.port = v
	}
	s.address = cmp.Or(s.address, defaultAddress)
	s.port = cmp.Or(strings.TrimLeft(s.port, " \t+"), defaultPort)
	return nil
}

// Entry returns the address of the entry node for dialling.
func (s *Session) Entry() string {
	if strings.HasPrefix(s.address, "unix:") {
		return s.address
	}
	return net.JoinHostPort(s.address, s.port)
}

// EntryName returns the address of the entry node for output.
func (s *Session) EntryName() string { return s.address + ":" + s.port }

// Name returns the first argument, usually the name of a VDI. The command must require
// one.
func (s *Session) Name() string { return s.Args[0] }

// Arg returns argument i, or "" if there is none.
func (s *Session) Arg(i int) string {
	if i < len(s.Args) {
		return s.Args[i]
	}
	return ""
}

// start runs the command, with the list of nodes if it needs that.
func (s *Session) start(ctx context.Context, cmd Command) (err error) {
	if cmd.Privileged && s.Keys().Check(ctx) != nil {
		return Quiet(ExitFailure) // the connection has explained the denial
	}
	if cmd.Nodes {
		if s.Members, err = s.Nodes().List(ctx); err != nil {
			return Fail(ExitSystem, "Failed to get node list")
		}
	}
	return cmd.Run(ctx, s)
}

// FullName returns the words of the command.
func (s *Session) FullName() string { return strings.TrimSpace(join(s.group.Name, s.cmd.Name, s.word)) }

// CommandLine returns a command of dog, in quotes, for a message that advises it.
func (s *Session) CommandLine(words ...string) string {
	return "'" + join(s.Env.Program, join(words...)) + "'"
}
