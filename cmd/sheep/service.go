package main

import (
	"bytes"
	"fmt"
	"os"
	"path"
	"strings"
	"syscall"
	"time"

	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/driver/accord"
	"sheepdog/sheep/cluster/driver/corosync"
	"sheepdog/sheep/cluster/driver/external"
	"sheepdog/sheep/cluster/driver/zookeeper"
)

// A serviceConfig holds the options of the drivers that use an external service.
type serviceConfig struct {
	servers []string      // "host:port"
	name    string        // of the cluster within the service
	timeout time.Duration // 0 means the driver's default
}

// Bounds of timeout=, in milliseconds. ZooKeeper silently raises a short timeout of C
// Sheepdog, so old command lines may have one that no busy node can keep.
const (
	minServiceTimeout = 3000
	maxServiceTimeout = 3600_000
)

// setZooKeeper parses SERVER[,SERVER...][/PATH][,timeout=MS].
func (p *parser) setZooKeeper(arg string) error {
	s := serviceConfig{name: zookeeper.DefaultPath}
	arg, timeout, timed := strings.Cut(arg, ",timeout=")
	if timed {
		ms, ok := parseNumber(timeout, 1, maxServiceTimeout)
		if !ok {
			return refuse("Invalid parameter for timeout")
		}
		if ms < minServiceTimeout {
			p.warn(fmt.Sprintf("timeout=%d is too short; using %d milliseconds", ms, minServiceTimeout))
		}
		s.timeout = time.Duration(max(ms, minServiceTimeout)) * time.Millisecond
	}
	servers, name, _ := strings.Cut(arg, "/")
	if name = strings.TrimRight(name, "/"); name != "" {
		s.name = "/" + name
	}
	if path.Clean(s.name) != s.name || strings.ContainsFunc(s.name, func(r rune) bool { return r <= ' ' || r == ',' }) {
		return refuse("Invalid zookeeper path '%s'", s.name)
	}
	for item := range strings.FieldsFuncSeq(servers, func(r rune) bool { return r == ',' }) {
		server, ok := parseServer(item, zookeeper.DefaultPort)
		if !ok {
			return refuse("Invalid zookeeper server '%s': must be HOST or HOST:PORT", item)
		}
		s.servers = append(s.servers, server)
	}
	if len(s.servers) == 0 {
		return refuse("You must specify zookeeper servers.")
	}
	p.cfg.driver, p.cfg.service = driverZooKeeper, s
	return nil
}

func (p *parser) setAccord(arg string) error {
	server, ok := parseServer(arg, accord.DefaultPort)
	if !ok || strings.Contains(arg, ",") {
		return refuse("Name exactly one Accord server, as accord:HOST or accord:HOST:PORT")
	}
	p.cfg.driver, p.cfg.service = driverAccord, serviceConfig{servers: []string{server}}
	return nil
}

// newExternalDriver returns the driver for cfg.service. The store must be open.
func newExternalDriver(cfg config) cluster.Driver {
	s := cfg.service
	common := external.Config{Timeout: s.timeout, Node: nodeName(cfg), Log: cfg.log}
	switch cfg.driver {
	case driverZooKeeper:
		return zookeeper.New(s.servers, s.name, common)
	case driverCorosync:
		return corosync.New(s.name, common)
	}
	return accord.New(s.servers[0], common)
}

// nodeName returns a name that no other living sheep has, or "". It names the store
// directory, which this process has locked, within this run of the kernel. The id of the
// store would not do, because a copy of the directory has the same.
func nodeName(cfg config) string {
	var dir syscall.Stat_t
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil || syscall.Stat(cfg.dir, &dir) != nil {
		return "" // a restart then waits for the expulsion of its predecessor
	}
	return fmt.Sprintf("%v %d %s %d:%d", cfg.myAddr, cfg.port, bytes.TrimSpace(boot), dir.Dev, dir.Ino)
}
