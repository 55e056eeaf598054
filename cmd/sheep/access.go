package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"net"
	"net/netip"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"unicode"

	"sheepdog/sheep/front/native"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/wire"
)

// closedFile, in the store directory, records that the node has served with a key. Such a
// node does not start without one, so the loss of the key file does not open it.
const closedFile = "closed"

func (p *parser) setKeyFile(arg string) error {
	if arg == auth.NoFile {
		p.cfg.keyFile = arg
		return nil
	}
	return setFile("cluster key", func(c *config) *string { return &c.keyFile })(p, arg)
}

// setHosts returns the setter of an option that lists the clients of a door. The word none
// makes an empty list, which differs from no list.
func setHosts(field func(*config) *auth.Hosts) func(*parser, string) error {
	return func(p *parser, arg string) error {
		list := field(&p.cfg)
		if *list == nil {
			*list = auth.Hosts{}
		}
		if arg == "none" {
			return nil
		}
		for item := range strings.SplitSeq(arg, ",") {
			network, err := netip.ParsePrefix(item)
			if addr, addrErr := netip.ParseAddr(item); addrErr == nil {
				network, err = addr.Prefix(addr.BitLen())
			}
			if err != nil || network.Addr().Is4In6() {
				return refuse("Invalid network of clients '%s': must be ADDRESS or ADDRESS/BITS", item)
			}
			if network != network.Masked() {
				return refuse("Invalid network of clients '%s': use %v for the host, or %v for its network", item, network.Addr(), network.Masked())
			}
			*list = append(*list, network)
		}
		return nil
	}
}

// setGroup returns the setter of an option that opens UNIX sockets to a group.
func setGroup(field func(*config) **int) func(*parser, string) error {
	return func(p *parser, arg string) error {
		id := arg
		if group, err := user.LookupGroup(arg); err == nil {
			id = group.Gid
		}
		gid, ok := parseNumber(id, 0, math.MaxInt32)
		if !ok {
			return refuse("Invalid group of clients '%s': this machine has no such group", arg)
		}
		*field(&p.cfg) = new(int(gid))
		return nil
	}
}

// listenFor returns a node.Config.Listen that opens UNIX sockets to a group, or nil for nil.
func listenFor(gid *int) func(context.Context, string) (net.Listener, error) {
	if gid == nil {
		return nil
	}
	return func(ctx context.Context, addr string) (net.Listener, error) {
		l, err := native.Listen(ctx, addr)
		path, unix := strings.CutPrefix(addr, "unix:")
		if err != nil || !unix {
			return l, err
		}
		if err := wire.OpenToGroup(path, *gid, 0o660); err != nil {
			l.Close()
			return nil, fmt.Errorf("--clients-group: %w", err)
		}
		return l, nil
	}
}

// loadKeys sets cfg.access.Keys. It creates the key of a new cluster, and refuses a start
// that would be open against the operator's intent.
func (p *program) loadKeys(cfg *config, st reexecState) (err error) {
	file := keyFileOf(*cfg)
	if file != auth.NoFile && !filepath.IsAbs(file) {
		file = filepath.Join(st.Dir, file)
	}
	keys, err := auth.Load(file)
	if err != nil {
		return err
	}
	cfg.access.Keys = keys
	wasClosed := exists(filepath.Join(cfg.dir, closedFile))
	switch {
	case cfg.insecure && !keys.Open() && !wasClosed && !isFormatted(cfg.dir):
		return fmt.Errorf("--insecure contradicts the key in %s: remove one of them, or add --cluster-key %s", file, auth.NoFile)
	case cfg.insecure && !keys.Open(): // dog cluster secure does not change command lines
		cfg.notices = append(cfg.notices, notice{slog.LevelWarn, "--insecure has no effect while there is a key in " + file})
	case cfg.insecure || keys.Secret() != auth.None():
	case wasClosed:
		return fmt.Errorf("%s belongs to a closed cluster: copy the key file of another node to %s, or use --insecure", cfg.dir, cmp.Or(keys.File(), auth.DefaultFile))
	case wantsKey(*cfg) && len(cfg.gossip.seeds) == 0 && !exists(filepath.Join(cfg.dir, gossipDir)):
		return p.createKey(*cfg)
	case keys != nil && cfg.keyFile != "" || cfg.access.Encrypt:
		return fmt.Errorf("there is no cluster key in %s: copy the key file of another node there, or use --insecure", file)
	}
	return nil
}

func keyFileOf(cfg config) string {
	return cmp.Or(cfg.keyFile, os.Getenv(auth.FileVariable), auth.DefaultFile)
}

// wantsKey reports whether a cluster that this node founds has to be closed. A store that
// was in use without a key runs on.
func wantsKey(cfg config) bool {
	return cfg.driver == driverGossip && !cfg.insecure && cfg.access.Keys != nil && !isFormatted(cfg.dir)
}

// isFormatted reports whether the store in dir may have the record of an epoch. A store that
// cannot be read may.
func isFormatted(dir string) bool {
	epochs, err := os.ReadDir(filepath.Join(dir, "epoch"))
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}
	return slices.ContainsFunc(epochs, func(e fs.DirEntry) bool { return unicode.IsDigit(rune(e.Name()[0])) })
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// createKey creates the key of a new cluster, and tells the operator what to do with it.
func (p *program) createKey(cfg config) error {
	if err := refuseSecondKey(cfg); err != nil {
		return err
	}
	keys := cfg.access.Keys
	file := keys.File()
	err := auth.Create(file)
	if errors.Is(err, fs.ErrExist) { // another sheep of this machine was faster
		return keys.Reload()
	}
	if err != nil {
		return fmt.Errorf("%w; choose another file with --cluster-key, or use --insecure", err)
	}
	fmt.Fprintf(p.stderr, "Created the key of the new cluster. %s\n", auth.CopyAdvice(file))
	return keys.Reload()
}

// recordAccess keeps closedFile up to date for the rest of the process's life. The caller
// has locked the store.
func recordAccess(cfg config) {
	path, keys := filepath.Join(cfg.dir, closedFile), cfg.access.Keys
	if keys.Secret() == auth.None() {
		os.Remove(path) // if it stays, the next start needs --insecure again
	}
	keys.OnRetire(auth.None(), func() {
		f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|syscall.O_NOFOLLOW, 0o640)
		if err == nil {
			err = errors.Join(f.Sync(), f.Close())
		}
		if err != nil {
			cfg.log.Warn("this node would start open if it lost its key file", "err", err)
		}
	})
}

// reloadKeys reads the key file again, and logs a change.
func reloadKeys(keys *auth.Keyring, log *slog.Logger) {
	before := keys.String()
	if err := keys.Reload(); err != nil {
		log.Error("the cluster keys stay as they are", "err", err)
	} else if now := keys.String(); now != before {
		log.Info("the cluster keys have changed", "file", keys.File(), "keys", now)
	}
}
