package clients_test

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"sheepdog/sheep/admin"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/load"
	"sheepdog/tests/lib/nbdclient"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

func cacheOf(t *testing.T, c *harness.Cluster, n *harness.Node) admin.Cache {
	t.Helper()
	var stat struct{ Cache admin.Cache }
	if err := json.Unmarshal([]byte(c.DogAt(n, nil, "node", "stat", "--json")), &stat); err != nil {
		t.Fatal(err)
	}
	return stat.Cache
}

// awaitProgress returns when each client has made n more writes.
func awaitProgress(t *testing.T, c *harness.Cluster, clients []*rig.Client, n int64) {
	t.Helper()
	more := rig.Counter(clients)
	c.Until("more writes", func(context.Context) error {
		rig.Failed(t, clients)
		return more(n)
	})
}

// TestCacheUnderKills kills three nodes in turn, so also the client's gateway and the holders
// of a push. In between, the disk gets a snapshot and its caching is switched off and on.
func TestCacheUnderKills(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{Nodes: 4, Args: rig.WithCache()})
	c.Format(3)
	clients, stop := rig.NewClients(t, c, rig.Seed(t), 32<<20)[1:], make(chan struct{})
	clients[0].Start(t.Context(), t, stop)
	awaitProgress(t, c, clients, 3000)
	if got := cacheOf(t, c, c.Nodes[1]); got.Hits == 0 {
		t.Errorf("the gateway's cache has served nothing: %+v", got)
	}
	for _, n := range c.Nodes[:3] {
		n.Kill()
		awaitProgress(t, c, clients, 500)
		n.Start()
		c.WaitRecovered()
		for _, command := range []string{"vdi snapshot back", "vdi cache off back", "vdi cache on back"} {
			c.Dog(strings.Fields(command)...)
			awaitProgress(t, c, clients, 200)
		}
	}
	close(stop)
	rig.Finish(t, clients)
	clients[0].Verify(t, c, false)
}

// TestCacheOutlivesSIGKILL kills a gateway while its cache holds a write of an NBD client.
func TestCacheOutlivesSIGKILL(t *testing.T) {
	t.Parallel()
	c := rig.NBDCluster(t, 3, 3, rig.WithCache()...)
	c.Dog("vdi", "create", "-P", "vol", "4M")
	gateway, want := c.Nodes[0], load.Noise(10000)
	if err := rig.DialNBD(t, gateway, "vol").WriteAt(t.Context(), want, 0); err != nil {
		t.Fatal(err)
	}
	if got := cacheOf(t, c, gateway); got.Used == 0 {
		t.Fatalf("the write has passed the cache: %+v", got)
	}
	gateway.Kill()
	gateway.Start()
	c.WaitRecovered()
	if err := rig.DialNBD(t, gateway, "vol").Flush(t.Context()); err != nil {
		t.Errorf("flush: %v", err)
	}
	if c.DogAt(c.Nodes[1], nil, "vdi", "read", "vol", "0", "10000") != string(want) {
		t.Error("the write is lost")
	}
}

// TestCacheLossOfPower takes the power from all stores and caches under load.
func TestCacheLossOfPower(t *testing.T) {
	t.Parallel()
	seed := rig.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 2))
	disks, dirs := rig.NewDrives(t, 3)
	c := harness.Start(t, harness.Config{Dirs: dirs, Args: rig.WithCache()})
	c.Format(3)
	clients := rig.NewClients(t, c, seed, 8<<20)[1:]
	for round := range uint64(4) {
		rig.RunFor(t, c, clients, time.Duration(300+rng.IntN(500))*time.Millisecond)
		for _, d := range disks {
			d.Cut(round % 2 * rng.Uint64())
		}
		c.StartAll()
		c.WaitRecovered()
		clients[0].Verify(t, c, true)
	}
}

// TestCacheDiskFails lets the disk of a cache fill up, or return errors, under load.
func TestCacheDiskFails(t *testing.T) {
	for name, flags := range map[string]uintptr{"full": 0, "read-only at the start": syscall.MS_RDONLY} {
		t.Run(name, func(t *testing.T) {
			tier.NeedRoot(t, "mount a small disk")
			dir := t.TempDir()
			if err := syscall.Mount("tmpfs", dir, "tmpfs", flags, "size=2m"); err != nil {
				tier.Skip(t, tier.Machine, "cannot mount a small disk: %v", err)
			}
			t.Cleanup(func() { syscall.Unmount(dir, syscall.MNT_DETACH) })
			if n := loadFailingCache(t, dir, func() {}).FailedFlushes(); n != 0 {
				t.Errorf("%d flushes have failed", n)
			}
		})
	}
	t.Run("broken", func(t *testing.T) {
		disks, dirs := rig.NewDrives(t, 1)
		rig.NoError(t, os.MkdirAll(dirs[0], 0o750))
		loadFailingCache(t, dirs[0], func() { disks[0].Cut(0) })
	})
}

func loadFailingCache(t *testing.T, dir string, fault func()) *load.Load {
	c := harness.New(t, harness.Config{})
	c.Nodes[1].Args = slices.Concat(c.Nodes[1].Args, []string{"-w", "size=16M,dir=" + dir})
	for _, n := range c.Nodes {
		n.Start()
		c.WaitJoined()
	}
	c.Format(3)
	clients, stop := rig.NewClients(t, c, rig.Seed(t), 8<<20)[1:], make(chan struct{})
	clients[0].Start(t.Context(), t, stop)
	awaitProgress(t, c, clients, 200)
	fault()
	awaitProgress(t, c, clients, 2000)
	close(stop)
	rig.Finish(t, clients)
	clients[0].Verify(t, c, false)
	if got := c.RunDog(c.Nodes[0], nil, "cluster", "health"); got.Code != 1 || !strings.Contains(got.Stdout, "object cache") {
		t.Errorf("dog cluster health: %+v", got)
	}
	return clients[0].Load
}

// TestCacheModesOfQEMU cuts the power of all nodes while QEMU has its disk open. Only the
// modes that send the flag CACHE may use the cache, and only writeback needs a flush.
func TestCacheModesOfQEMU(t *testing.T) {
	qemu := harness.FromEnv(t, "QEMU_IO_SHEEPDOG")
	disks, dirs := rig.NewDrives(t, 3)
	c := harness.Start(t, harness.Config{Dirs: dirs, Args: rig.WithCache()})
	c.Format(3)
	for mode, cached := range map[string]bool{"writeback": true, "writethrough": true, "none": false, "directsync": false} {
		c.Dog("vdi", "create", "-P", mode, "4M")
		url, args := rig.NativeURLs(c, mode)["tcp"], []string{"-f", "raw", "-t", mode, "-c", "write -P 7 0 64k"}
		if mode == "writeback" {
			args = append(args, "-c", "flush")
		}
		cmd := exec.Command("stdbuf", slices.Concat([]string{"-oL", qemu}, args, []string{"-c", "length", "-c", "sleep 60000", url})...)
		out, err := cmd.StdoutPipe()
		if err = cmp.Or(err, harness.Spawn(cmd)); err != nil {
			t.Fatal(err)
		}
		for lines := bufio.NewScanner(out); lines.Scan() && lines.Text() != "4 MiB"; {
			t.Logf("%s: %s", mode, lines.Text())
		}
		if got := cacheOf(t, c, c.Nodes[0]); got.Used > 0 != cached || got.Dirty != 0 {
			t.Errorf("cache=%s: the cache has %+v", mode, got)
		}
		c.Kill()
		harness.KillGroup(cmd)
		cmd.Wait()
		for _, d := range disks {
			d.Cut(0)
		}
		c.StartAll()
		c.WaitRecovered()
		rig.QEMUIO(t, qemu, url, "read -P 7 0 64k")
		c.Dog("vdi", "cache", "purge")
	}
}

// crashedGuest kills a guest and all sheep while the guest syncs one file after the other.
// boot has the guest check every acknowledged file, and returns the state of the cache.
func crashedGuest(t *testing.T, nodes int, redundancy string) (boot func() admin.Cache) {
	g := rig.NewGuest(t)
	c, ports := rig.GuestClusterWith(t, harness.Config{Nodes: nodes, Args: []string{"-w", "size=256M"}}, redundancy)
	args := []string{"--nbd", ports[0], "--export", "vol", "--fs", "ext4", "--kb", "64"}
	got := g.Run(append(args, "--stage", "ack", "--files", "500", "--kill-after", "40")...)
	c.Kill()
	n := regexp.MustCompile(`ACKED=(\d+)`).FindStringSubmatch(got)
	if n == nil {
		t.Fatalf("the guest acknowledged nothing:\n%s", got)
	}
	c.StartAll()
	c.Until("a flush that reports no loss", func(ctx context.Context) error { // the next guest must not hear of it
		dev, err := nbdclient.Dial(ctx, "127.0.0.1:"+ports[0], "vol")
		if err != nil {
			return err
		}
		defer dev.Close()
		return errors.Join(dev.Flush(ctx), dev.Flush(ctx))
	})
	return func() admin.Cache {
		g.Run(append(args, "--stage", "acked", "--acked", n[1])...)
		return cacheOf(t, c, c.Nodes[0])
	}
}

func TestCacheUnderAGuest(t *testing.T) {
	t.Parallel()
	t.Run("3 copies", func(t *testing.T) {
		boot := crashedGuest(t, 3, "3")
		first, second := boot(), boot()
		hits, misses := second.Hits-first.Hits, second.Misses-first.Misses
		t.Logf("first boot: %d hits, %d misses; second boot: %d hits, %d misses", first.Hits, first.Misses, hits, misses)
		if hits < 9*misses || misses >= first.Misses {
			t.Error("the second boot does not read from the cache")
		}
	})
	t.Run("4:2", func(t *testing.T) { crashedGuest(t, 6, "4:2")() })
}

func TestSheepfsUsesTheCacheOnRequest(t *testing.T) {
	c := harness.Start(t, harness.Config{Args: rig.WithCache()})
	c.Format(3)
	c.Dog("vdi", "create", "-P", "vol", "4M")
	m := rig.MountSheepfs(t, c, c.Nodes[0])
	if err := os.WriteFile(filepath.Join(m.Dir, "vdi/mount"), []byte("vol\n"), 0); err != nil {
		t.Fatal(err)
	}
	f, err := os.OpenFile(filepath.Join(m.Dir, "volume/vol"), os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for _, setting := range []string{"0", "1"} {
		set := os.WriteFile(filepath.Join(m.Dir, "config/object_cache"), []byte(setting+"\n"), 0)
		_, wrote := f.WriteAt(load.Noise(4096), 0)
		_, read := f.ReadAt(make([]byte, 4096), 0)
		if err := errors.Join(set, wrote, read, f.Sync()); err != nil {
			t.Fatal(err)
		}
		if got, on := cacheOf(t, c, c.Nodes[0]), setting == "1"; got.Hits > 0 != on || got.Used > 0 != on || got.Dirty != 0 {
			t.Errorf("object_cache %s: the cache has %+v", setting, got)
		}
	}
}
