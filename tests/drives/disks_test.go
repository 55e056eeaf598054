package drives_test

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
)

// startWithDisks starts a cluster whose nodes have the disks 0, 1 and 2 of diskOf.
func startWithDisks(t *testing.T, cfg harness.Config) *harness.Cluster {
	c := harness.New(t, cfg)
	for _, n := range c.Nodes {
		n.Disks = []string{emptyDisk(t, n, 0), emptyDisk(t, n, 1), emptyDisk(t, n, 2)}
		n.Start()
		c.WaitJoined()
	}
	return c
}

func diskOf(n *harness.Node, i int) string { return fmt.Sprint(n.Dir, "-disk", i) }

// emptyDisk is diskOf that makes the directory.
func emptyDisk(t *testing.T, n *harness.Node, i int) string {
	rig.NoError(t, os.MkdirAll(diskOf(n, i), 0o750))
	return diskOf(n, i)
}

// filesOn returns the files of data objects on all disks of n, in the plain layout.
func filesOn(n *harness.Node) []string {
	files, _ := filepath.Glob(n.Dir + "-disk?/00*")
	return slices.DeleteFunc(files, func(name string) bool { return filepath.Ext(name) == ".tmp" })
}

// createFilled makes a VDI of objects of 1 MiB for each policy, which is also its name.
func createFilled(c *harness.Cluster, content []byte, policies ...string) {
	for _, policy := range policies {
		c.Dog("vdi", "create", "-z", "20", "-c", policy, policy, fmt.Sprint(len(content)))
		c.DogAt(c.Nodes[0], content, "vdi", "write", policy)
	}
}

func awaitHealth(c *harness.Cluster, code int, text string) {
	c.Until("the health to say "+text, func(context.Context) error {
		if r := c.RunDog(c.Nodes[0], nil, "cluster", "health"); r.Code != code || !strings.Contains(r.Stdout, text) {
			return fmt.Errorf("%+v", r)
		}
		return nil
	})
}

func TestANodeOutlivesItsDisks(t *testing.T) {
	t.Parallel()
	c := startWithDisks(t, harness.Config{Args: []string{"--journal-size", "4M"}})
	c.Format(3)
	n, content := c.Nodes[0], rig.Filler(12<<20, 1)
	createFilled(c, content, "3", "2:1")
	refetched := func(disk string) {
		t.Helper()
		awaitHealth(c, 1, disk)
		c.Until("all objects to be back", func(context.Context) error {
			if files := filesOn(n); len(files) != 24 {
				return fmt.Errorf("the node has %v", files)
			}
			return nil
		})
		c.WaitRecovered()
		for _, name := range []string{"3", "2:1"} {
			c.Check(name)
			rig.WantDisk(t, c, name, content)
		}
	}
	epochs := c.Dog("cluster", "info")
	rig.NoError(t, os.RemoveAll(diskOf(n, 0)))
	refetched(diskOf(n, 0))
	if got := c.Dog("cluster", "info"); got != epochs {
		t.Errorf("a failed disk has changed the membership:\n%s", got)
	}

	c.Kill()
	rig.NoError(t, os.RemoveAll(diskOf(n, 1)))
	n.Args = slices.Concat(n.Args, []string{"--start-without", diskOf(n, 1)})
	c.StartAll()
	refetched(diskOf(n, 1))
	c.Dog("node", "md", "plug", "-f", emptyDisk(t, n, 0))
	c.Dog("node", "md", "unplug", "-f", diskOf(n, 1))
	awaitHealth(c, 0, "ok")
}

func TestTheOnlyCopySurvivesChangesOfDisks(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{Nodes: 1, Args: []string{"--journal-size", "4M"}})
	c.Format(1, "-b", "tree")
	n, content := c.Nodes[0], rig.Filler(24<<20, 2)
	createFilled(c, content, "1")
	c.Dog("node", "md", "plug", "-f", emptyDisk(t, n, 0)+","+emptyDisk(t, n, 1))
	c.Kill()
	c.StartAll()
	home := filepath.Join(n.Dir, "obj")
	c.Dog("node", "md", "unplug", "-f", home)
	rig.NoError(t, os.RemoveAll(home))
	rig.WantDisk(t, c, "1", content)

	for _, disk := range []string{diskOf(n, 0), diskOf(n, 1)} { // one of them has the inode
		c.Shutdown()
		rig.NoError(t, os.Rename(disk, disk+".unmounted"))
		n.Start()
		c.WaitJoined()
		for _, args := range []string{"vdi read 1", "vdi create 1 1M"} {
			if r := c.RunDog(n, nil, strings.Fields(args)...); r.Code == 0 {
				t.Errorf("dog %s succeeds without %s", args, disk)
			}
		}
		rig.NoError(t, os.Rename(disk+".unmounted", disk))
		if r := c.RunDog(n, nil, "node", "md", "plug", "-f", disk); r.Code != 0 || !strings.Contains(r.Stderr, "still unreadable") {
			t.Fatalf("plug fails, or does not count the lost objects: %+v", r)
		}
		awaitHealth(c, 0, "ok")
		rig.WantDisk(t, c, "1", content)
	}
}

// TestCheckFindsFilesChangedBehindOpenHandles removes files that a sheep has open, and puts
// others in their place.
func TestCheckFindsFilesChangedBehindOpenHandles(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{Args: []string{"--journal-size", "4M"}})
	c.Format(3)
	createFilled(c, rig.Filler(2<<20, 3), "3", "2:1")
	files, _ := filepath.Glob(filepath.Join(c.Nodes[1].Dir, "obj", "00*"))
	want := make(map[string][]byte)
	for i, name := range files {
		b, err := os.ReadFile(name)
		rig.NoError(t, err, os.Remove(name))
		if want[name] = b; i%2 == 1 {
			rig.NoError(t, os.WriteFile(name, make([]byte, len(b)), 0o600))
		}
	}
	if len(files) != 4 {
		t.Fatalf("the node has the files %v, want four", files)
	}
	// The check makes the node notice a file. Its recovery may then be faster than the check's own repair.
	c.Dog("vdi", "check", "3")
	c.Dog("vdi", "check", "2:1")
	for _, name := range files {
		if got, err := os.ReadFile(name); !bytes.Equal(got, want[name]) {
			t.Errorf("%s is not repaired (%v)", name, err)
		}
	}
}

// TestSeveralDisksMoveBetweenImplementations takes replicated, coded and hyper volumes over
// from C, exchanges a disk, and gives them back.
func TestSeveralDisksMoveBetweenImplementations(t *testing.T) {
	sheep, dog := harness.FromEnv(t, "C_SHEEP"), harness.FromEnv(t, "C_DOG")
	for _, layout := range []string{"plain", "tree"} {
		t.Run(layout, func(t *testing.T) {
			rng, want := rand.New(rand.NewPCG(rig.Seed(t), 0)), make([]byte, 24<<20)
			offsets := map[string]int{"single": 0, "coded": 0, "hyper": 5 << 40}
			use := func(c *harness.Cluster, off, n int) {
				t.Helper()
				copy(want[off:], rig.Random(rng, n))
				for name, base := range offsets {
					c.DogAt(c.Nodes[0], want[off:off+n], "vdi", "write", name, fmt.Sprint(base+off), fmt.Sprint(n))
					if c.Dog("vdi", "read", name, fmt.Sprint(base), fmt.Sprint(len(want))) != string(want) {
						t.Fatalf("%s differs after the write at %d", name, off)
					}
				}
				c.Check("coded")
			}
			theirs := startWithDisks(t, harness.Config{Sheep: sheep, Dog: dog})
			theirs.Format(2, "-b", layout)
			theirs.Dog("vdi", "create", "-c", "1", "single", "24M")
			theirs.Dog("vdi", "create", "-c", "2:1", "coded", "24M")
			theirs.Dog("vdi", "create", "-y", "hyper", "8T")
			use(theirs, 0, 10<<20)
			rig.ShutDownC(theirs)

			ours := theirs.With(t, harness.Build(t))
			n := ours.Nodes[0]
			for _, path := range []string{n.Dir, n.Dir + "," + emptyDisk(t, n, 9)} {
				out, err := exec.CommandContext(t.Context(), harness.Build(t).Sheep, "-l", "dst=stdout", "-c", "local:"+t.TempDir(), "-b", "192.0.2.1", path).CombinedOutput()
				if !bytes.Contains(out, []byte("comes from C Sheepdog")) {
					t.Fatalf("a start with %s: %v, %s", path, err, out)
				}
			}
			ours.StartAll()
			use(ours, 7<<20, 10<<20)
			ours.Dog("node", "md", "plug", "-f", emptyDisk(t, n, 3))
			ours.Dog("node", "md", "unplug", "-f", diskOf(n, 0))
			ours.Shutdown()
			n.Disks[0], theirs.Nodes[0].Disks[0] = diskOf(n, 3), diskOf(n, 3)

			theirs.StartAll()
			use(theirs, 15<<20, 6<<20)
			rig.ShutDownC(theirs)
			ours.StartAll()
			use(ours, 23<<20, 512)
		})
	}
}
