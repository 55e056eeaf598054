// Package nbd has the commands of dog that make volumes block devices of this machine.
//
// They speak only NBD, to a sheep and to the kernel, through package attach. They need no cluster key.
package nbd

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

	"sheepdog/cmd/dog/internal/cli"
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

// settings holds the options of the nbd commands.
type settings struct {
	addrs                                  []attach.Address
	connections                            int
	timeout, deadTime                      time.Duration
	blockSize                              uint32
	readOnly, noMonitor, foreground, force bool
	log, client                            string
}

// Group returns the commands of dog nbd.
func Group() cli.Group {
	o := new(settings)
	options := o.options()
	return cli.Group{Name: "nbd", About: "volumes as block devices of this machine", Commands: []cli.Command{
		{Name: "list", About: "list what a sheep exports and what is attached here", Letters: "nrhT", Options: options, Run: o.list},
		{
			Name: "attach", About: "make an exported volume a block device of this machine", Letters: "nctdbRMFlfhT", Options: options,
			Args: "<export> [/dev/nbdN]", Needs: 1, Max: 2, Run: o.attach, Guess: o.guessExport,
		},
		{Name: "detach", About: "detach a block device", Letters: "nfhT", Options: options, Args: "<export> | /dev/nbdN", Needs: 1, Max: 1, Run: o.detach, Guess: guessDevice},
		{
			Name: "monitor", About: "replace dead connections of a block device (attach starts it)", Letters: "nclhT", Options: append(o.options(), o.clientOption()),
			Args: "<export> | /dev/nbdN [export]", Needs: 1, Max: 2, Run: o.watch, Guess: guessDevice,
		},
	}}
}

func (o *settings) options() []cli.Option {
	return []cli.Option{
		cli.Valued("n", "nbd-addr", "specify the NBD address of a sheep, HOST[:PORT] or\nunix:PATH; of several (a,b or -n a -n b) the first\nthat answers is taken (default: $"+nbdVar+",\n"+nbdSocket+" if it exists, "+nbdAddress+")",
			o.parseAddresses),
		cli.Valued("c", "connections", "number of connections (default: 1 over TCP, else 4)", func(s string) error {
			n, err := cli.ParsePositive(s, "The number of connections must be between 1 and 64")
			if err == nil && n > attach.MaxConnections {
				err = cli.Fail(cli.ExitFailure, "The number of connections must be between 1 and 64")
			}
			o.connections = int(n)
			return err
		}),
		cli.Valued("t", "timeout", "close a connection when a request takes longer,\nin seconds (default: 30)", func(s string) (err error) {
			o.timeout, err = parseSeconds(s, "The time-out")
			return err
		}),
		cli.Valued("d", "dead-timeout", "without any connection let requests fail after so\nmany seconds (default: 600)", func(s string) (err error) {
			o.deadTime, err = parseSeconds(s, "The time-out of dead connections")
			return err
		}),
		cli.Valued("b", "block-size", "specify the block size of the device (default: 512)", func(s string) error {
			n, err := strconv.ParseUint(s, 10, 32)
			if err != nil || n < 512 || n > 4096 || n&(n-1) != 0 {
				return cli.Fail(cli.ExitFailure, "The block size must be 512, 1024, 2048 or 4096")
			}
			o.blockSize = uint32(n)
			return nil
		}),
		cli.Toggle("R", "read-only", "attach the device read-only", &o.readOnly),
		cli.Toggle("M", "no-monitor", "start no monitor to replace dead connections", &o.noMonitor),
		cli.Toggle("F", "foreground", "stay in the foreground, and detach when ended", &o.foreground),
		cli.Valued("l", "log", "let the monitor log to this file (default: syslog)", func(s string) (err error) {
			if s == "" {
				return cli.Fail(cli.ExitFailure, "The name of the log file must not be empty")
			}
			o.log, err = filepath.Abs(s)
			return err
		}),
		cli.Toggle("f", "force", "do it though the device is in use, or the volume\nattached already", &o.force),
	}
}

func (o *settings) clientOption() cli.Option {
	return cli.Valued("", "client", "the name of the device in 'vdi attachments'; only\nkernels before 5.14 do not remember it", func(s string) error {
		if !sheep.ValidClientName(s) {
			return cli.Fail(cli.ExitFailure, "Invalid name of a client '%s'", s)
		}
		o.client = s
		return nil
	})
}

func (o *settings) parseAddresses(s string) error {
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
			return cli.Fail(cli.ExitFailure, "Invalid NBD address '%s': it must be HOST, HOST:PORT or unix:PATH", one)
		}
		o.addrs = append(o.addrs, a)
	}
	return nil
}

func parseSeconds(s, what string) (time.Duration, error) {
	n, err := strconv.ParseInt(s, 10, 32)
	if err != nil || n <= 0 || n > math.MaxInt32/1000 {
		return 0, cli.Fail(cli.ExitFailure, "%s must be a number of seconds, at least 1", what)
	}
	return time.Duration(n) * time.Second, nil
}

// nbdServers returns the addresses of the NBD servers, at least one. It stores the
// default in the options, so that a monitor gets the same address.
func (o *settings) nbdServers(s *cli.Session) ([]attach.Address, error) {
	if len(o.addrs) == 0 {
		where := s.Env.Getenv(nbdVar)
		if info, err := os.Stat(nbdSocket); where == "" && err == nil && info.Mode().Type() == os.ModeSocket {
			where = "unix:" + nbdSocket
		}
		if err := o.parseAddresses(cmp.Or(where, nbdAddress)); err != nil {
			return nil, err
		}
	}
	return o.addrs, nil
}

// nbdFailed turns an error of package attach into a failure. A refusal by the server
// or an unsuitable device is cli.ExitFailure. Any other error is cli.ExitSystem.
func nbdFailed(err error) *cli.Failure {
	for _, answer := range []error{
		attach.ErrRefused, attach.ErrNoExport, attach.ErrNeedsTLS, attach.ErrServer, attach.ErrNoMultiConn,
		attach.ErrBusy, attach.ErrNotAttached, attach.ErrUnusable,
	} {
		if errors.Is(err, answer) {
			return cli.Fail(cli.ExitFailure, "Failed: %v", err)
		}
	}
	return cli.Fail(cli.ExitSystem, "Failed: %v", err)
}

// attached returns the device that arg names, by its path or by its export. It fails
// if the export is attached more than once.
func (o *settings) attached(s *cli.Session, arg string) (attach.Device, error) {
	host := s.Env.Host
	if index, ok := attach.ParseDevice(arg); ok {
		d, err := host.Device(index)
		if err != nil {
			return attach.Device{}, nbdFailed(err)
		}
		return d, nil
	}
	if strings.HasPrefix(arg, "/") {
		return attach.Device{}, cli.BadUsage("Invalid device '%s': it must be /dev/nbdN", arg)
	}
	all, err := host.List()
	if err != nil {
		return attach.Device{}, nbdFailed(err)
	}
	var found []attach.Device
	for _, d := range all {
		at, export, err := attach.ParseURI(d.URI)
		if err == nil && export == arg && o.matchesServer(at) {
			found = append(found, d)
		}
	}
	switch len(found) {
	case 0:
		return attach.Device{}, cli.Fail(cli.ExitFailure, "%s is not attached", arg)
	case 1:
		return found[0], nil
	}
	f := cli.Fail(cli.ExitFailure, "%s is attached more than once, please name the device:", arg)
	for _, d := range found {
		f.And("  %s %s", d.Path, d.URI)
	}
	return attach.Device{}, f
}

// matchesServer reports whether -n names the server a. Without -n every server
// matches.
func (o *settings) matchesServer(a attach.Address) bool {
	return len(o.addrs) == 0 || slices.Contains(o.addrs, a)
}

// guessExport completes the name of an export.
func (o *settings) guessExport(ctx context.Context, s *cli.Session) []string {
	addrs, err := o.nbdServers(s)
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
func guessDevice(_ context.Context, s *cli.Session) []string {
	all, err := s.Env.Host.List()
	if err != nil {
		return nil
	}
	var names []string
	for _, d := range all {
		names = append(names, d.Path)
	}
	return names
}
