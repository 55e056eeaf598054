package volumes_test

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
)

// TestBackupsOfADiskInUse saves snapshots of a disk that two NBD connections write to,
// deletes one, and restores it while they go on: they notice nothing, and lose nothing.
func TestBackupsOfADiskInUse(t *testing.T) {
	t.Parallel()
	c := rig.NBDCluster(t, 3, 2)
	c.Dog("vdi", "create", "vol", strconv.Itoa(rig.LaneDisk))
	var load rig.LaneLoad
	stop := make(chan struct{})
	errs := make(chan error, rig.Lanes)
	var wg sync.WaitGroup
	for i := range 2 {
		dev := rig.DialNBD(t, c.Nodes[i], "vol")
		for lane := i * rig.Lanes / 2; lane < (i+1)*rig.Lanes/2; lane++ {
			wg.Go(func() { errs <- load.Run(t.Context(), stop, lane, dev) })
		}
	}
	content := map[string]string{}
	for _, tag := range []string{"one", "two", "three"} {
		rig.WaitWrites(t, c, &load, 50)
		c.Dog("vdi", "snapshot", "-s", tag, "vol")
		content[tag] = c.Dog("vdi", "read", "-s", tag, "vol")
	}
	file := filepath.Join(t.TempDir(), "backup")
	c.Dog("vdi", "backup", "-F", "one", "-s", "two", "vol", file)
	first, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	second := c.Dog("vdi", "backup", "-F", "two", "-s", "three", "vol")
	c.Dog("vdi", "delete", "-s", "two", "vol")
	c.Dog("vdi", "delete", "-s", "three", "vol")
	if r := c.RunDog(c.Nodes[1], first[:len(first)/2], "vdi", "restore", "-s", "one", "vol"); r.Code != 1 || !strings.Contains(r.Stderr, "the backup ends early; nothing was changed") {
		t.Errorf("half a backup: %+v", r)
	}
	base := "one"
	for i, backup := range []string{string(first), second} {
		rig.WaitWrites(t, c, &load, 50)
		said := c.DogAt(c.Nodes[i], []byte(backup), "vdi", "restore", "-v", "-s", base, "vol")
		base = strings.TrimSpace(said[strings.LastIndex(said, " ")+1:])
		if tag := []string{"two", "three"}[i]; c.Dog("vdi", "read", "-s", base, "vol") != content[tag] {
			t.Errorf("snapshot %s differs from %s", base, tag)
		}
	}
	rig.WaitWrites(t, c, &load, 50)
	close(stop)
	wg.Wait()
	for range rig.Lanes {
		if err := <-errs; err != nil {
			t.Error(err)
		}
	}
	if err := rig.CheckPrefix(t.Context(), rig.DialNBD(t, c.Nodes[2], "vol"), load.Vector(), load.Vector()); err != nil {
		t.Errorf("the disk: %v", err)
	}
	if got := c.Dog("vdi", "list", "-r"); strings.Count(got, "\n") != 4 {
		t.Errorf("want the disk, the snapshot that was left and two restored:\n%s", got)
	}
	if got := c.Dog("cluster", "check"); strings.Contains(got, "leaked") || strings.Contains(got, "fixed") {
		t.Error(got)
	}
}

func TestABackupIsDeletedOnAFullFileSystem(t *testing.T) {
	t.Parallel()
	disks, dirs := rig.NewDrives(t, 1)
	c := harness.Start(t, harness.Config{Nodes: 1})
	c.Format(1)
	c.Dog("vdi", "create", "-z", "20", "vol", "1M")
	rng := rand.New(rand.NewPCG(rig.Seed(t), 1))
	for range 2 {
		c.DogAt(c.Nodes[0], rig.Random(rng, 64<<10), "vdi", "write", "vol")
		c.Dog("vdi", "backup", "--archive", dirs[0], "vol")
	}
	disks[0].SetCapacity(disks[0].Used())
	dog := harness.Build(t).Dog
	rig.Run(t, dog, "vdi", "archive", "delete", dirs[0], "1")
	if got := rig.Run(t, dog, "vdi", "archive", "verify", dirs[0]); got != "Backup 2 of vol is intact\n" {
		t.Errorf("verify says %q", got)
	}
}
