package drives_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

func TestADriveThatDropsOffReturnsWithItsObjects(t *testing.T) {
	t.Parallel()
	tier.NightlyOnly(t)
	tier.NeedRoot(t, "mount a file system")
	image := filepath.Join(t.TempDir(), "ext4")
	rig.Tool(t, "mkfs.ext4", "-q", image, "256M")
	rig.Run(t, "cp", image, image+".other")
	drive, other := rig.LoopMount(t, image).Dir, rig.LoopMount(t, image+".other").Dir
	c := harness.New(t, harness.Config{Nodes: 1})
	n := c.Nodes[0]
	n.Disks = []string{drive, other}
	n.Start()
	c.WaitJoined()
	c.Format(1)
	c.Dog("vdi", "create", "-z", "20", "vol", "24M")
	want := rig.Noise(24 << 20)
	c.DogAt(n, want, "vdi", "write", "vol")
	c.Shutdown()
	c.StartAll()
	c.DogAt(n, want, "vdi", "write", "vol")

	shutDownFileSystem(t, drive)
	c.Until("health to name the drive", func(context.Context) error {
		if r := c.RunDog(n, nil, "cluster", "health"); !strings.Contains(r.Stdout, drive) {
			return errors.New(r.Stdout)
		}
		return nil
	})
	// An open file keeps the dead file system on its image, so the test mounts a copy.
	rig.Run(t, "umount", "-l", drive)
	rig.Run(t, "cp", image, image+".again")
	rig.Run(t, "mount", "-o", "loop", image+".again", drive)
	c.Dog("node", "md", "plug", "-f", drive)
	c.WaitRecovered()
	if r := c.RunDog(n, nil, "vdi", "read", "vol"); r.Stdout != string(want) {
		t.Errorf("the volume has changed: got %d bytes, status %d: %s", len(r.Stdout), r.Code, r.Stderr)
	}
}

// shutDownFileSystem makes every later call on the file system of dir fail.
func shutDownFileSystem(t *testing.T, dir string) {
	t.Helper()
	const shutdown, withoutFlush = 0x8004587d, 2
	f, err := os.Open(dir)
	rig.NoError(t, err)
	defer f.Close()
	rig.NoError(t, unix.IoctlSetPointerInt(int(f.Fd()), shutdown, withoutFlush))
}

func TestAnUnplugKeepsReservedSpace(t *testing.T) {
	t.Parallel()
	from, to := t.TempDir(), t.TempDir()
	c := harness.New(t, harness.Config{Nodes: 1})
	c.Nodes[0].Disks = []string{from}
	c.Nodes[0].Start()
	c.WaitJoined()
	c.Format(1)
	c.Dog("vdi", "create", "-P", "thick", "8M")
	c.Dog("node", "md", "plug", "-f", to)
	c.Dog("node", "md", "unplug", "-f", from)
	var files []string
	c.Until("the move", func(context.Context) error {
		if files, _ = filepath.Glob(filepath.Join(to, "00??????????????")); len(files) != 2 {
			return fmt.Errorf("the new drive has %q", files)
		}
		return nil
	})
	for _, file := range files {
		var st unix.Stat_t
		rig.NoError(t, unix.Stat(file, &st))
		if got := st.Blocks * 512; got < 4<<20 {
			t.Errorf("%s has %d bytes reserved, want 4 MiB", filepath.Base(file), got)
		}
	}
}

func TestAMistypedDriveIsNotPlugged(t *testing.T) {
	t.Parallel()
	drive := t.TempDir()
	c := harness.New(t, harness.Config{Nodes: 1})
	c.Nodes[0].Disks = []string{drive}
	c.Nodes[0].Start()
	c.WaitJoined()
	c.Format(1)
	r := c.RunDog(c.Nodes[0], nil, "node", "md", "plug", "-f", drive+"x")
	if _, err := os.Stat(drive + "x"); r.Code == 0 || err == nil {
		t.Errorf("got %+v, want a refusal; the directory exists: %v", r, err == nil)
	}
}
