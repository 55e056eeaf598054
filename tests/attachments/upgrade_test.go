package attachments_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"sheepdog/sheep/cluster"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/native"
	"sheepdog/tests/lib/rig"
)

// TestUpgradeFromThePreviousRelease replaces one sheep after the other, while clients of
// every kind write and verify. SHEEP_TEST_PREVIOUS names the directory with the sheep and the
// sheepfs of that release. The mount stays that of the previous release.
func TestUpgradeFromThePreviousRelease(t *testing.T) {
	previous := harness.FromEnv(t, "SHEEP_TEST_PREVIOUS")
	s := newSite(t, 3)
	for i := range s.Nodes {
		s.SetSheep(i, filepath.Join(previous, "sheep"))
	}
	rig.FormWithDefaults(t, s.Hosts, 3)
	t.Setenv("SHEEPFS_PROGRAM", s.Program(2, filepath.Join(previous, "sheepfs")))
	loads := s.loadEveryDoor()
	var clients []*rig.Client
	for _, l := range loads {
		clients = append(clients, &l.Client)
	}

	for i, n := range s.Nodes {
		s.awaitWrites(clients)
		wantText(t, "dog vm list", s.dog("vm list one"), "running on")
		wantText(t, "dog vdi lock list -v", s.dog("vdi lock list -v"), "one")
		n.Stop()
		s.SetSheep(i, harness.Build(t).Sheep)
		n.Start()
		s.WaitRecovered()
	}
	s.Until("the new feature level", func(context.Context) error {
		if got := s.dog("node list -v"); !strings.Contains(got, fmt.Sprintf("uses feature level %d.", cluster.BuildLevel)) {
			return errors.New(got)
		}
		return nil
	})
	s.awaitWrites(clients)
	for _, l := range loads {
		if got := s.holders("vdi attachments " + l.Name); len(got) != 1 || got[0].State != "attached" {
			t.Errorf("%s has the attachments %+v, want one", l.Name, got)
		}
		l.Finish(t)
	}
	rig.VerifyHosts(t, s.Hosts, clients)
}

// loadEveryDoor loads a disk over one NBD connection, one over four, one over the native
// protocol, and one through sheepfs.
func (s site) loadEveryDoor() []*rig.Steady {
	t := s.t
	t.Helper()
	for _, name := range []string{"one", "four", "native", "files"} {
		s.dog("vdi create " + name + " " + strconv.Itoa(rig.SteadySize))
	}
	f, err := os.OpenFile(rig.MountSheepfs(t, &harness.Cluster{Dir: s.Dir}, s.Nodes[2]).Path("volume/files"), os.O_RDWR, 0)
	rig.NoError(t, err)
	t.Cleanup(func() { f.Close() })
	dev, err := native.Open(t.Context(), native.Config{Servers: []string{s.Nodes[1].Sock()}, WriteBack: true, Lock: true}, "native")
	rig.NoError(t, err)
	t.Cleanup(func() { dev.Close() })
	return []*rig.Steady{
		rig.StartSteady(t, "one", rig.NewRedialer(t, rig.NBDSocket(s.Nodes[0]), "one", 1), 4),
		rig.StartSteady(t, "four", rig.NewRedialer(t, rig.NBDSocket(s.Nodes[1]), "four", 4), 4),
		rig.StartSteady(t, "native", dev, 4),
		rig.StartSteady(t, "files", rig.FileDevice{File: f}, 4),
	}
}

// awaitWrites waits until each client has written some more.
func (s site) awaitWrites(clients []*rig.Client) {
	s.t.Helper()
	more := rig.Counter(clients)
	s.Until("some writes", func(context.Context) error {
		rig.Failed(s.t, clients)
		return more(300)
	})
}
