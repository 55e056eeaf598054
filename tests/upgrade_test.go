package tests_test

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
	"sheepdog/tests/harness"
	"sheepdog/tests/native"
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
	formWithDefaults(t, s.Hosts, 3)
	t.Setenv("SHEEPFS_PROGRAM", s.Program(2, filepath.Join(previous, "sheepfs")))
	loads := s.loadEveryDoor()
	var clients []*client
	for _, l := range loads {
		clients = append(clients, &l.client)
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
		if got := s.holders("vdi attachments " + l.name); len(got) != 1 || got[0].State != "attached" {
			t.Errorf("%s has the attachments %+v, want one", l.name, got)
		}
		l.finish(t)
	}
	verifyHosts(t, s.Hosts, clients)
}

// loadEveryDoor loads a disk over one NBD connection, one over four, one over the native
// protocol, and one through sheepfs.
func (s site) loadEveryDoor() []*steady {
	t := s.t
	t.Helper()
	for _, name := range []string{"one", "four", "native", "files"} {
		s.dog("vdi create " + name + " " + strconv.Itoa(steadySize))
	}
	f, err := os.OpenFile(mountSheepfs(t, &harness.Cluster{Dir: s.Dir}, s.Nodes[2]).path("volume/files"), os.O_RDWR, 0)
	noError(t, err)
	t.Cleanup(func() { f.Close() })
	dev, err := native.Open(t.Context(), native.Config{Servers: []string{s.Nodes[1].Sock()}, WriteBack: true, Lock: true}, "native")
	noError(t, err)
	t.Cleanup(func() { dev.Close() })
	return []*steady{
		startSteady(t, "one", newRedialer(t, nbdSocket(s.Nodes[0]), "one", 1), 4),
		startSteady(t, "four", newRedialer(t, nbdSocket(s.Nodes[1]), "four", 4), 4),
		startSteady(t, "native", dev, 4),
		startSteady(t, "files", fileDevice{f}, 4),
	}
}

// awaitWrites waits until each client has written some more.
func (s site) awaitWrites(clients []*client) {
	s.t.Helper()
	more := counter(clients)
	s.Until("some writes", func(context.Context) error {
		failed(s.t, clients)
		return more(300)
	})
}
