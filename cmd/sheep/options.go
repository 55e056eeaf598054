package main

import (
	"context"
	"net"
	"net/netip"
	"time"

	"sheepdog/cmd/internal/manual"
	"sheepdog/cmd/sheep/internal/getopt"
	"sheepdog/sheep/base/nvme"
	"sheepdog/sheep/rpc/auth"
)

// An option is one option of the daemon.
type option struct {
	letter string
	name   string
	alias  string // another long name, or empty
	about  string // one line for the help
	detail string // what is shown when the argument is missing, or empty
	set    func(p *parser, arg string) error
	toggle func(p *parser) error // instead of set if there is no argument
}

// options returns all options in the order of the help.
func options() []option {
	return []option{
		{name: "api", about: "serve the HTTP API at ADDRESS:PORT", detail: apiHelp, set: (*parser).setAPI},
		{name: "api-archive", about: "where the API keeps backups: a directory or s3://BUCKET[/PREFIX]", set: (*parser).setAPIArchive},
		{name: "api-archive-key", about: "the key file that encrypts these backups", set: setFile("archive key", func(c *config) *string { return &c.api.ArchiveKey })},
		{name: "api-clients", about: "hosts that may use the API: CIDR[,CIDR]... or none (default: all)", set: setHosts(func(c *config) *auth.Hosts { return &c.api.Clients })},
		{name: "api-tls-cert", about: "the PEM certificate of the API", set: setFile("API certificate", func(c *config) *string { return &c.api.Cert })},
		{name: "api-tls-key", about: "its PEM key", set: setFile("API key", func(c *config) *string { return &c.api.Key })},
		{letter: "b", name: "bindaddr", about: "listen on this IP address only (default: all addresses)", detail: bindHelp, set: (*parser).setBind},
		{name: "class", about: "class of this node's drives: ssd, hdd, any word, or none (default: detected)", detail: classHelp, set: (*parser).setClass},
		{name: "clients", about: "hosts that use volumes without the key: CIDR[,CIDR]... (default: this one)", set: setHosts(func(c *config) *auth.Hosts { return &c.access.Clients })},
		{name: "clients-admin", about: "clients without the key may also delete volumes and administer", toggle: func(p *parser) error { p.cfg.access.ClientsAdmin = true; return nil }},
		{name: "clients-group", about: "the group that may use the socket in the store (default: none)", set: setGroup(func(c *config) **int { return &c.socketGroup })},
		{letter: "c", name: "cluster", about: "how nodes find each other: driver[:option] (default: auto)", detail: clusterHelp, set: (*parser).setCluster},
		{name: "cluster-advertise", about: "tell other nodes this ADDRESS[:PORT] of the cluster's traffic", set: (*parser).setClusterAdvertise},
		{name: "cluster-bind", about: "listen for the cluster's traffic at ADDRESS[:PORT]", set: (*parser).setClusterBind},
		{name: "cluster-encrypt", about: "use TLS for the traffic of nodes, dog and sheepfs on the port of -p", toggle: func(p *parser) error { p.cfg.access.Encrypt = true; return nil }},
		{name: "cluster-key", about: "file with the cluster's key (default: " + auth.DefaultFile + ")", detail: clusterKeyHelp, set: (*parser).setKeyFile},
		{name: "cluster-port", about: "port of the cluster's traffic, TCP and UDP (default: 900 above -p)", set: (*parser).setClusterPort},
		{letter: "D", name: "directio", about: "bypass the page cache (accepted, without effect)", toggle: func(p *parser) error {
			return p.info("--directio has no effect: objects are always read and written through the page cache")
		}},
		{letter: "f", name: "foreground", about: "do not become a daemon", toggle: func(p *parser) error { p.cfg.foreground = true; return nil }},
		{letter: "g", name: "gateway", about: "serve clients, but store nothing", toggle: func(p *parser) error { p.cfg.gateway = true; return nil }},
		{name: "generate", about: manual.About, set: generate},
		{letter: "h", name: "help", about: "show this help and exit", toggle: func(*parser) error { return &exit{stdout: help()} }},
		{name: "hooks", about: "schedules may run the programs in this directory (default: none)", set: (*parser).setHooks},
		{name: "insecure", about: "run without a key: anybody who reaches this node may do anything", toggle: func(p *parser) error { p.cfg.insecure = true; return nil }},
		{letter: "i", name: "ioaddr", about: "second address for object traffic: host=H[,port=P] (default: none)", detail: ioAddrHelp, set: (*parser).setIOAddr},
		{letter: "j", name: "journal", about: "the write journal, as C has it: size=S[,dir=D][,skip]", detail: journalHelp, set: (*parser).setJournal},
		{name: "disk-errors", about: "stop using one of several drives after errors in so many files within an hour (default: 8)", set: (*parser).setDiskErrors},
		{name: "start-without", about: "start without these absent drives, and abandon the copies that the journal has writes for", set: (*parser).setStartWithout},
		{name: "journal-size", about: "size of the write journal, e.g. 256M (minimum: 4M)", set: (*parser).setJournalSize},
		{letter: "l", name: "log", about: "the log: level=,dir=,format=,dst= (default level: info)", detail: logHelp(), set: (*parser).setLog},
		{name: "metrics", about: "serve a status page and Prometheus metrics at ADDRESS:PORT", detail: metricsHelp, set: (*parser).setMetrics},
		{name: "metrics-clients", about: "hosts that may ask for them: CIDR[,CIDR]... or none (default: all)", set: setHosts(func(c *config) *auth.Hosts { return &c.metrics.Clients })},
		{name: "metrics-token", about: "serve them only to a token without a tenant", toggle: func(p *parser) error { p.cfg.metrics.Token = true; return nil }},
		{name: "name", about: "name of this node in commands and messages (default: the host name)", set: setName(func(c *config) *string { return &c.traits.Name })},
		{name: "nbd", about: "export the volumes over NBD at this address (repeatable)", detail: nbdHelp, set: (*parser).setNBD},
		{name: "nbd-clients", about: "hosts that may use NBD: CIDR[,CIDR]... or none (default: those of --clients)", set: setHosts(func(c *config) *auth.Hosts { return &c.nbd.Clients })},
		{name: "nbd-default-export", about: "the volume of NBD clients that name none (default: none)", set: func(p *parser, arg string) error { p.cfg.nbd.DefaultExport = arg; return nil }},
		{name: "nbd-exports", about: "export only volumes of these names: GLOB[,GLOB]...", set: setGlobs("NBD exports", func(c *config) *[]string { return &c.nbd.Globs })},
		{name: "nbd-group", about: "the group that may use the UNIX sockets of NBD (default: none)", set: setGroup(func(c *config) **int { return &c.nbd.Group })},
		{name: "nbd-handshake-timeout", about: "seconds an NBD client has to choose a volume (default: 10)", set: (*parser).setNBDHandshake},
		{name: "nbd-insecure", about: "allow NBD without TLS at addresses that others can reach", toggle: func(p *parser) error { p.cfg.nbd.Insecure = true; return nil }},
		{name: "nbd-max-connections", about: "most NBD connections of one host or local user (default: 256)", set: (*parser).setNBDConns},
		{name: "nbd-max-inflight", about: "most memory for NBD requests in flight (default: 256M)", set: (*parser).setNBDMemory},
		{name: "nbd-read-only", about: "export all volumes read-only", toggle: func(p *parser) error { p.cfg.nbd.ReadOnly = true; return nil }},
		{name: "nbd-tls", about: "NBD clients may or must use TLS: allow or require (default: allow)", set: (*parser).setNBDTLS},
		{name: "nbd-tls-ca", about: "NBD clients need a certificate of this authority (PEM)", set: setFile("NBD authority", func(c *config) *string { return &c.nbd.TLS.CA })},
		{name: "nbd-tls-cert", about: "certificate of the NBD server (PEM)", set: setFile("NBD certificate", func(c *config) *string { return &c.nbd.TLS.Cert })},
		{name: "nbd-tls-key", about: "its private key (PEM)", set: setFile("NBD key", func(c *config) *string { return &c.nbd.TLS.Key })},
		{name: "new-cluster", about: "with -c gossip: begin a cluster, though another one has the same key", toggle: func(p *parser) error { p.cfg.gossip.begin = true; return nil }},
		{name: "no-loopback-trust", about: "the loopback needs an entry in the lists of clients, like any other host", toggle: func(p *parser) error { p.cfg.access.NoLoopback = true; return nil }},
		{letter: "n", name: "nosync", about: "do not sync what is written to the drives", toggle: func(p *parser) error { p.cfg.noSync = true; return nil }},
		{name: "nvme", about: "export volumes over NVMe/TCP at this address; may be repeated", detail: nvmeHelp, set: (*parser).setNVMe},
		{name: "nvme-clients", about: "machines whose NVMe hosts are all admitted: CIDR[,CIDR]... (default: only this one)", set: setHosts(func(c *config) *auth.Hosts { return &c.nvme.Clients })},
		{name: "nvme-exports", about: "export only volumes of these names over NVMe: GLOB[,GLOB]...", set: setGlobs("NVMe exports", func(c *config) *[]string { return &c.nvme.Globs })},
		{name: "nvme-prefix", about: "of the NQNs of volumes (default: " + nvme.DefaultPrefix + ")", set: (*parser).setNVMePrefix},
		{letter: "p", name: "port", about: "listen on this TCP port (default: 7000)", set: (*parser).setPort},
		{letter: "P", name: "pidfile", about: "keep the process id in this file", set: (*parser).setPidFile},
		{letter: "r", name: "http", about: "HTTP object service: host=,port=,buffer=,swift", detail: httpHelp, set: (*parser).setHTTP},
		{letter: "R", name: "recovery", about: "slow recovery down: max=N,interval=MS,rate=SIZE (default: no limit)", detail: recoveryHelp, set: (*parser).setRecovery},
		{name: "scrub", about: "compare copies in the background: every=,rate=,hours= (default: weekly)", detail: scrubHelp, set: (*parser).setScrub},
		{name: "trash", about: "how long deleted volumes can be restored, 0: not at all (default: 24h)", detail: trashHelp, set: (*parser).setTrash},
		{letter: "u", name: "upgrade", about: "bring the store directory to the latest layout", toggle: func(p *parser) error {
			return p.info("--upgrade: there is nothing to upgrade, every layout that can be read is used as it is")
		}},
		{letter: "v", name: "version", about: "show the version and exit", toggle: func(*parser) error { return &exit{stdout: versionText()} }},
		{name: "vhost-user-blk", about: "offer each volume to QEMU at a socket in this directory", detail: vhostUserHelp, set: setFile("vhost-user directory", func(c *config) *string { return &c.vhostUser.Dir })},
		{name: "vhost-user-exports", about: "offer only volumes of these names: GLOB[,GLOB]...", set: setGlobs("vhost-user exports", func(c *config) *[]string { return &c.vhostUser.Globs })},
		{name: "vhost-user-group", about: "the group that may use the sockets of vhost-user (default: none)", set: setGroup(func(c *config) **int { return &c.vhostUser.Group })},
		{letter: "V", name: "vnodes", about: "fixed number of vnodes (default: by the size of the drive)", detail: vnodesHelp, set: (*parser).setVNodes},
		{letter: "w", name: "wq-threads", alias: "cache", about: "or --cache: object cache, size=S[,dir=D][,directio] (C 1.0: threads)", detail: cacheHelp, set: (*parser).setThreads},
		{letter: "W", name: "wildcard-recovery", about: "search all nodes in the first recovery (accepted, without effect)", toggle: func(p *parser) error {
			return p.info("--wildcard-recovery has no effect: recovery always searches all nodes")
		}},
		{letter: "x", name: "max-dynamic-threads", about: "most threads (accepted, without effect)", set: (*parser).setMaxThreads},
		{letter: "y", name: "myaddr", about: "the address that other nodes shall use (default: by the driver)", detail: myAddrHelp, set: (*parser).setMyAddr},
		{letter: "z", name: "zone", about: "failure domain of this node (default: from its address)", detail: zoneHelp, set: (*parser).setZone},
		{name: "zone-name", about: "name of this node's zone; without -z it also chooses the zone", set: setName(func(c *config) *string { return &c.traits.ZoneName })},
	}
}

// syntax converts the options for getopt.
func syntax(opts []option) []getopt.Option {
	known := make([]getopt.Option, len(opts))
	for i, o := range opts {
		known[i] = getopt.Option{
			Letter:   o.letter,
			Name:     o.name,
			Alias:    o.alias,
			Argument: o.set != nil,
			Whole:    o.letter == "", // ours must not make C's abbreviations ambiguous
		}
	}
	return known
}

func (p *parser) setBind(arg string) error {
	addr, err := netip.ParseAddr(arg)
	if err != nil || addr.Zone() != "" {
		return refuse("Bad address '%s'", arg)
	}
	p.cfg.bind = addr.Unmap()
	return nil
}

// resolveTimeout bounds the look-up of the name of this node.
const resolveTimeout = 10 * time.Second

func (p *parser) setMyAddr(arg string) error {
	addr, err := netip.ParseAddr(arg)
	if err != nil {
		ctx, cancel := context.WithTimeout(context.Background(), resolveTimeout)
		defer cancel()
		found, err := net.DefaultResolver.LookupNetIP(ctx, "ip", arg)
		if err != nil || len(found) == 0 {
			return refuse("Invalid address: '%s'", arg)
		}
		addr = found[0]
	}
	if addr.IsUnspecified() || addr.IsMulticast() || addr.Zone() != "" {
		return refuse("Invalid address: '%s'", arg)
	}
	p.cfg.myAddr = addr.Unmap()
	return nil
}

func (p *parser) setPort(arg string) error {
	n, ok := parseNumber(arg, 1, 65535)
	if !ok {
		return refuse("Invalid port number '%s'", arg)
	}
	p.cfg.port = uint16(n)
	return nil
}

func (p *parser) setPidFile(arg string) error {
	if arg == "" {
		return refuse("Invalid pid file ''")
	}
	path, err := p.absolute(arg)
	if err != nil {
		return refuse("failed to pid file '%s' - %s", arg, reason(err))
	}
	p.cfg.pidFile = path
	return nil
}

func (p *parser) setVNodes(arg string) error {
	n, ok := parseNumber(arg, 1, 65535)
	if !ok {
		return refuse("Invalid number of vnodes '%s': must be an integer between 1 and 65535", arg)
	}
	p.cfg.vnodes = uint16(n)
	return nil
}

func (p *parser) setZone(arg string) error {
	n, ok := parseNumber(arg, 0, 4294967295)
	if !ok {
		return refuse("Invalid zone id '%s': must be an integer between 0 and 4294967295", arg)
	}
	zone := uint32(n)
	p.zone = &zone
	return nil
}

func (p *parser) setMaxThreads(arg string) error {
	if _, ok := parseNumber(arg, 1, 4294967295); !ok {
		return refuse("Invalid number of threads '%s': must be an integer between 1 and 4294967295", arg)
	}
	return p.info("--max-dynamic-threads has no effect: this sheep has no pools of threads")
}
