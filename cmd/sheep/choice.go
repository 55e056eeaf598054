package main

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"sheepdog/sheep/base/atomicfile"
	"sheepdog/sheep/cluster/driver/corosync"
	"sheepdog/sheep/cluster/driver/gossip"
	"sheepdog/sheep/cluster/driver/local"
	"sheepdog/sheep/rpc/auth"
)

// driverFile, in the store directory, has the argument of -c with which the node ran last.
const driverFile = "driver"

// A choice is the driver of a command line that names none.
type choice struct {
	arg    string // as for -c
	advice string // why, and what to do if that is wrong; empty if the operator can expect it
}

// A machine tells what the choice of a driver depends on.
type machine struct {
	runsCorosync     func() bool
	runsLocalCluster func() bool
	address          func() netip.Addr
}

func thisMachine() machine {
	return machine{corosync.Running, local.Running, func() netip.Addr { return ownAddress(nil) }}
}

// chooseDriver sets the driver if the command line has named none.
func (p *parser) chooseDriver() error {
	if p.cfg.driver != driverAuto {
		return nil
	}
	c := p.choose(p.cfg)
	p.cfg.advice = c.advice
	if err := p.setCluster(c.arg); err != nil || p.cfg.driver == driverAuto {
		return refuse("%s names no cluster driver: give one with -c", filepath.Join(p.cfg.dir, driverFile))
	}
	return nil
}

// choose returns the driver for cfg. A store keeps its driver.
func (m machine) choose(cfg config) choice {
	formatted := isFormatted(cfg.dir)
	recorded, _ := os.ReadFile(filepath.Join(cfg.dir, driverFile)) // an older store has none
	last := strings.TrimSpace(string(recorded))
	switch {
	case last != "" && (formatted || last != driverLocal): // an empty store has not settled for one machine
		return choice{arg: last}
	case exists(filepath.Join(cfg.dir, gossipDir)):
		return choice{arg: driverGossip}
	case formatted && exists(filepath.Join(cfg.dir, "identity")): // the previous release's default
		return choice{arg: driverLocal}
	case m.runsCorosync():
		return choice{driverCorosync, "Corosync runs here, so this sheep uses it (-c corosync). Start sheep on more than half of its nodes. " +
			"Such a cluster accepts every machine until you run 'dog cluster secure'."}
	case cfg.bind.IsLoopback() || cfg.myAddr.IsLoopback():
		return choice{arg: driverLocal}
	}
	if reason := m.whyAlone(cfg, formatted); reason != "" {
		return choice{driverLocal, "The cluster of this sheep is of this machine alone (-c local), because " + reason + ". " +
			"To join machines, start the first sheep with -c gossip and the others with -c gossip:ADDRESS-OF-THE-FIRST."}
	}
	return choice{driverGossip, "This sheep joins those on its network that have the same key (-c gossip). " +
		"If 'dog node list' lacks them, restart it with -c gossip:ADDRESS-OF-ONE before you format."}
}

// whyAlone returns why a node should not look for other machines, or "".
func (m machine) whyAlone(cfg config, formatted bool) string {
	key := keyFileOf(cfg)
	switch {
	case formatted:
		return "its store is C Sheepdog's and Corosync does not run"
	case m.runsLocalCluster():
		return "such a cluster runs here"
	case cfg.insecure || key == auth.NoFile:
		return "machines find each other by their key"
	case !exists(key) && !mayCreate(key):
		return "this user cannot create " + key + " (see --cluster-key)"
	case !cfg.myAddr.IsValid() && m.address().IsLoopback():
		return "this machine has no network"
	}
	return ""
}

// mayCreate reports whether this process may create the file, and its directory.
func mayCreate(file string) bool {
	dir := filepath.Dir(file)
	err := unix.Access(dir, unix.W_OK)
	if errors.Is(err, fs.ErrNotExist) && dir != file {
		return mayCreate(dir)
	}
	return err == nil
}

// clusterArgument returns the argument of -c that gives the driver of cfg.
func clusterArgument(cfg config) string {
	s, option := cfg.service, cfg.driverOption
	switch cfg.driver {
	case driverGossip:
		option = strings.Join(cfg.gossip.seeds, ",")
	case driverZooKeeper, driverCorosync, driverAccord:
		option = strings.Join(s.servers, ",") + s.name
	}
	if s.timeout != 0 && cfg.driver == driverZooKeeper {
		option += fmt.Sprint(",timeout=", s.timeout.Milliseconds())
	}
	if option == "" {
		return cfg.driver
	}
	return cfg.driver + ":" + option
}

// recordDriver brings driverFile up to date. The caller has locked the store.
func recordDriver(cfg config) error {
	path, line := filepath.Join(cfg.dir, driverFile), clusterArgument(cfg)+"\n"
	if old, _ := os.ReadFile(path); string(old) == line {
		return nil
	}
	f, err := os.OpenFile(path+".tmp", os.O_CREATE|os.O_WRONLY|os.O_TRUNC|syscall.O_NOFOLLOW, 0o640)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := f.WriteString(line); err != nil {
		return err
	}
	return atomicfile.Replace(f, path)
}

// multicastOf returns gossip.Config.Multicast. A node that only its own machine can reach
// announces nothing.
func multicastOf(cfg config) func(netip.Addr) (io.ReadWriteCloser, error) {
	if cfg.gossip.advertise.Addr().IsLoopback() {
		return nil
	}
	return gossip.JoinMulticast
}

// refuseSecondKey returns an error if the operator has probably forgotten to copy the key:
// the command line names no driver, and another machine of the network has a key.
func refuseSecondKey(cfg config) error {
	join, own := multicastOf(cfg), cfg.gossip.advertise
	if cfg.advice == "" || join == nil {
		return nil
	}
	group, err := join(own.Addr())
	if err != nil {
		return nil // the driver reports that
	}
	holder, found := gossip.FindKeyHolder(group, own)
	file := cfg.access.Keys.File()
	if !found || exists(file) {
		return nil
	}
	host := holder.String()
	if holder.Is6() {
		host = "[" + host + "]"
	}
	return fmt.Errorf("a sheep runs at %v, and this machine has no cluster key\n"+
		"to join it, copy its key and start again: mkdir -p %s; scp -p %s:%s %[2]s/\n"+
		"to begin another cluster, add -c gossip", holder, filepath.Dir(file), host, file)
}
