package rig

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/native"
)

// SetDriver replaces the driver that gossipArgs gave the hosts.
func SetDriver(h *harness.Hosts, driver string) {
	for _, n := range h.Nodes {
		n.Args = slices.DeleteFunc(n.Args, func(arg string) bool { return arg == "--new-cluster" })
		n.Args[slices.Index(n.Args, "-c")+1] = driver
	}
}

// GossipArgs gives the hosts one seed. The seed starts a new cluster at once, without
// waiting for the call of an old one.
func GossipArgs(more ...string) func(i int) []string {
	return func(i int) []string {
		if i == 0 {
			return append([]string{"-c", "gossip", "--new-cluster"}, more...)
		}
		return append([]string{"-c", "gossip:" + harness.HostAddr(0)}, more...)
	}
}

// StartHosts starts a cluster of hosts and formats it.
func StartHosts(t *testing.T, count, copies int, more ...string) *harness.Hosts {
	t.Helper()
	return StartHostsWith(t, count, copies, GossipArgs(more...))
}

// StartHostsWith does so with the arguments that args returns for each host.
func StartHostsWith(t *testing.T, count, copies int, args func(i int) []string) *harness.Hosts {
	t.Helper()
	h := harness.NewHosts(t, count, args)
	Form(t, h, copies)
	return h
}

// Form makes a cluster of hosts that have not started yet, and formats it. It returns how
// long it took until all were members.
func Form(t *testing.T, h *harness.Hosts, copies int) time.Duration {
	t.Helper()
	took := FormWithDefaults(t, h, copies)
	h.Dog(0, nil, "cluster", "lock", "off") // several clients write one disk
	return took
}

// FormWithDefaults is form for a cluster that keeps its locks.
func FormWithDefaults(t *testing.T, h *harness.Hosts, copies int) time.Duration {
	t.Helper()
	WithNBD(h.Nodes)
	for _, n := range h.Nodes {
		n.Start()
	}
	all := HostsUpTo(len(h.Nodes))
	took := h.WaitMembers(all, all)
	awaitVoters(h)
	h.Dog(0, nil, "cluster", "format", "-c", string(rune('0'+copies)))
	AwaitService(h, all)
	t.Logf("a cluster of %d after %v", len(h.Nodes), took.Round(time.Millisecond))
	return took
}

// awaitVoters waits until a cluster of the gossip driver has given out its votes. Until then
// it does not survive its founder.
func awaitVoters(h *harness.Hosts) {
	if args := h.Nodes[0].Args; !strings.HasPrefix(args[slices.Index(args, "-c")+1], "gossip") {
		return
	}
	besideLeader := min(4, (len(h.Nodes)-1)/2*2)
	h.Until("the voters", func(context.Context) error {
		if got := h.Dog(0, nil, "cluster", "members", "-r"); strings.Count(got, " voter ") != besideLeader {
			return errors.New(got)
		}
		return nil
	})
}

// AwaitService waits until hosts serve.
func AwaitService(h *harness.Hosts, hosts []int) {
	h.Until("service", func(ctx context.Context) error {
		for _, i := range hosts {
			s, err := h.Stat(ctx, i)
			if err == nil && s.Result != native.Success {
				err = s.Result
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// HostsUpTo returns the numbers of the first n machines.
func HostsUpTo(n int) []int {
	all := make([]int, n)
	for i := range all {
		all[i] = i
	}
	return all
}
