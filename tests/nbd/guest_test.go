package nbd_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
)

// These tests boot a Linux kernel in an emulator and let it use disks: with its
// own NBD client, or as disks of the emulated machine. See guest/README.md.

// guestCluster starts three sheep that export the disk vol at ports of
// 127.0.0.1, which guests reach.
func guestCluster(t *testing.T) (*harness.Cluster, []string) {
	t.Helper()
	return rig.GuestClusterWith(t, harness.Config{}, "3")
}

// TestKernelClient lets Linux's own NBD client work with a file system over four
// connections, attach it again, and read what it wrote.
func TestKernelClient(t *testing.T) {
	t.Parallel()
	g := rig.NewGuest(t)
	c, ports := guestCluster(t)
	got := g.Run("--nbd", ports[0], "--export", "vol", "--conns", "4", "--fs", "ext4,xfs")
	limits := regexp.MustCompile(`536870912 bytes, block 4096, cache 'write back', fua 1, discard max [1-9]`)
	if !limits.MatchString(got) {
		t.Errorf("the kernel does not see a disk of 512 MiB with a write-back cache and discard:\n%s", got)
	}
	c.Check("vol")
}

// TestGuestLossOfPower kills the guest and all sheep while the guest writes
// files, each synced before the next. All that were must be there when it boots
// again. The NBD client is the kernel's, or QEMU of which the guest knows nothing.
func TestGuestLossOfPower(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name, fs string
		disk     func(port string) []string
		sees     string
	}{
		{"kernel", "ext4", func(port string) []string { return []string{"--nbd", port, "--export", "vol", "--conns", "4"} },
			`536870912 bytes, block 4096, cache 'write back', fua 1, discard max [1-9]`},
		{"QEMU", "xfs", func(port string) []string {
			return []string{"--drive", "file=nbd://127.0.0.1:" + port + "/vol,format=raw,cache=none,discard=unmap"}
		}, `536870912 bytes, cache 'write back', discard max [1-9]`},
	} {
		t.Run(test.name, func(t *testing.T) {
			g := rig.NewGuest(t)
			c, ports := guestCluster(t)
			args := append(test.disk(ports[0]), "--fs", test.fs, "--kb", "64")
			got := g.Run(append(args, "--stage", "ack", "--files", "500", "--kill-after", "40")...)
			c.Kill()
			n := regexp.MustCompile(`ACKED=(\d+)`).FindStringSubmatch(got)
			if n == nil || !regexp.MustCompile(test.sees).MatchString(got) {
				t.Fatalf("the guest acknowledged nothing, or does not see a disk with a write-back cache and discard:\n%s", got)
			}
			c.StartAll()
			g.Run(append(args, "--stage", "acked", "--acked", n[1])...)
			c.Check("vol")
		})
	}
}

// TestDogAttach runs dog in the guest. While a file system on the device that it
// attached is written to, the sheep that it is connected to is killed, and later
// the one that it is connected to then; the file system notices nothing. Then the
// disk is resized, and the mounted device grows.
func TestDogAttach(t *testing.T) {
	t.Parallel()
	g := rig.NewGuest(t)
	c, ports := guestCluster(t)
	c.Dog("vdi", "create", "other", "8M")
	const files = 80
	console, wait := g.Boot("--net", "--stage", "extra", "--extra", staticDog(t), "--extra", g.Script("dog.sh"),
		"--export", "vol", "--conns", "4", "--fs", "ext4", "--files", strconv.Itoa(files), "--kb", "64",
		"--arg", "ports="+strings.Join(ports, ","))
	seen := func(what string, ok func(console string) bool) {
		t.Helper()
		c.Until(what, func(context.Context) error {
			got := console()
			if strings.Contains(got, "GUEST-RESULT: FAIL") {
				t.Fatalf("the guest failed:\n%s", got)
			}
			if !ok(got) {
				return fmt.Errorf("the console shows\n%s", got)
			}
			return nil
		})
	}
	acknowledged := func(n int) {
		t.Helper()
		seen(fmt.Sprintf("%d files", n), func(got string) bool { return strings.Count(got, "GUEST-ACK") >= n })
	}
	for i, node := range c.Nodes[:2] {
		acknowledged(10 + 20*i)
		node.Kill()
		acknowledged(20 + 20*i) // over another node
		node.Start()
		c.WaitRecovered()
	}
	c.Dog("vdi", "resize", "vol", "640M")
	seen("the device without a monitor", func(got string) bool { return strings.Contains(got, "GUEST-ALONE") })
	c.Nodes[0].Kill()
	c.Nodes[0].Start()
	got := wait()
	c.WaitRecovered()
	if !strings.Contains(got, "536870912 bytes, cache 'write back', fua 1, discard max") {
		t.Errorf("the kernel does not see a disk of 512 MiB with a write-back cache and discard:\n%s", got)
	}
	c.Check("vol")
}

// staticDog returns a dog that needs no libraries, which the guest does not have.
func staticDog(t *testing.T) string {
	t.Helper()
	root, err := harness.Root()
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "dog")
	cmd := exec.Command("go", "build", "-o", path, "./cmd/dog")
	cmd.Dir = root
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build dog: %v\n%s", err, out)
	}
	return path
}
