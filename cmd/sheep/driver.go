package main

import (
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/driver/gossip"
	"sheepdog/sheep/cluster/driver/local"
)

// The cluster drivers.
const (
	driverAuto      = "auto" // stands for the choice of machine.choose
	driverLocal     = "local"
	driverGossip    = "gossip"
	driverZooKeeper = "zookeeper"
	driverCorosync  = "corosync"
	driverAccord    = "accord"
)

// supportedDrivers returns the drivers that this program has.
func supportedDrivers() []string {
	return []string{driverLocal, driverGossip, driverZooKeeper, driverAccord, driverCorosync}
}

// gossipDir is where, in the store directory, the gossip driver keeps its log.
const gossipDir = "gossip"

// portDistance is added to the port of a sheep to give its default cluster port. So
// several sheep on one machine get different cluster ports.
const portDistance = gossip.DefaultPort - defaultPort

// A gossipConfig holds the options of the gossip driver.
type gossipConfig struct {
	seeds     []string       // "host:port"
	bind      netip.AddrPort // zero parts follow from other options
	advertise netip.AddrPort // zero parts follow from other options
	port      uint16         // 0 means by the port of the sheep
	begin     bool           // start a new cluster if the store directory knows none

	sentinel func(gossip.Will) // no option; see gossip.Config
}

// joinMachines is a hint for an operator who may have forgotten -c gossip. Sheep logs
// it when the local driver runs at an address that other machines can reach.
const joinMachines = "clients of other machines can reach this sheep, but its cluster is of this machine alone (-c local); " +
	"to join machines, start the first sheep with -c gossip and the others with -c gossip:ADDRESS-OF-THE-FIRST"

// newDriver returns the cluster driver. The driver calls makeRoom when the disk of the
// store directory is full.
func newDriver(cfg config, makeRoom func() bool) (cluster.Driver, error) {
	switch cfg.driver {
	case driverLocal:
		if !cfg.bind.IsLoopback() {
			cfg.log.Info(joinMachines)
		}
		return local.New(cfg.driverOption, local.Config{Log: cfg.log}), nil
	case driverGossip:
		return gossip.New(gossip.Config{
			Dir: filepath.Join(cfg.dir, gossipDir), Bind: cfg.gossip.bind, Advertise: cfg.gossip.advertise,
			Seeds: cfg.gossip.seeds, NewCluster: cfg.gossip.begin, MakeRoom: makeRoom, Log: cfg.log,
			Keys: cfg.access.Keys, NoOpenFounding: wantsKey(cfg),
			InUse: inUse(cfg.dir), Multicast: multicastOf(cfg), Sentinel: cfg.gossip.sentinel,
		}), nil
	}
	return newExternalDriver(cfg), nil
}

// inUse returns gossip.Config.InUse: the store in dir is or was formatted.
func inUse(dir string) func() bool {
	var used atomic.Bool
	return func() bool {
		if !used.Load() && isFormatted(dir) {
			used.Store(true)
		}
		return used.Load()
	}
}

// rebootHealDelay is the default time that a cluster of several machines waits for an
// absent node before it rebuilds the copies. It covers a reboot, the usual cause.
const rebootHealDelay = 5 * time.Minute

// healDelay returns the default heal delay of the driver. The local driver has none:
// no single node reboots there, and C Sheepdog's tests expect healing at once.
func healDelay(cfg config) time.Duration {
	if cfg.driver != driverLocal {
		return rebootHealDelay
	}
	return 0
}

// setSeeds parses the list after "gossip:".
func (p *parser) setSeeds(arg string) error {
	p.cfg.gossip.seeds = nil
	for item := range strings.SplitSeq(arg, ",") {
		if item = strings.TrimSpace(item); item == "" {
			continue
		}
		seed, ok := parseServer(item, gossip.DefaultPort)
		if !ok {
			return refuse("Invalid seed '%s': must be ADDRESS or ADDRESS:PORT", item)
		}
		p.cfg.gossip.seeds = append(p.cfg.gossip.seeds, seed)
	}
	return nil
}

// parseServer returns s as "host:port". It does not resolve a name.
func parseServer(s string, defaultPort int) (string, bool) {
	port := strconv.Itoa(defaultPort)
	if addr, err := netip.ParseAddr(strings.Trim(s, "[]")); err == nil {
		return net.JoinHostPort(addr.Unmap().String(), port), !addr.IsUnspecified()
	}
	host, number, err := net.SplitHostPort(s)
	if err != nil {
		host, number = s, port
	}
	if _, ok := parseNumber(number, 1, 65535); !ok {
		return "", false
	}
	if _, err := netip.ParseAddr(host); err != nil && (host == "" || strings.ContainsAny(host, ":/[] ")) {
		return "", false
	}
	return net.JoinHostPort(host, number), true
}

// parseEndpoint parses ADDRESS[:PORT]. A missing port is 0.
func parseEndpoint(s string) (netip.AddrPort, bool) {
	if addr, err := netip.ParseAddr(strings.Trim(s, "[]")); err == nil && addr.Zone() == "" {
		return netip.AddrPortFrom(addr.Unmap(), 0), true
	}
	ap, err := netip.ParseAddrPort(s)
	if err != nil || ap.Addr().Zone() != "" || ap.Port() == 0 {
		return netip.AddrPort{}, false
	}
	return netip.AddrPortFrom(ap.Addr().Unmap(), ap.Port()), true
}

func (p *parser) setClusterBind(arg string) error {
	at, ok := parseEndpoint(arg)
	if !ok {
		return refuse("Invalid address '%s': must be ADDRESS or ADDRESS:PORT", arg)
	}
	p.cfg.gossip.bind = at
	return nil
}

func (p *parser) setClusterAdvertise(arg string) error {
	at, ok := parseEndpoint(arg)
	if !ok || at.Addr().IsUnspecified() || at.Addr().IsMulticast() {
		return refuse("Invalid address '%s': must be ADDRESS or ADDRESS:PORT", arg)
	}
	p.cfg.gossip.advertise = at
	return nil
}

func (p *parser) setClusterPort(arg string) error {
	n, ok := parseNumber(arg, 1, 65535)
	if !ok {
		return refuse("Invalid port number '%s'", arg)
	}
	p.cfg.gossip.port = uint16(n)
	return nil
}

// finishCluster checks the gossip options, and derives missing addresses and ports
// from -b, -y and -p. It runs after setAddress.
func (p *parser) finishCluster() error {
	cfg, g := &p.cfg, &p.cfg.gossip
	if cfg.driver != driverGossip {
		if g.bind.IsValid() || g.advertise.IsValid() || g.port != 0 || g.begin {
			return refuse("The options --cluster-... and --new-cluster need the driver gossip (-c gossip)")
		}
		return nil
	}
	if g.begin && len(g.seeds) > 0 {
		return refuse("Choose between --new-cluster and the seeds of a cluster to join")
	}
	if g.port == 0 {
		if g.port = cfg.port + portDistance; g.port < cfg.port {
			return refuse("Choose the port of the cluster's traffic with --cluster-port: port %d leaves no room for it", cfg.port)
		}
	}
	if !g.bind.Addr().IsValid() {
		g.bind = netip.AddrPortFrom(cfg.bind, 0)
	}
	if g.bind.Port() == 0 {
		g.bind = netip.AddrPortFrom(g.bind.Addr(), g.port)
	}
	if !g.advertise.Addr().IsValid() {
		g.advertise = netip.AddrPortFrom(cfg.myAddr, 0)
	}
	if g.advertise.Port() == 0 {
		g.advertise = netip.AddrPortFrom(g.advertise.Addr(), g.bind.Port())
	}
	if cfg.myAddr.IsLoopback() {
		p.warn(fmt.Sprintf("the other nodes are told the address %v, which no other machine can reach; --myaddr sets it", cfg.myAddr))
	}
	return nil
}

// routeTimeout bounds the look-up of a seed's name.
const routeTimeout = 5 * time.Second

// ownAddress guesses the address that other nodes should use. It takes the source
// address of the route to a seed. Failing that, two addresses that are reserved for
// documentation select the default route.
func ownAddress(seeds []string) netip.Addr {
	for _, to := range append(seeds[:len(seeds):len(seeds)], "192.0.2.1:9", "[2001:db8::1]:9") {
		conn, err := net.DialTimeout("udp", to, routeTimeout) // sends nothing
		if err != nil {
			continue
		}
		addr := conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
		conn.Close()
		if !addr.IsLoopback() && addr.Zone() == "" {
			return addr
		}
	}
	return firstAddress()
}

// firstAddress returns the first global unicast address of this machine, or 127.0.0.1.
func firstAddress() netip.Addr {
	addrs, err := net.InterfaceAddrs()
	if err == nil {
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().IsGlobalUnicast() {
				return p.Addr().Unmap()
			}
		}
	}
	return netip.AddrFrom4([4]byte{127, 0, 0, 1})
}
