package volumes_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
)

// A deleted is a line of dog vdi trash list.
type deleted struct {
	Name       string    `json:"name"`
	SnapshotID int       `json:"snapshot_id"`
	Tag        string    `json:"tag"`
	Size       uint64    `json:"size"`
	Used       uint64    `json:"used"`
	Shared     uint64    `json:"shared"`
	Deleted    time.Time `json:"deleted"`
	Until      time.Time `json:"until"`
	Deletion   string    `json:"deletion"`
	VDI        string    `json:"vdi_id"`
}

// inTrash returns what is in the trash, the latest first.
func inTrash(t *testing.T, c *harness.Cluster, args ...string) []deleted {
	t.Helper()
	var all []deleted
	text := c.Dog(append([]string{"vdi", "trash", "list", "--json"}, args...)...)
	if err := json.Unmarshal([]byte(text), &all); err != nil {
		t.Fatalf("%v in %s", err, text)
	}
	return all
}

// filesOf returns the object files of the store of n that belong to a VDI, and those in
// its trash.
func filesOf(t *testing.T, n *harness.Node, vdi string) (live, trash []string) {
	t.Helper()
	live, err := filepath.Glob(filepath.Join(n.Dir, "obj", "??"+vdi+"*"))
	if err != nil {
		t.Fatal(err)
	}
	trash, err = filepath.Glob(filepath.Join(n.Dir, "trash", "*.??"+vdi+"*"))
	if err != nil {
		t.Fatal(err)
	}
	return live, trash
}

// TestDeletedDisksCanBeRestored deletes a disk among its snapshots and clones, twice
// under the same name, and restores everything, though the nodes die meanwhile.
func TestDeletedDisksCanBeRestored(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{})
	c.Format(2)
	const size = 24 << 20
	first, second, third := rig.Filler(size, 1), rig.Filler(size, 1), rig.Filler(size, 3)
	at := c.Nodes[0]
	c.Dog("vdi", "create", "disk", "24M")
	c.DogAt(at, first, "vdi", "write", "disk")
	c.Dog("vdi", "snapshot", "-s", "one", "disk")
	c.Dog("vdi", "clone", "-s", "one", "disk", "clone")
	copy(second[5<<20:], rig.Filler(6<<20, 2))
	c.DogAt(at, second[5<<20:11<<20], "vdi", "write", "disk", "5M", "6M")
	c.Dog("vdi", "delete", "disk")
	c.Dog("vdi", "create", "disk", "24M")
	c.DogAt(at, third, "vdi", "write", "disk")
	c.Dog("vdi", "delete", "disk")

	all := inTrash(t, c, "disk")
	if len(all) != 2 || all[0].Used != size || all[1].Used != 8<<20 || all[1].Shared != size-8<<20 {
		t.Fatalf("got %+v, want the two deletions of disk, the latest first", all)
	}
	const day = 24 * 60 * 60
	if kept := all[0].Until.Unix() - all[0].Deleted.Unix(); kept < day || kept > day+60 { // the nodes have deleted it one after the other
		t.Errorf("a disk is kept for %d s, want a day", kept)
	}
	for _, n := range c.Nodes {
		for _, d := range all[:1] {
			if live, _ := filesOf(t, n, d.VDI); len(live) > 1 { // the inode that keeps the number
				t.Errorf("node %d still has %v", n.ID, live)
			}
		}
	}
	rig.WantDisk(t, c, "clone", first)

	c.Kill()
	for _, n := range c.Nodes {
		n.Start()
	}
	c.WaitRecovered()
	c.Dog("vdi", "trash", "restore", "disk")
	rig.WantDisk(t, c, "disk", third)
	if r := c.RunDog(at, nil, "vdi", "trash", "restore", "disk"); r.Code == 0 || !strings.Contains(r.Stderr, "exists already") {
		t.Errorf("restored over a disk that exists: %d, %s", r.Code, r.Stderr)
	}
	c.Dog("vdi", "trash", "restore", "disk@"+all[1].Deletion, "older")
	rig.WantDisk(t, c, "older", second)

	// What the first disk shared is still there when its relatives are deleted, too.
	c.Dog("vdi", "delete", "-s", "one", "disk")
	c.DogAt(at, third[:4<<20], "vdi", "write", "clone") // gives up an object that the snapshot had
	c.Dog("vdi", "delete", "clone")
	c.Dog("vdi", "trash", "restore", "disk@"+all[1].Deletion, "again")
	rig.WantDisk(t, c, "again", second)
	if r := c.RunDog(at, nil, "vdi", "trash", "restore", "nothing"); r.Code == 0 || !strings.Contains(r.Stderr, "trash list") {
		t.Errorf("restored what never was: %d, %s", r.Code, r.Stderr)
	}
	c.Dog("vdi", "trash", "restore", "-s", "one", "disk", "snapshot")
	rig.WantDisk(t, c, "snapshot", first)
	c.Dog("vdi", "delete", "older")
	c.Dog("vdi", "trash", "restore", "older")
	rig.WantDisk(t, c, "older", second)
	if list := c.Dog("vdi", "list", "-r"); strings.Contains(list, ".restore") {
		t.Errorf("a draft is left over:\n%s", list)
	}
	for _, name := range []string{"disk", "older", "again", "snapshot"} {
		c.Check(name)
	}
	if err := rig.Healthy(c, at); err != nil {
		t.Error(err)
	}
}

// TestThePurgedTrashGivesItsSpaceBack purges one of two deleted disks that share objects,
// and then everything.
func TestThePurgedTrashGivesItsSpaceBack(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{})
	c.Format(3)
	data := rig.Filler(16<<20, 1)
	c.Dog("vdi", "create", "disk", "16M")
	c.DogAt(c.Nodes[0], data, "vdi", "write", "disk")
	c.Dog("vdi", "snapshot", "-s", "tag", "disk")
	c.Dog("vdi", "clone", "-s", "tag", "disk", "clone")
	c.DogAt(c.Nodes[0], rig.Filler(4<<20, 2), "vdi", "write", "clone")
	for _, args := range [][]string{{"clone"}, {"disk"}, {"-s", "tag", "disk"}} {
		c.Dog(append([]string{"vdi", "delete"}, args...)...)
	}
	before := trashSize(t, c)
	c.Dog("vdi", "trash", "purge", "clone")
	if after := trashSize(t, c); before-after < 3*4<<20 || before-after > 3*5<<20 {
		t.Errorf("the purge of a disk with one object of its own has given %d bytes", before-after)
	}
	if all := inTrash(t, c); len(all) != 2 {
		t.Errorf("got %+v, want the disk and its snapshot", all)
	}
	c.Dog("vdi", "trash", "restore", "disk")
	rig.WantDisk(t, c, "disk", data)
	c.Dog("vdi", "trash", "purge", "-f")
	if after := trashSize(t, c); after != 0 {
		t.Errorf("%d bytes are left after everything was purged", after)
	}
	rig.WantDisk(t, c, "disk", data)
}

// trashSize returns how many bytes the trashes of all nodes take.
func trashSize(t *testing.T, c *harness.Cluster) (sum int64) {
	t.Helper()
	for _, n := range c.Nodes {
		files, err := filepath.Glob(filepath.Join(n.Dir, "trash", "*"))
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range files {
			info, err := os.Stat(name)
			if err != nil {
				t.Fatal(err)
			}
			sum += info.Size()
		}
	}
	return sum
}

// TestAMissingPartIsNamed restores a disk of which an object is gone.
func TestAMissingPartIsNamed(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{})
	c.Format(2)
	c.Dog("vdi", "create", "disk", "16M")
	c.DogAt(c.Nodes[0], rig.Filler(16<<20, 1), "vdi", "write", "disk")
	c.Dog("vdi", "delete", "disk")
	object := "00" + inTrash(t, c)[0].VDI + "00000002"
	c.Kill()
	for _, n := range c.Nodes {
		files, _ := filepath.Glob(filepath.Join(n.Dir, "trash", "*."+object+".*"))
		for _, name := range files {
			if err := os.Remove(name); err != nil {
				t.Fatal(err)
			}
		}
		n.Start()
	}
	c.WaitRecovered()
	r := c.RunDog(c.Nodes[0], nil, "vdi", "trash", "restore", "disk")
	if r.Code == 0 || !strings.Contains(r.Stderr, object) || !strings.Contains(r.Stderr, "Nothing was changed") {
		t.Errorf("got %d, %s", r.Code, r.Stderr)
	}
	if list := c.Dog("vdi", "list", "-r"); list != "" {
		t.Errorf("after the failure there is %s", list)
	}
}

// TestTheTrashYieldsToWriters writes more to a cluster than its disks have room for
// beside the trash.
func TestTheTrashYieldsToWriters(t *testing.T) {
	t.Parallel()
	const size, fit, disksMade = 32 << 20, 4, 6
	disks, dirs := rig.NewDrives(t, 3)
	c := harness.Start(t, harness.Config{Dirs: dirs})
	c.Format(3)
	for _, d := range disks {
		d.SetCapacity(d.Used() + 64<<20 + fit*size) // the reserve has 64 MiB
	}
	for i := range disksMade {
		name := fmt.Sprintf("disk%d", i)
		c.Dog("vdi", "create", name, strconv.Itoa(size))
		data := rig.Filler(size, uint64(i))
		c.DogAt(c.Nodes[i%3], data, "vdi", "write", name)
		if i == disksMade-1 {
			rig.WantDisk(t, c, name, data)
			break
		}
		c.Dog("vdi", "delete", name)
	}
	if info := c.Dog("node", "info"); strings.Contains(info, "full") {
		t.Errorf("the trash does not count as free space:\n%s", info)
	}
	all := inTrash(t, c)
	if len(all) == 0 || all[0].Name != "disk4" {
		t.Errorf("got %+v, want the disk that was deleted last", all)
	}
	r := c.RunDog(c.Nodes[0], nil, "vdi", "trash", "restore", "disk0")
	if r.Code == 0 || !bytes.Contains([]byte(r.Stderr), []byte("disk0")) {
		t.Errorf("what had to yield was restored: %d, %s", r.Code, r.Stderr)
	}
}
