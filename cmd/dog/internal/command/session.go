package command

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/units"
	"sheepdog/sheep/rpc/proto"
)

// The default address of the entry node.
const (
	defaultAddress = "127.0.0.1"
	defaultPort    = "7000"
)

// maxName bounds names, tags and attribute keys, in bytes.
const maxName = 255

// A session holds the options, arguments and connections of one command. Concurrent
// requests may use the Cluster and call warn. Only the command's own goroutine may
// print to standard output.
type session struct {
	app   *app
	group group
	cmd   command
	word  string // the third word of the command line, if it has been chosen
	known []option

	opts  options
	args  []string // positional arguments
	out   *output
	nodes remote.Membership // set if the command asks for the nodes
	epoch sheep.Epoch       // of nodes
	late  sync.Once         // prints the notice of a slow request

	denied     sync.Once       // prints the reason of a denial
	dialErrors sync.Map        // the lines that dialFailed has printed
	policies   remote.Policies // set by loadPolicies

	*remote.Cluster
}

func newSession(a *app, g group, c command) *session {
	return &session{
		app: a, group: g, cmd: c, known: optionsOf(g, c), out: a.out,
		opts: options{store: "plain", batch: defaultBatch, maxReclaim: -1},
	}
}

// main runs the command after its options have been parsed.
func (s *session) main(ctx context.Context, args []string) error {
	s.app.usage = s.explainUsage
	started := s.app.env.Now()
	run, err := s.prepare(args)
	if err != nil {
		return err
	}
	last, end := outlive(ctx)
	defer end()
	s.connect(last)
	defer s.Close()
	err = s.start(ctx, run)
	if err != nil && last.Err() != nil {
		err = hungUp(err)
	}
	if f, ok := err.(*failure); s.opts.elapsed && !(ok && f.status == ExitUsage) {
		fmt.Fprintf(s.out, "\nElapsed time: %.3f seconds\n", s.app.env.Now().Sub(started).Seconds())
	}
	return err
}

// prepare checks the arguments and returns the function to run. It contacts no daemon,
// so a usage error never changes the cluster.
func (s *session) prepare(args []string) (word, error) {
	run := word{needs: s.cmd.needs, max: s.cmd.max, run: s.cmd.run, nodes: s.cmd.nodes}
	if len(s.cmd.words) > 0 {
		var ok bool
		if run, args, ok = s.pick(args); !ok {
			if len(args) == 0 {
				return word{}, &failure{status: ExitUsage, usage: true}
			}
			return word{}, badUsage("Invalid command '%s'", join(s.group.name, s.cmd.name, args[0]))
		}
		s.word = run.name
	}
	if err := s.environment(); err != nil {
		return word{}, err
	}
	s.args = args
	if len(args) < run.needs {
		return word{}, &failure{status: ExitUsage, usage: true}
	}
	if run.max >= 0 && len(args) > run.max {
		return word{}, badUsage("Unexpected argument '%s'", args[run.max])
	}
	if s.group.names && len(args) > 0 && !run.file {
		if err := checkName(args[0]); err != nil {
			return word{}, err
		}
	}
	return run, s.refuseEmpty()
}

// pick returns the third word of the command and the arguments after it.
func (s *session) pick(args []string) (word, []string, bool) {
	for _, w := range s.cmd.words {
		if len(args) > 0 && args[0] == w.name {
			return w, args[1:], true
		}
		if len(args) == 0 && w.byDefault {
			return w, nil, true
		}
	}
	return word{}, args, false
}

// environment completes the address of the entry node. Options override the
// environment, which overrides the defaults.
func (s *session) environment() error {
	if v := s.app.env.Getenv("SHEEPDOG_DOG_ADDR"); v != "" && s.opts.address == "" {
		if err := checkAddress(v); err != nil {
			return err
		}
		s.opts.address = v
	}
	if v := s.app.env.Getenv("SHEEPDOG_DOG_PORT"); v != "" && s.opts.port == "" {
		if err := checkPort(v); err != nil {
			return err
		}
		s.opts.port = v
	}
	s.opts.address = cmp.Or(s.opts.address, defaultAddress)
	s.opts.port = cmp.Or(strings.TrimLeft(s.opts.port, " \t+"), defaultPort)
	return nil
}

// connect sets s.Cluster, which dials at its first request. Its connections close when
// last ends.
func (s *session) connect(last context.Context) {
	s.Cluster = remote.New(s.dialer(last), s.entry(), s.dialFailed)
}

// dialFailed reports a failed attempt to connect. A terminal gets each line once. A
// script gets one for each attempt, as from C's dog.
func (s *session) dialFailed(e *remote.ConnectError) {
	if _, again := s.dialErrors.LoadOrStore(e.Error(), nil); !again || !s.interactive() {
		s.warn("%v", e)
	}
}

// entry returns the address of the entry node for dialling.
func (s *session) entry() string {
	if strings.HasPrefix(s.opts.address, "unix:") {
		return s.opts.address
	}
	return net.JoinHostPort(s.opts.address, s.opts.port)
}

// start runs the command, with the list of nodes if it needs that.
func (s *session) start(ctx context.Context, run word) error {
	if err := s.checkRole(ctx); err != nil {
		return err
	}
	if run.nodes {
		var err error
		if s.nodes, err = s.Membership(ctx); err != nil {
			return fail(ExitSystem, "Failed to get node list")
		}
		s.epoch = s.nodes.Epoch
	}
	return run.run(ctx, s)
}

// checkName refuses names that VDIs cannot have.
func checkName(name string) error {
	if name == "" {
		return badUsage("The VDI name must not be empty")
	}
	if len(name) > maxName {
		return badUsage("The VDI name is longer than %d bytes", maxName)
	}
	return nil
}

// name returns the first argument, usually the name of a VDI. The command must require
// one.
func (s *session) name() string { return s.args[0] }

// arg returns argument i, or "" if there is none.
func (s *session) arg(i int) string {
	if i < len(s.args) {
		return s.args[i]
	}
	return ""
}

// warn prints a line on standard error. It is safe for concurrent use.
func (s *session) warn(format string, args ...any) {
	s.app.stderr.Lock()
	defer s.app.stderr.Unlock()
	fmt.Fprintln(s.app.env.Stderr, sprintf(format, args...))
}

// hint is warn for a line that C's dog does not print. Only a terminal gets it, because
// scripts compare all output.
func (s *session) hint(format string, args ...any) {
	if s.interactive() {
		s.warn(format, args...)
	}
}

// interactive reports whether standard error is a terminal.
func (s *session) interactive() bool { return s.app.env.StderrWidth > 0 }

// print prints on standard output, as sprintf formats. Only a script that asks for raw
// output gets the exact bytes of names.
func (s *session) print(format string, args ...any) {
	if s.opts.raw && !s.out.terminal {
		fmt.Fprintf(s.out, format, args...)
		return
	}
	fmt.Fprint(s.out, sprintf(format, args...))
}

// size formats n bytes: as a plain number with -r, otherwise with a unit.
func (s *session) size(n uint64) string {
	if s.opts.raw {
		return units.Raw(n)
	}
	return units.Human(n)
}

// parseSize parses a size argument.
func parseSize(arg string) (uint64, error) {
	n, err := units.Parse(arg)
	if err != nil {
		return 0, badUsage("Invalid size '%s'", arg).
			and("You may use B, K, M, G, T or P suffixes for bytes, kilobytes, megabytes, gigabytes, terabytes and petabytes.")
	}
	return n, nil
}

// time returns a wire time in the zone of this run.
func (s *session) time(wire uint64) time.Time {
	return proto.TimeFromWire(wire).In(s.app.env.Location)
}

// writeJSON prints v.
func (s *session) writeJSON(v any) error {
	var text strings.Builder
	e := json.NewEncoder(&text)
	e.SetEscapeHTML(false)
	e.SetIndent("", "  ")
	if err := e.Encode(v); err != nil {
		return err
	}
	_, err := fmt.Fprint(s.out, escapeC1(text.String()))
	return err
}

// confirm prints a question and reads the answer. Anything but yes is a failure.
func (s *session) confirm(question string) error {
	s.print("%s", question)
	s.out.Show()
	line := readLine(s.app.env.Stdin) // no answer is no
	if len(line) >= 3 && strings.EqualFold(line[:3], "yes") {
		return nil
	}
	return fail(ExitFailure, "Aborted: nothing was changed")
}

// readLine reads one line without buffering, because the next line may answer another
// question.
func readLine(r io.Reader) string {
	var line []byte
	for b := make([]byte, 1); ; {
		n, err := r.Read(b)
		line = append(line, b[:n]...)
		if err != nil || n == 1 && b[0] == '\n' {
			return string(line)
		}
	}
}

// open looks up a VDI and returns its header. It takes no lock. An error is a
// *failure.
func (s *session) open(ctx context.Context, name string, v remote.Version) (*proto.InodeHeader, error) {
	id, err := s.Lookup(ctx, name, v)
	if err != nil {
		return nil, openFailed(name, v, err)
	}
	return s.header(ctx, id)
}

// header is Header with a *failure as its error.
func (s *session) header(ctx context.Context, id sheep.VDIID) (*proto.InodeHeader, error) {
	h, err := s.Header(ctx, id)
	if err != nil {
		return nil, failed(err, "Failed to read object %v %s", sheep.InodeObject(id), remote.Text(err))
	}
	return h, nil
}

// loadPolicies sets s.policies, once for the command.
func (s *session) loadPolicies(ctx context.Context) (err error) {
	if s.policies != nil {
		return nil
	}
	if s.policies, err = s.Policies(ctx); err != nil {
		return failed(err, "Failed to get the states of the VDIs: %s", remote.Text(err))
	}
	return nil
}
