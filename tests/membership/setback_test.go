package membership_test

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

// A machineSnapshots is a cluster whose stores were copied between two writes to "disk".
type machineSnapshots struct {
	*harness.Hosts
	t          *testing.T
	old, newer []byte
}

func snapshotMachines(t *testing.T) *machineSnapshots {
	t.Helper()
	s := &machineSnapshots{rig.StartHosts(t, 3, 3), t, rig.Noise(8 << 20), rig.Noise(9 << 20)}
	s.Dog(0, nil, "vdi", "create", "disk", "16M")
	s.Dog(0, s.old, "vdi", "write", "disk", "0", "8M")
	s.shutDown(0, 1, 2)
	for _, n := range s.Nodes {
		if out, err := exec.Command("cp", "-a", n.Dir, n.Dir+".copy").CombinedOutput(); err != nil {
			t.Fatalf("cp: %v: %s", err, out)
		}
	}
	s.serve(0, 1, 2)
	s.Dog(0, s.newer, "vdi", "write", "disk", "0", "9M")
	s.shutDown(0, 1, 2)
	return s
}

func (s *machineSnapshots) shutDown(hosts ...int) {
	s.t.Helper()
	s.Dog(hosts[0], nil, "cluster", "shutdown")
	for _, i := range hosts {
		if code, err := s.Nodes[i].Wait(time.Minute); err != nil || code != 0 {
			s.t.Fatalf("node %d ended with status %d (%v)", i, code, err)
		}
	}
}

func (s *machineSnapshots) serve(hosts ...int) {
	for _, i := range hosts {
		s.Nodes[i].Start()
	}
	rig.AwaitService(s.Hosts, hosts)
}

func (s *machineSnapshots) revert(hosts ...int) {
	s.t.Helper()
	for _, i := range hosts {
		dir := s.Nodes[i].Dir
		if err := errors.Join(os.RemoveAll(dir), os.Rename(dir+".copy", dir)); err != nil {
			s.t.Fatal(err)
		}
	}
}

func (s *machineSnapshots) awaitLog(i int, text string) {
	s.Until("the log to say "+text, func(context.Context) error {
		if !strings.Contains(s.Nodes[i].Log(), text) {
			return errors.New("it does not")
		}
		return nil
	})
}

func (s *machineSnapshots) wantNewer(hosts ...int) {
	s.t.Helper()
	for _, i := range hosts {
		if s.Dog(i, nil, "vdi", "read", "disk", "0", "9M") != string(s.newer) {
			s.t.Errorf("node %d does not read the last write", i)
		}
	}
}

func TestARevertedMachineIsRefilled(t *testing.T) {
	t.Parallel()
	s := snapshotMachines(t)
	s.revert(0)
	s.serve(0, 1, 2)
	s.awaitLog(0, "the store counts as a new one")
	s.WaitRecovered()
	s.wantNewer(0, 1, 2)
	s.Check(0, "disk")
}

// Two of three voters could elect a leader with their old logs.
func TestTwoRevertedMachinesYieldToTheThird(t *testing.T) {
	t.Parallel()
	forceAfterTwoReverts(t, 2)
}

// A reverted machine knows no members, so dog cannot see that the majority is lost.
func TestARecoveryThatIsForcedAtARevertedMachineEndsWithTheService(t *testing.T) {
	t.Parallel()
	tier.NightlyOnly(t)
	forceAfterTwoReverts(t, 0)
}

func forceAfterTwoReverts(t *testing.T, at int) {
	s := snapshotMachines(t)
	s.revert(0, 1)
	s.Nodes[2].Start()
	for i := range 2 {
		s.Nodes[i].Start()
		s.awaitLog(i, "the store counts as a new one")
	}
	s.Until("the other two to run again", func(context.Context) error {
		if r := s.Run(at, nil, "cluster", "recover", "force", "-f"); r.Code != 0 {
			return errors.New(r.Stdout + r.Stderr)
		}
		return nil
	})
	if got := s.Run(at, nil, "cluster", "info").Stdout; at == 0 && !strings.Contains(got, "running") {
		t.Errorf("the command has succeeded, and the cluster says %q", got)
	}
	s.WaitMembers(rig.HostsUpTo(3), rig.HostsUpTo(3))
	s.WaitRecovered()
	s.wantNewer(0, 1, 2)
	s.Check(0, "disk")
}

func TestTwoRevertedMachinesThatHaveServedOverwriteNothing(t *testing.T) {
	t.Parallel()
	s := snapshotMachines(t)
	s.revert(0, 1)
	for i := range 2 {
		s.Nodes[i].Start()
	}
	s.WaitMembers([]int{0, 1}, []int{0, 1})
	s.Run(0, nil, "cluster", "recover", "force", "-f") // it fails if the two have started by themselves
	rig.AwaitService(s.Hosts, []int{0, 1})
	s.Dog(0, rig.Noise(1<<20), "vdi", "write", "disk", "0", "1M")
	s.Nodes[2].Start()
	s.awaitLog(2, "nothing is overwritten")
	s.Until("health to name the fork", func(context.Context) error {
		if r := s.Run(0, nil, "cluster", "health"); r.Code == 0 || !strings.Contains(r.Stdout, "set back") {
			return errors.New(r.Stdout)
		}
		return nil
	})
	s.Until("the third node to know of the fork", func(context.Context) error {
		if r := s.Run(2, nil, "cluster", "health"); !strings.Contains(r.Stdout, "set back") {
			return errors.New(r.Stdout)
		}
		return nil
	})
	if r := s.Run(2, nil, "cluster", "recover", "force", "-f"); r.Code == 0 || !strings.Contains(r.Stderr, "The other side still runs") {
		t.Fatalf("a recovery was forced beside the running side, with status %d: %s", r.Code, r.Stderr)
	}

	s.shutDown(0, 1)
	s.Dog(2, nil, "cluster", "recover", "force", "-f")
	s.wantNewer(2)
}
