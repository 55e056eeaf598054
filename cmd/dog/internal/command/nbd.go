package command

import (
	"cmp"
	"context"
	"errors"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"sheepdog/nbd/attach"
	"sheepdog/sheep"
)

// Without -n, dog takes the NBD server from nbdVar. If that is not set, it uses
// nbdSocket if the socket exists, and nbdAddress otherwise.
const (
	nbdSocket  = "/run/sheepdog/nbd.sock"
	nbdAddress = "127.0.0.1:10809"
	nbdVar     = "SHEEPDOG_NBD_ADDR"
)

// An nbdSettings holds the options of the nbd commands.
type nbdSettings struct {
	addrs                           []attach.Address
	connections                     int
	timeout, deadTime               time.Duration
	blockSize                       uint32
	readOnly, noMonitor, foreground bool
	log, client                     string
}

func nbdOptions() []option {
	return []option{
		valued("n", "nbd-addr", "specify the NBD address of a sheep, HOST[:PORT] or\nunix:PATH; of several (a,b or -n a -n b) the first\nthat answers is taken (default: $"+nbdVar+",\n"+nbdSocket+" if it exists, "+nbdAddress+")",
			parseNBDAddresses),
		valued("c", "connections", "number of connections (default: 1 over TCP, else 4)", func(o *options, s string) error {
			n, err := parsePositive(s, "The number of connections must be between 1 and 64")
			if err == nil && n > attach.MaxConnections {
				err = fail(ExitFailure, "The number of connections must be between 1 and 64")
			}
			o.nbd.connections = int(n)
			return err
		}),
		valued("t", "timeout", "give a connection up when a request takes longer,\nin seconds (default: 30)", func(o *options, s string) (err error) {
			o.nbd.timeout, err = parseSeconds(s, "The time-out")
			return err
		}),
		valued("d", "dead-timeout", "without any connection let requests fail after so\nmany seconds (default: 600)", func(o *options, s string) (err error) {
			o.nbd.deadTime, err = parseSeconds(s, "The time-out of dead connections")
			return err
		}),
		valued("b", "block-size", "specify the block size of the device (default: 512)", func(o *options, s string) error {
			n, err := strconv.ParseUint(s, 10, 32)
			if err != nil || n < 512 || n > 4096 || n&(n-1) != 0 {
				return fail(ExitFailure, "The block size must be 512, 1024, 2048 or 4096")
			}
			o.nbd.blockSize = uint32(n)
			return nil
		}),
		toggle("R", "read-only", "attach the device read-only", func(o *options) *bool { return &o.nbd.readOnly }),
		toggle("M", "no-monitor", "start no monitor to replace dead connections", func(o *options) *bool { return &o.nbd.noMonitor }),
		toggle("F", "foreground", "stay in the foreground, and detach when ended", func(o *options) *bool { return &o.nbd.foreground }),
		valued("l", "log", "let the monitor log to this file (default: syslog)", func(o *options, s string) (err error) {
			if s == "" {
				return fail(ExitFailure, "The name of the log file must not be empty")
			}
			o.nbd.log, err = filepath.Abs(s)
			return err
		}),
		toggle("f", "force", "do it though the device is in use, or the disk\nattached already", func(o *options) *bool { return &o.force }),
	}
}

func clientOption() option {
	return valued("", "client", "the name of the device in 'vdi attachments'; only\nkernels before 5.14 do not remember it", func(o *options, s string) error {
		if !sheep.ValidClientName(s) {
			return fail(ExitFailure, "Invalid name of a client '%s'", s)
		}
		o.nbd.client = s
		return nil
	})
}

func parseNBDAddresses(o *options, s string) error {
	for one := range strings.SplitSeq(s, ",") {
		where := one
		if path, ok := strings.CutPrefix(one, "unix:"); ok && path != "" {
			abs, err := filepath.Abs(path) // a monitor has another working directory
			if err != nil {
				return err
			}
			where = "unix:" + abs
		}
		a, err := attach.ParseAddress(where)
		if err != nil {
			return fail(ExitFailure, "Invalid NBD address '%s': it must be HOST, HOST:PORT or unix:PATH", one)
		}
		o.nbd.addrs = append(o.nbd.addrs, a)
	}
	return nil
}

func parseSeconds(s, what string) (time.Duration, error) {
	n, err := strconv.ParseInt(s, 10, 32)
	if err != nil || n <= 0 || n > math.MaxInt32/1000 {
		return 0, fail(ExitFailure, "%s must be a number of seconds, at least 1", what)
	}
	return time.Duration(n) * time.Second, nil
}

// nbdServers returns the addresses of the NBD servers, at least one. It stores the
// default in the options, so that a monitor gets the same address.
func (s *session) nbdServers() ([]attach.Address, error) {
	if len(s.opts.nbd.addrs) == 0 {
		where := s.app.env.Getenv(nbdVar)
		if info, err := os.Stat(nbdSocket); where == "" && err == nil && info.Mode().Type() == os.ModeSocket {
			where = "unix:" + nbdSocket
		}
		if err := parseNBDAddresses(&s.opts, cmp.Or(where, nbdAddress)); err != nil {
			return nil, err
		}
	}
	return s.opts.nbd.addrs, nil
}

// nbdFailed turns an error of package attach into a failure. A refusal by the server
// or an unsuitable device is ExitFailure. Any other error is ExitSystem.
func nbdFailed(err error) *failure {
	for _, answer := range []error{
		attach.ErrRefused, attach.ErrNoExport, attach.ErrNeedsTLS, attach.ErrServer, attach.ErrNoMultiConn,
		attach.ErrBusy, attach.ErrNotAttached, attach.ErrUnusable,
	} {
		if errors.Is(err, answer) {
			return fail(ExitFailure, "Failed: %v", err)
		}
	}
	return fail(ExitSystem, "Failed: %v", err)
}

// attached returns the device that arg names, by its path or by its export. It fails
// if the export is attached more than once.
func (s *session) attached(arg string) (attach.Device, error) {
	host := s.app.env.Host
	if index, ok := attach.ParseDevice(arg); ok {
		d, err := host.Device(index)
		if err != nil {
			return attach.Device{}, nbdFailed(err)
		}
		return d, nil
	}
	if strings.HasPrefix(arg, "/") {
		return attach.Device{}, badUsage("Invalid device '%s': it must be /dev/nbdN", arg)
	}
	all, err := host.List()
	if err != nil {
		return attach.Device{}, nbdFailed(err)
	}
	var found []attach.Device
	for _, d := range all {
		at, export, err := attach.ParseURI(d.URI)
		if err == nil && export == arg && s.matchesServer(at) {
			found = append(found, d)
		}
	}
	switch len(found) {
	case 0:
		return attach.Device{}, fail(ExitFailure, "%s is not attached", arg)
	case 1:
		return found[0], nil
	}
	f := fail(ExitFailure, "%s is attached more than once, please name the device:", arg)
	for _, d := range found {
		f.and("  %s %s", d.Path, d.URI)
	}
	return attach.Device{}, f
}

// matchesServer reports whether -n names the server a. Without -n every server
// matches.
func (s *session) matchesServer(a attach.Address) bool {
	return len(s.opts.nbd.addrs) == 0 || slices.Contains(s.opts.nbd.addrs, a)
}

// guessExport completes the name of an export.
func guessExport(ctx context.Context, s *session) []string {
	addrs, err := s.nbdServers()
	if err != nil {
		return nil
	}
	list, err := attach.Exports(ctx, addrs[0])
	if err != nil {
		return nil
	}
	var names []string
	for _, e := range list {
		names = append(names, e.Name)
	}
	return names
}

// guessDevice completes the path of an attached device.
func guessDevice(_ context.Context, s *session) []string {
	all, err := s.app.env.Host.List()
	if err != nil {
		return nil
	}
	var names []string
	for _, d := range all {
		names = append(names, d.Path)
	}
	return names
}
