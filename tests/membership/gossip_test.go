package membership_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/native"
	"sheepdog/tests/lib/rig"
)

// Times that docs/concepts/membership.md promises, with room for a busy machine.
const (
	joinBound  = 5 * time.Second  // a cluster of five, from the first start
	deathBound = 15 * time.Second // from a death to the epoch without the dead one
	lease      = 3 * time.Second  // at least: a lease of 4 s may have been renewed up to 500 ms before the cut
)

// without returns the hosts up to n but one.
func without(n, gone int) []int {
	var rest []int
	for i := range n {
		if i != gone {
			rest = append(rest, i)
		}
	}
	return rest
}

// TestGossipClusterSurvives kills one of five machines, cuts two off, and has
// them come back.
func TestGossipClusterSurvives(t *testing.T) {
	t.Parallel()
	h := harness.NewHosts(t, 5, rig.GossipArgs())
	harness.Promised(t, "the start of the cluster", rig.Form(t, h, 3), joinBound)
	all := rig.HostsUpTo(5)
	h.Until("five voters, one of whom leads", func(context.Context) error {
		got := h.Dog(2, nil, "cluster", "members", "-r")
		if strings.Count(got, " leader ") != 1 || strings.Count(got, " voter ") != 4 || strings.Count(got, " ok\n") != 5 {
			return errors.New(got)
		}
		return nil
	})
	data := rig.Noise(9 << 20)
	h.Dog(1, nil, "vdi", "create", "disk", "32M")
	h.Dog(1, data, "vdi", "write", "disk", "0", "9M")
	if got := h.Dog(3, nil, "vdi", "read", "disk", "0", "9M"); got != string(data) {
		t.Fatal("another node reads other data")
	}

	for _, victim := range []int{4, 0} { // the second one leads the cluster, most likely
		begin := time.Now()
		h.Nodes[victim].Kill()
		rest := without(5, victim)
		h.WaitMembers(rest, rest)
		harness.Promised(t, "the expulsion", time.Since(begin), deathBound)
		copy(data, rig.Noise(5<<20))
		h.Dog(2, data[:5<<20], "vdi", "write", "disk", "0", "5M")
		if got := h.Dog(3, nil, "vdi", "read", "disk", "0", "9M"); got != string(data) {
			t.Fatal("after a death another node reads other data")
		}
		h.Nodes[victim].Start()
		h.WaitMembers(all, all)
	}
	h.Dog(1, nil, "vdi", "check", "disk")
}

// TestGossipMinorityDoesNotServe cuts some of five machines off. Their gateways
// answer no I/O from the end of their leases on, the majority goes on, and when
// the cut heals all are one cluster again without anybody's help.
func TestGossipMinorityDoesNotServe(t *testing.T) {
	t.Parallel()
	t.Run("one machine, which leads", func(t *testing.T) {
		h := rig.StartHosts(t, 5, 3)
		data := rig.Noise(4 << 20)
		h.Dog(3, nil, "vdi", "create", "disk", "32M")
		h.Dog(3, data, "vdi", "write", "disk", "0", "4M")
		cut(t, h, []int{0}, []int{1, 2, 3, 4})
		data = rig.Noise(4 << 20)
		h.Dog(3, data, "vdi", "write", "disk", "0", "4M")
		refuse(t, h, []int{0})
		heal(t, h)
		for i := range h.Nodes {
			if got := h.Dog(i, nil, "vdi", "read", "disk", "0", "4M"); got != string(data) {
				t.Errorf("node %d reads other data after the cut", i)
			}
		}
	})
	t.Run("two machines", func(t *testing.T) {
		h := rig.StartHosts(t, 5, 3)
		data := rig.Noise(4 << 20)
		h.Dog(3, nil, "vdi", "create", "disk", "32M")
		h.Dog(3, data, "vdi", "write", "disk", "0", "4M")
		cut(t, h, []int{3, 1}, []int{0, 2, 4})
		refuse(t, h, []int{3, 1})
		heal(t, h)
		for i := range h.Nodes {
			if got := h.Dog(i, nil, "vdi", "read", "disk", "0", "4M"); got != string(data) {
				t.Errorf("node %d reads other data after the cut", i)
			}
		}
	})
}

// TestGossipReplacedVoterComesBack cuts a voter off until another node has replaced
// it. After the cut, Raft sends it nothing, and the leader that it knows no longer
// leads.
func TestGossipReplacedVoterComesBack(t *testing.T) {
	t.Parallel()
	h := rig.StartHosts(t, 6, 3)
	roles := func(i int) map[string]string {
		var rows []struct{ Node, Role string }
		if err := json.Unmarshal([]byte(h.Dog(i, nil, "cluster", "members", "--json")), &rows); err != nil {
			t.Fatal(err)
		}
		all := make(map[string]string)
		for _, r := range rows {
			all[r.Node] = r.Role
		}
		return all
	}
	voters := func(i int) int {
		n := 0
		for _, role := range roles(i) {
			if role != "follower" {
				n++
			}
		}
		return n
	}
	first := func(role string) int {
		return slices.IndexFunc(h.Nodes, func(n *harness.Node) bool { return roles(0)[harness.HostAddr(n.ID)+":7000"] == role })
	}
	victim, leader := first("voter"), first("leader")
	rest := without(6, victim)
	others := slices.DeleteFunc(slices.Clone(rest), func(i int) bool { return i == leader })
	cut(t, h, []int{victim}, rest)
	h.Until("a successor", func(context.Context) error {
		if all := roles(others[0]); all[harness.HostAddr(victim)+":7000"] != "" || voters(others[0]) != 5 {
			return fmt.Errorf("the members are %v", all)
		}
		return nil
	})
	h.Nodes[leader].Kill()
	h.WaitMembers(others, others)
	h.Nodes[leader].Start()
	h.WaitMembers(rest, rest)
	heal(t, h)
}

// cut parts a minority from a majority, which goes on, but not before the
// leases of the minority are over.
func cut(t *testing.T, h *harness.Hosts, minority, majority []int) {
	t.Helper()
	begin := time.Now()
	h.Part(minority...)
	h.WaitMembers(majority, majority)
	took := time.Since(begin)
	harness.Promised(t, "the expulsion of the minority", took, deathBound)
	if took < lease {
		t.Errorf("that is before the leases of the minority are over")
	}
}

// refuse checks that nodes answer no read.
func refuse(t *testing.T, h *harness.Hosts, nodes []int) {
	t.Helper()
	for _, i := range nodes {
		if _, err := readFirst(t, h, i, 2*time.Second); err == nil {
			t.Errorf("node %d of the minority answers a read", i)
		}
	}
}

// heal ends all cuts, and waits until the cluster is whole.
func heal(t *testing.T, h *harness.Hosts) {
	t.Helper()
	h.Heal()
	all := rig.HostsUpTo(len(h.Nodes))
	harness.Promised(t, "the return of the minority", h.WaitMembers(all, all), deathBound)
}

// readFirst reads the begin of the disk through node i, over its UNIX socket.
// An error says that no answer came in time, or none with data.
func readFirst(t *testing.T, h *harness.Hosts, i int, timeout time.Duration) ([]byte, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	dev, err := native.Open(ctx, native.Config{Servers: []string{h.Nodes[i].Sock()}}, "disk")
	if err != nil {
		return nil, err
	}
	defer dev.Close()
	b := make([]byte, 4096)
	return b, dev.ReadAt(ctx, b, 0)
}

// TestGossipGatewayMakesTheMajority has two storage nodes and a gateway: either
// storage node may die.
func TestGossipGatewayMakesTheMajority(t *testing.T) {
	t.Parallel()
	args := rig.GossipArgs()
	h := harness.NewHosts(t, 3, func(i int) []string {
		if i == 2 {
			return append(args(i), "-g")
		}
		return args(i)
	})
	for _, n := range h.Nodes {
		n.Start()
	}
	h.WaitMembers(rig.HostsUpTo(3), rig.HostsUpTo(3))
	h.Dog(0, nil, "cluster", "format", "-c", "2")
	data := rig.Noise(1 << 20)
	h.Until("service", func(context.Context) error {
		if h.Run(2, nil, "vdi", "create", "disk", "8M").Code != 0 {
			return errors.New("not yet")
		}
		return nil
	})
	h.Dog(2, data, "vdi", "write", "disk", "0", "1M")
	h.Nodes[0].Kill()
	h.WaitMembers([]int{1, 2}, []int{1, 2})
	if got := h.Dog(2, nil, "vdi", "read", "disk", "0", "1M"); got != string(data) {
		t.Error("the gateway reads other data")
	}
	h.Dog(2, data, "vdi", "write", "disk", "1M", "1M")
}

// TestGossipStartsAgain stops a cluster as a whole, cleanly and by a power cut,
// and starts its machines in another order.
func TestGossipStartsAgain(t *testing.T) {
	t.Parallel()
	h := rig.StartHosts(t, 3, 2)
	data := rig.Noise(1 << 20)
	h.Dog(0, nil, "vdi", "create", "disk", "8M")
	h.Dog(0, data, "vdi", "write", "disk", "0", "1M")
	for round, order := range [][]int{{2, 1, 0}, {1, 0, 2}} {
		if round == 0 {
			h.Dog(1, nil, "cluster", "shutdown")
			for _, n := range h.Nodes {
				if code, err := n.Wait(time.Minute); err != nil || code != 0 {
					t.Fatalf("node %d ended with status %d (%v)", n.ID, code, err)
				}
			}
		} else {
			for _, n := range h.Nodes {
				n.Kill()
			}
		}
		for _, i := range order {
			h.Nodes[i].Start()
		}
		begin := time.Now()
		h.WaitMembers(order, order)
		rig.AwaitService(h, order)
		t.Logf("service after %v", time.Since(begin).Round(time.Millisecond))
		if got := h.Dog(order[0], nil, "vdi", "read", "disk", "0", "1M"); got != string(data) {
			t.Fatalf("other data after start %d", round)
		}
	}
}
