package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path"
	"slices"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/front/nvmet"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/peer"
	"sheepdog/sheep/rpc/wire"
)

// An NVMeConfig says which volumes a node exports over NVMe/TCP, where and to whom.
type NVMeConfig struct {
	Addrs  []string // host:port, where the node listens; none switches NVMe off
	Globs  []string // patterns of the names of exported volumes; none means all
	Prefix string   // of the NQNs of subsystems; empty means nvmet.DefaultPrefix

	Clients auth.Hosts // who may connect; nil means this machine, or with Secrets everybody
	Hosts   []string   // patterns of the NQNs of the hosts that may connect; none means all

	// Secrets is the file with the secrets that hosts must prove, as nvmet.ParseKeyring reads it.
	// It may be empty.
	Secrets string

	// Listen opens the socket of one address. If it is nil, the node uses native.Listen.
	Listen func(ctx context.Context, addr string) (net.Listener, error)
}

// openNVMe opens the sockets of the NVMe target. It refuses a socket that other machines can reach,
// unless the operator has named these machines, or hosts have to prove secrets.
func (d *doors) openNVMe(ctx context.Context) error {
	cfg := d.cfg.NVMe
	if len(cfg.Addrs) == 0 {
		return nil
	}
	var keyring func() (nvmet.Keyring, error)
	if cfg.Secrets != "" {
		if _, err := cfg.keyring(); err != nil {
			return err
		}
		keyring = cfg.keyring
	}
	listeners, err := d.listenNVMe(ctx, cfg)
	if err != nil {
		return err
	}
	clients := cfg.Clients
	if clients == nil && cfg.Secrets == "" && !d.cfg.Access.Keys.Open() {
		clients = append(auth.Hosts{}, d.cfg.Access.Clients...) // they decide on the loopback
	}
	server := nvmet.NewServer(d.volumes.NVMe(cfg.Globs, d.ports.all), nvmet.Config{
		Prefix: cfg.Prefix, Admit: d.admitListed(clients, "--nvme-clients"), AdmitHost: cfg.admits, Keyring: keyring,
		MaxConns: min(max(d.cfg.MaxFiles/32, 1), maxNVMeConns), DrainTimeout: drainTimeout, Log: d.log,
	})
	d.nvme.Store(server)
	d.services = append(d.services, func(ctx context.Context) error { return server.Serve(ctx, listeners...) })
	return nil
}

func (d *doors) listenNVMe(ctx context.Context, cfg NVMeConfig) (listeners []net.Listener, err error) {
	for _, addr := range cfg.Addrs {
		l, err := cfg.Listen(ctx, addr)
		if err != nil {
			return nil, fmt.Errorf("--nvme: %w", err)
		}
		listeners, d.opened = append(listeners, l), append(d.opened, l)
		if wire.Public(l) && cfg.Clients == nil && cfg.Secrets == "" {
			return nil, fmt.Errorf("NVMe socket %v can be reached from other machines: name them with --nvme-clients, or use --nvme-secrets", l.Addr())
		}
		d.ports.add(l.Addr())
		d.log.Info("volumes are exported over NVMe/TCP", "addr", l.Addr())
	}
	return listeners, nil
}

// maxNVMeConns bounds the connections of one source. A controller has up to five.
const maxNVMeConns = 4096

func (cfg NVMeConfig) admits(nqn string) bool {
	return len(cfg.Hosts) == 0 || slices.ContainsFunc(cfg.Hosts, func(glob string) bool {
		ok, _ := path.Match(glob, nqn) // a malformed pattern matches nothing
		return ok
	})
}

// keyring reads the file of secrets. Its error matches no errno, so a host tries again.
func (cfg NVMeConfig) keyring() (ring nvmet.Keyring, err error) {
	text, err := os.ReadFile(cfg.Secrets)
	if info, statErr := os.Stat(cfg.Secrets); statErr == nil && info.Mode().Perm()&0o027 != 0 {
		err = errors.New("other users may read or change it: run chmod 600 on it")
	}
	if err == nil {
		ring, err = nvmet.ParseKeyring(string(text))
	}
	if err != nil {
		return ring, fmt.Errorf("file %s of --nvme-secrets: %v", cfg.Secrets, err)
	}
	return ring, nil
}

// portsTimeout bounds the wait of a discovery for another node.
const portsTimeout = time.Second

// nvmePorts knows where the members of the cluster serve NVMe.
type nvmePorts struct {
	cluster *cluster.Cluster
	peers   *peer.Peers
	own     []netip.AddrPort // set before the node joins

	known sync.Map // sheep.Incarnation → []netip.AddrPort; a member's ports never change
}

// add records a socket of this node. One that listens everywhere has the address of the node.
func (p *nvmePorts) add(addr net.Addr) {
	at, err := netip.ParseAddrPort(addr.String())
	if err != nil {
		return
	}
	ip := at.Addr().Unmap()
	if ip.IsUnspecified() {
		ip = p.cluster.Node().Addr.Addr()
	}
	p.own = append(p.own, netip.AddrPortFrom(ip, at.Port()))
}

// all returns the ports of the members that answer, sorted.
func (p *nvmePorts) all(ctx context.Context) []netip.AddrPort {
	ctx, cancel := context.WithTimeout(ctx, portsTimeout)
	defer cancel()
	view := p.cluster.View()
	ports := make([][]netip.AddrPort, len(view.Members))
	var asking sync.WaitGroup
	for i, m := range view.Members {
		asking.Go(func() { ports[i] = p.of(ctx, m) })
	}
	asking.Wait()
	for inc := range p.known.Range {
		if _, ok := view.Member(inc.(sheep.Incarnation)); !ok {
			p.known.Delete(inc)
		}
	}
	return slices.SortedFunc(slices.Values(slices.Concat(ports...)), netip.AddrPort.Compare)
}

// of returns the ports of a member, but not those at the loopback of another machine.
func (p *nvmePorts) of(ctx context.Context, m cluster.Member) []netip.AddrPort {
	if m.Incarnation == p.cluster.Incarnation() {
		return p.own
	}
	if ports, ok := p.known.Load(m.Incarnation); ok {
		return ports.([]netip.AddrPort)
	}
	access, err := p.peers.Access(ctx, peer.Peer{Node: m.Node, Incarnation: m.Incarnation})
	if err != nil {
		return nil
	}
	elsewhere := m.Node.Addr.Addr() != p.cluster.Node().Addr.Addr()
	ports := slices.DeleteFunc(access.NVMe, func(at netip.AddrPort) bool { return elsewhere && at.Addr().IsLoopback() })
	p.known.Store(m.Incarnation, ports)
	return ports
}
