package nbd

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"syscall"

	"sheepdog/sheep/rpc/wire"
)

// defaultPort is the port of the protocol.
const defaultPort = 10809

// An Address is where a server listens: HOST:PORT, :PORT for every address of
// the machine, unix:PATH, or systemd for the sockets that systemd has passed.
type Address struct {
	network string // "tcp", "unix" or "systemd"
	where   string
	passed  int // number of sockets that systemd has passed
}

// ParseAddress parses an Address. Without a port it takes the default one.
func ParseAddress(s string) (Address, error) {
	if s == "systemd" {
		return Address{network: s}, nil
	}
	if path, ok := strings.CutPrefix(s, "unix:"); ok {
		if path = strings.TrimPrefix(path, "//"); path == "" || strings.ContainsRune(path, 0) {
			return Address{}, fmt.Errorf("nbd address %q: no path", s)
		}
		return Address{network: "unix", where: path}, nil
	}
	host, port, err := net.SplitHostPort(s)
	if err != nil {
		if host, port, err = net.SplitHostPort(s + ":" + strconv.Itoa(defaultPort)); err != nil || host == "" {
			return Address{}, fmt.Errorf("nbd address %q: neither HOST:PORT, :PORT, unix:PATH nor systemd", s)
		}
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil {
		return Address{}, fmt.Errorf("nbd address %q: port %q is not a number up to 65535", s, port)
	} else if port = strconv.FormatUint(n, 10); strings.ContainsAny(host, "/ ") {
		return Address{}, fmt.Errorf("nbd address %q: bad host", s)
	}
	return Address{network: "tcp", where: net.JoinHostPort(host, port)}, nil
}

// WithActivation returns a for a process to which systemd has passed n sockets, from
// descriptor 3 on. Only the address "systemd" uses them; Listen refuses it without any.
func (a Address) WithActivation(n int) Address {
	a.passed = n
	return a
}

func (a Address) String() string {
	switch a.network {
	case "unix":
		return "unix:" + a.where
	case "systemd":
		return a.network
	}
	return a.where
}

// Public reports whether other machines can reach the address, as far as its
// text tells: unix sockets and loopback addresses are not public, host names
// other than localhost are. Ask wire.Public about systemd's sockets.
func (a Address) Public() bool {
	if a.network != "tcp" {
		return false
	}
	host, _, err := net.SplitHostPort(a.where)
	return err != nil || host != "localhost" && !loopback(host)
}

func loopback(host string) bool {
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.Unmap().IsLoopback()
}

// Listen listens at a; only systemd may have passed more than one socket. A unix
// socket belongs to its owner alone (mode 0600); one that was left behind by a
// process that is no more is replaced.
func Listen(ctx context.Context, a Address) ([]net.Listener, error) {
	var l net.Listener
	var err error
	switch a.network {
	case "systemd":
		return activated(a.passed)
	case "unix":
		l, err = wire.ListenUnix(ctx, a.where)
	case "tcp":
		var lc net.ListenConfig
		l, err = lc.Listen(ctx, a.network, a.where)
	default:
		err = errors.New("no address")
	}
	if err != nil {
		return nil, fmt.Errorf("listen for nbd clients at %v: %w", a, err)
	}
	return []net.Listener{l}, nil
}

// firstActivated is the first descriptor that systemd passes.
const firstActivated = 3

// activated returns the sockets that systemd has passed to this process. Their
// descriptors stay open, for a program that starts itself again in its place.
func activated(n int) ([]net.Listener, error) {
	if n <= 0 {
		return nil, errors.New("listen for nbd clients: systemd has passed no sockets (LISTEN_PID, LISTEN_FDS)")
	}
	var all []net.Listener
	for fd := firstActivated; fd < firstActivated+n; fd++ {
		l, err := listenerOf(fd)
		if err != nil {
			for _, l := range all {
				l.Close()
			}
			return nil, fmt.Errorf("listen for nbd clients at descriptor %d: %w", fd, err)
		}
		if u, ok := l.(*net.UnixListener); ok {
			u.SetUnlinkOnClose(false) // the path is systemd's
		}
		all = append(all, l)
	}
	return all, nil
}

// listenerOf returns the listener of a descriptor that it leaves as it is.
func listenerOf(fd int) (net.Listener, error) {
	copied, err := syscall.Dup(fd)
	if err != nil {
		return nil, err
	}
	syscall.CloseOnExec(copied)
	f := os.NewFile(uintptr(copied), "systemd socket "+strconv.Itoa(fd))
	defer f.Close()
	return net.FileListener(f)
}
