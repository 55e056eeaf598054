package durability_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"sheepdog/sheep/store/catalog"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
)

// objectFiles returns how many object files the store of n has.
func objectFiles(t *testing.T, n *harness.Node) int {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(n.Dir, "obj", "[0-9a-f]*"))
	if err != nil {
		t.Fatal(err)
	}
	return len(files)
}

// TestAnEmptiedNodeIsFilled empties nodes while the cluster is down. The others
// keep their objects and give the emptied ones theirs.
func TestAnEmptiedNodeIsFilled(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name    string
		stop    func(*harness.Cluster)
		written bool
		emptied []int
		forced  bool // the lost disks may have had something newer: a person gives them up
	}{
		{"after a shutdown", (*harness.Cluster).Shutdown, false, []int{2}, false},
		{"after SIGKILL", (*harness.Cluster).Kill, true, []int{0}, true},
		{"two of three", (*harness.Cluster).Shutdown, true, []int{0, 1}, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := harness.Start(t, harness.Config{})
			c.Format(3)
			c.Dog("vdi", "create", "-P", "fresh", "40M")
			data := make([]byte, 4<<20)
			if tt.written {
				copy(data, bytes.Repeat([]byte("written."), len(data)/8))
				c.DogAt(c.Nodes[0], data, "vdi", "write", "fresh")
			}
			c.WaitRecovered()
			objects := objectFiles(t, c.Nodes[0])
			tt.stop(c)
			for _, i := range tt.emptied {
				if err := os.RemoveAll(c.Nodes[i].Dir); err != nil {
					t.Fatal(err)
				}
			}
			for _, n := range c.Nodes {
				n.Start()
				c.WaitJoined()
			}
			if tt.forced {
				c.Dog("cluster", "recover", "force", "-f")
			}
			c.WaitRecovered()
			for _, n := range c.Nodes {
				c.Until("health", func(context.Context) error { return rig.Healthy(c, n) })
				if got := objectFiles(t, n); got != objects {
					t.Errorf("node %d has %d objects, want %d", n.ID, got, objects)
				}
				if r := c.RunDog(n, nil, "vdi", "read", "fresh", "0", "4M"); r.Code != 0 || r.Stdout != string(data) {
					t.Errorf("node %d: the disk cannot be read: %d, %s", n.ID, r.Code, r.Stderr)
				}
			}
			c.Check("fresh")
		})
	}
}

// TestAnEmptiedMachineIsFilled is the same with machines that form a cluster by
// themselves. One of three has an empty disk after a power cut.
func TestAnEmptiedMachineIsFilled(t *testing.T) {
	t.Parallel()
	h := rig.StartHosts(t, 3, 3)
	h.Dog(0, nil, "vdi", "create", "-P", "fresh", "40M")
	h.WaitRecovered()
	objects := objectFiles(t, h.Nodes[0])
	h.Kill()
	if err := os.RemoveAll(h.Nodes[2].Dir); err != nil {
		t.Fatal(err)
	}
	for _, n := range h.Nodes {
		n.Start()
	}
	h.WaitMembers(rig.HostsUpTo(3), rig.HostsUpTo(3))
	h.WaitRecovered()
	for i, n := range h.Nodes {
		if got := objectFiles(t, n); got != objects {
			t.Errorf("node %d has %d objects, want %d", n.ID, got, objects)
		}
		h.Check(i, "fresh")
	}
}

// TestWhatWasRemovedStaysAway deletes a disk while a holder of its objects is away,
// and stops all nodes before recovery is complete.
func TestWhatWasRemovedStaysAway(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		stop func(*harness.Cluster)
	}{
		{"after a shutdown", (*harness.Cluster).Shutdown},
		{"after SIGKILL", (*harness.Cluster).Kill},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := harness.Start(t, harness.Config{Nodes: 4})
			c.Format(3, "-R")
			c.Dog("vdi", "create", "-P", "gone", "40M")
			c.Dog("vdi", "create", "-P", "kept", "16M")
			c.WaitRecovered()
			c.Dog("cluster", "recover", "disable")
			c.Nodes[3].Kill()
			c.WaitRunning()
			c.Dog("vdi", "delete", "gone")
			c.Nodes[3].Start()
			c.WaitRunning()
			tt.stop(c)
			for _, n := range c.Nodes {
				n.Start()
				c.WaitJoined()
			}
			c.WaitRunning()
			c.Dog("cluster", "recover", "enable")
			c.WaitRecovered()
			c.Until("health", func(context.Context) error { return rig.Healthy(c, c.Nodes[0]) })
			for _, n := range c.Nodes {
				if got := string(c.DogAt(n, nil, "vdi", "list", "-r")); strings.Contains(got, " gone ") || !strings.Contains(got, " kept ") {
					t.Errorf("node %d lists\n%s", n.ID, got)
				}
			}
			c.Dog("cluster", "check")
			c.Dog("vdi", "create", "gone", "16M")
			c.Check("gone")
		})
	}
}

// TestARemovedFolderStopsNobodyElse removes the store of a sheep that runs.
func TestARemovedFolderStopsNobodyElse(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{})
	c.Format(2)
	c.Dog("vdi", "create", "disk", "64M")
	victim := c.Nodes[2]
	c.Until("the removal", func(context.Context) error { return os.RemoveAll(victim.Dir) }) // the sheep writes files meanwhile
	content := bytes.Repeat([]byte("sixteen bytes..."), 4<<20)
	c.DogAt(c.Nodes[0], content, "vdi", "write", "disk") // waits until the others do without it
	if got := c.DogAt(c.Nodes[1], nil, "vdi", "read", "disk"); got != string(content) {
		t.Error("the disk has not what was written")
	}
}

// TestEmptiedObjectsEmptyNobodyElse has a node go on alone, and removes its object files
// while it is down. The other node has a whole copy, which may be older.
func TestEmptiedObjectsEmptyNobodyElse(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		stop func(*harness.Node)
	}{{"after a clean stop", (*harness.Node).Stop}, {"after SIGKILL", (*harness.Node).Kill}} {
		t.Run(tt.name, func(t *testing.T) {
			c := harness.Start(t, harness.Config{Nodes: 2})
			c.Format(2)
			c.Dog("vdi", "create", "disk", "16M")
			content := bytes.Repeat([]byte("sixteen bytes..."), 1<<20)
			c.DogAt(c.Nodes[0], content, "vdi", "write", "disk")
			c.WaitRecovered()
			whole, emptied := c.Nodes[0], c.Nodes[1]
			objects := objectFiles(t, whole)
			tt.stop(whole)
			c.WaitRecovered()
			c.Until("the catalog of its objects", func(context.Context) error {
				b, _ := os.ReadFile(filepath.Join(emptied.Dir, "catalog"))
				entries, err := catalog.Decode(b)
				if err == nil && len(entries) < objects {
					err = fmt.Errorf("it has %d objects of %d", len(entries), objects)
				}
				_, undescribed := os.Stat(filepath.Join(emptied.Dir, "vdis"))
				return errors.Join(err, undescribed)
			})
			tt.stop(emptied)
			files, err := filepath.Glob(filepath.Join(emptied.Dir, "obj", "[0-9a-f]*"))
			if err != nil {
				t.Fatal(err)
			}
			for _, file := range files {
				if err := os.Remove(file); err != nil {
					t.Fatal(err)
				}
			}
			emptied.Start()
			whole.Start()
			c.WaitJoined()
			c.Until("health", func(context.Context) error { // the lost copies may have been newer
				c.RunDog(whole, nil, "node", "md", "salvage", "-f")
				return rig.Healthy(c, whole)
			})
			c.WaitRecovered()
			if got := objectFiles(t, whole); got != objects {
				t.Errorf("the node that was whole has %d objects, it had %d", got, objects)
			}
			if got := c.DogAt(emptied, nil, "vdi", "read", "disk"); got != string(content) {
				t.Error("the disk has not what was written")
			}
		})
	}
}
