package sheepfs_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

func TestSheepfsVolumeModel(t *testing.T) {
	t.Parallel()
	c := sheepfsCluster(t)
	seed := rig.Seed(t)
	for _, run := range []struct {
		about string
		shift int // 0 for a hyper volume
		steps int
		args  []string
	}{
		{"objects of 4 MiB", 22, 10000, nil},
		{"objects of 4 MiB, page cache", 22, 2000, []string{"-k"}},
		{"objects of 1 MiB", 20, 10000, nil},
		{"objects of 16 MiB", 24, 10000, nil},
		{"a hyper volume", 0, 3000, nil},
	} {
		t.Run(run.about, func(t *testing.T) {
			m := rig.MountSheepfs(t, c, c.Nodes[0], run.args...)
			name := fmt.Sprintf("model%d%d", run.shift, len(run.args))
			const size, limit = 17<<20 + 4096, 40 << 20
			kind := []string{"-z", fmt.Sprint(run.shift)}
			if run.shift == 0 {
				kind = []string{"-y"}
			}
			c.Dog(append(append([]string{"vdi", "create"}, kind...), name, fmt.Sprint(size))...)
			steps := tier.Size(run.steps/10, run.steps)
			f, err := os.OpenFile(m.Path("volume/"+name), os.O_RDWR, 0)
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			d := &rig.ModelDisk{T: t, F: f, Want: make([]byte, size), Limit: limit, Rand: rand.New(rand.NewPCG(uint64(seed), uint64(run.shift)))}
			for i := range steps {
				if err := d.Step(); err != nil {
					t.Fatalf("seed %d, step %d: %v", seed, i, err)
				}
			}
			if err := d.Compare(0, int64(len(d.Want))); err != nil {
				t.Errorf("seed %d, at the end: %v", seed, err)
			}
			if err := f.Sync(); err != nil {
				t.Fatal(err)
			}
			got := c.DogAt(c.Nodes[2], nil, "vdi", "read", name)
			if err := rig.SameBytes([]byte(got), d.Want, 0); err != nil || len(got) != len(d.Want) {
				t.Errorf("seed %d, read through another sheep: %d bytes, want %d: %v", seed, len(got), len(d.Want), err)
			}
		})
	}
}

func TestSheepfsVolumeFileSystem(t *testing.T) {
	tools := harness.Need(t, "mkfs.ext4", "mount", "umount", "cp", "diff", "fsck.ext4")
	c := sheepfsCluster(t)
	m := rig.MountSheepfs(t, c, c.Nodes[0])
	m.Must("vdi/create", "fs 96M\n")
	volume := m.Path("volume/fs")
	rig.Run(t, tools[0], "-q", "-F", volume)
	root, err := harness.Root()
	if err != nil {
		t.Fatal(err)
	}
	source := root + "/sheep"
	inner := rig.LoopMount(t, volume)
	rig.Run(t, tools[3], "-a", source, inner.Dir+"/copy")
	rig.Run(t, tools[4], "-r", source, inner.Dir+"/copy")
	inner.Unmount()
	rig.Run(t, tools[5], "-f", "-n", volume)

	other := rig.MountSheepfs(t, c, c.Nodes[1])
	again := rig.LoopMount(t, other.Path("volume/fs"))
	rig.Run(t, tools[4], "-r", source, again.Dir+"/copy")
	again.Unmount()
	c.Check("fs")

	if qemu := os.Getenv("QEMU_IMG_SHEEPDOG"); qemu != "" {
		if got := rig.Run(t, qemu, "compare", "-f", "raw", "-F", "raw", volume, rig.NativeURLs(c, "fs")["tcp"]); !strings.Contains(got, "Images are identical.") {
			t.Errorf("QEMU says %q", got)
		}
	}
}

func TestSheepfsVolumeWithPrograms(t *testing.T) {
	harness.Need(t, "qemu-img", "cp", "dd", "cmp", "truncate")
	c := sheepfsCluster(t)
	m := rig.MountSheepfs(t, c, c.Nodes[0])
	m.Must("vdi/create", "disk 32M\n")
	image := c.Dir + "/image"
	content := make([]byte, 32<<20)
	r := rand.NewChaCha8([32]byte{1})
	r.Read(content[3<<20 : 9<<20])
	r.Read(content[20<<20 : 21<<20])
	if err := os.WriteFile(image, content, 0o600); err != nil {
		t.Fatal(err)
	}
	volume := m.Path("volume/disk")
	rig.Run(t, "qemu-img", "convert", "-n", "-f", "raw", "-O", "raw", image, volume)
	rig.Run(t, "cmp", image, volume)
	rig.Run(t, "qemu-img", "convert", "-f", "raw", "-O", "qcow2", volume, c.Dir+"/qcow2")
	rig.Run(t, "qemu-img", "compare", "-f", "qcow2", "-F", "raw", c.Dir+"/qcow2", image)
	rig.Run(t, "dd", "if=/dev/urandom", "of="+volume, "bs=1M", "count=32", "conv=notrunc")
	rig.Run(t, "cp", "--sparse=always", image, volume) // what was there before goes
	rig.Run(t, "cmp", image, volume)
	if out := rig.Run(t, "qemu-img", "info", "-f", "raw", volume); !strings.Contains(out, "33554432 bytes") {
		t.Errorf("qemu-img info says\n%s", out)
	}
	rig.Run(t, "cp", "--sparse=always", volume, c.Dir+"/copy")
	rig.Run(t, "cmp", image, c.Dir+"/copy")
	var info syscall.Stat_t
	if err := syscall.Stat(c.Dir+"/copy", &info); err != nil || info.Blocks*512 > 16<<20 {
		t.Errorf("the sparse copy has %d blocks (%v)", info.Blocks, err)
	}
	// cp would skip the holes of a volume that reports fewer blocks than its size.
	m.Must("vdi/create", "empty 32M\n")
	rig.Run(t, "cp", m.Path("volume/empty"), volume)
	rig.Run(t, "cmp", m.Path("volume/empty"), volume)
	// Two writers at once, each its half.
	var wg sync.WaitGroup
	for i := range 2 {
		wg.Go(func() {
			cmd := exec.CommandContext(t.Context(), "dd", "if=/dev/zero", "of="+volume, "bs=1M", "count=16", fmt.Sprintf("seek=%d", 16*i), "conv=notrunc,fsync", "oflag=direct")
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Errorf("dd: %v\n%s", err, out)
			}
		})
	}
	wg.Wait()
	rig.Run(t, "cmp", "-n", "33554432", volume, "/dev/zero")
	rig.Run(t, "truncate", "-s", "40M", volume)
	if got := m.Read("vdi/disk/size"); got != "41943040\n" {
		t.Errorf("after truncate the size is %q", got)
	}
	if err := os.Truncate(volume, 1<<20); err == nil {
		t.Error("a volume can be made smaller")
	}
}

func TestSheepfsVolumeFollowsTheDisk(t *testing.T) {
	c := sheepfsCluster(t)
	m := rig.MountSheepfs(t, c, c.Nodes[0])
	c.Dog("vdi", "create", "disk", "8M")
	f, err := os.OpenFile(m.Path("volume/disk"), os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	put := func(text string) {
		t.Helper()
		if _, err := f.WriteAt([]byte(text), 4096); err != nil {
			t.Fatalf("write %q: %v", text, err)
		}
		if err := f.Sync(); err != nil {
			t.Fatalf("sync %q: %v", text, err)
		}
	}
	for i, tag := range []string{"one", "two", "three"} {
		put(fmt.Sprint("content of ", i))
		c.DogAt(c.Nodes[i], nil, "vdi", "snapshot", "-s", tag, "disk")
	}
	put("content of 3")
	for i, volume := range []string{"disk@one", "disk@two", "disk:3", "disk"} {
		g, err := os.Open(m.Path("volume/" + volume))
		if err != nil {
			t.Fatal(err)
		}
		got := make([]byte, 12)
		if _, err := g.ReadAt(got, 4096); err != nil || string(got) != fmt.Sprint("content of ", i) {
			t.Errorf("%s has %q (%v)", volume, got, err)
		}
		g.Close()
	}
	if _, err := os.OpenFile(m.Path("volume/disk@one"), os.O_WRONLY, 0); !errors.Is(err, syscall.EROFS) {
		t.Errorf("open of a snapshot for writing: %v, want EROFS", err)
	}
	for _, name := range []string{"nosuch", "disk@none", "disk:9"} {
		if _, err := os.Stat(m.Path("volume/" + name)); !errors.Is(err, syscall.ENOENT) {
			t.Errorf("stat of %s: %v", name, err)
		}
	}
	c.Dog("vdi", "resize", "disk", "12M")
	if info, err := os.Stat(m.Path("volume/disk")); err != nil || info.Size() != 12<<20 {
		t.Errorf("after a resize by dog stat gives %v, %v", info, err)
	}
	if _, err := f.WriteAt([]byte("end"), 12<<20-3); err != nil {
		t.Errorf("write into what is new: %v", err)
	}
	if n, err := f.WriteAt([]byte("beyond"), 12<<20-3); err == nil {
		t.Errorf("a write beyond the end wrote %d bytes", n)
	}

	m.Must("vdi/mount", "disk@two\n")
	if got := strings.Join(m.Names("volume"), " "); got != "disk disk@two" {
		t.Errorf("volume has %q", got)
	}
	m.Must("vdi/mount", "disk@two\n") // once more is as well
	m.Must("vdi/unmount", "disk@two\n")
	if err := m.Write("vdi/unmount", "disk@two\n"); !errors.Is(err, syscall.EINVAL) {
		t.Errorf("unmount of what is not mounted: %v, want EINVAL", err)
	}
	if got := strings.Join(m.Names("volume"), " "); got != "disk" {
		t.Errorf("volume has %q", got)
	}
}

func TestSheepfsVolumeTakesTheLock(t *testing.T) {
	c := sheepfsCluster(t, "-l")
	here, there := rig.MountSheepfs(t, c, c.Nodes[0]), rig.MountSheepfs(t, c, c.Nodes[1])
	here.Must("vdi/create", "disk 8M\n")
	f, err := os.OpenFile(here.Path("volume/disk"), os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close() // again, if all is well
	if got, want := there.Read("vdi/disk/lock"), "locked "+c.Nodes[0].Addr()+"\n"; got != want {
		t.Errorf("the lock is %q, want %q", got, want)
	}
	if g, err := os.OpenFile(there.Path("volume/disk"), os.O_RDWR, 0); !errors.Is(err, syscall.EBUSY) {
		t.Errorf("open of a locked disk for writing: %v, want EBUSY", err)
		g.Close()
	}
	if g, err := os.Open(there.Path("volume/disk")); err != nil {
		t.Errorf("open of a locked disk for reading: %v", err)
	} else {
		g.Close()
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	c.Until("the lock to be free", func(context.Context) error {
		g, err := os.OpenFile(there.Path("volume/disk"), os.O_RDWR, 0)
		if err != nil {
			return err
		}
		return g.Close()
	})
}

func TestSheepfsVolumeSurvivesItsSheep(t *testing.T) {
	c := sheepfsCluster(t)
	m := rig.MountSheepfs(t, c, c.Nodes[0])
	m.Must("vdi/create", "disk 128M\n")
	f, err := os.OpenFile(m.Path("volume/disk"), os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	r := rand.NewChaCha8([32]byte{2})
	hash := sha256.New()
	buf := make([]byte, 256<<10)
	var killed sync.WaitGroup
	defer killed.Wait()
	for i := range 512 {
		if i == 200 { // and go on while it dies
			c.Nodes[0].Doomed = true
			killed.Go(c.Nodes[0].Kill)
		}
		r.Read(buf)
		hash.Write(buf)
		if _, err := f.WriteAt(buf, int64(i*len(buf))); err != nil {
			t.Fatalf("write number %d: %v", i, err)
		}
		if i%100 == 99 {
			if err := f.Sync(); err != nil {
				t.Fatalf("sync after write number %d: %v", i, err)
			}
		}
	}
	if err := f.Sync(); err != nil {
		t.Fatal(err)
	}
	want := fmt.Sprintf("%x", hash.Sum(nil))
	for about, read := range map[string]func() (io.Reader, error){
		"through the mount": func() (io.Reader, error) {
			_, err := f.Seek(0, io.SeekStart)
			return f, err
		},
		"by dog": func() (io.Reader, error) {
			return strings.NewReader(c.DogAt(c.Nodes[2], nil, "vdi", "read", "disk")), nil
		},
	} {
		from, err := read()
		if err != nil {
			t.Fatal(err)
		}
		hash := sha256.New()
		if _, err := io.Copy(hash, from); err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprintf("%x", hash.Sum(nil)); got != want {
			t.Errorf("%s the disk has the checksum %s, want %s", about, got, want)
		}
	}
	m.Read("node/list") // the tree has a connection of its own, and moves when it needs one
	if got := m.Read("config/sheep_info"); got == c.Nodes[0].Addr()+"\n" {
		t.Errorf("it still asks %s", got)
	}
}

func TestSheepfsVolumeAtTheEnd(t *testing.T) {
	c := sheepfsCluster(t)
	m := rig.MountSheepfs(t, c, c.Nodes[0], "-o", "patience=5,page_cache")
	m.Must("vdi/create", "disk 8M\n")
	f, err := os.OpenFile(m.Path("volume/disk"), os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteAt([]byte("not yet durable"), 0); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Unmount(m.Dir, 0); !errors.Is(err, syscall.EBUSY) {
		t.Errorf("umount of a tree in use: %v, want EBUSY", err)
	}
	if err := m.Cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if code := m.Wait(rig.Timeout); code != 0 {
		t.Errorf("after SIGTERM the status is %d", code)
	}
	f.Close()
	if got := c.DogAt(c.Nodes[1], nil, "vdi", "read", "disk", "0", "15"); got != "not yet durable" {
		t.Errorf("after SIGTERM the disk has %q", got)
	}

	gone := rig.MountSheepfs(t, c, c.Nodes[0], "-o", "patience=5")
	g, err := os.OpenFile(gone.Path("volume/disk"), os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := g.WriteAt([]byte("lost"), 0); err != nil {
		t.Fatal(err)
	}
	c.Kill()
	started := time.Now()
	if err := g.Sync(); err == nil {
		t.Error("fsync succeeds without a cluster")
	}
	g.Close()
	if err := syscall.Unmount(gone.Dir, 0); err != nil {
		t.Errorf("umount without a cluster: %v", err)
	}
	gone.Wait(rig.Timeout)
	harness.Promised(t, "the end without a cluster", time.Since(started), 40*time.Second)
}
