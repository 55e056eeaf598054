package clients_test

import (
	"bytes"
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
)

// These tests need a QEMU of version 6.0 or older, built with its sheepdog
// driver, which no distribution ships any more.

func TestQEMUImg(t *testing.T) {
	qemu := harness.FromEnv(t, "QEMU_IMG_SHEEPDOG")
	seed := rig.Seed(t)
	first, second := rig.FileSystem(t, seed, 64<<20), rig.FileSystem(t, seed+1, 64<<20)
	for _, transport := range []string{"tcp", "unix"} {
		t.Run(transport, func(t *testing.T) {
			c := harness.Start(t, harness.Config{})
			c.Format(3)
			url, clone := rig.NativeURLs(c, "vol")[transport], rig.NativeURLs(c, "clone")[transport]
			img := func(args ...string) string { t.Helper(); return rig.QEMUImg(t, qemu, args...) }

			img("create", "-f", "raw", url, "64M")
			img("convert", "-n", "-f", "raw", "-O", "raw", first, url)
			img("compare", "-f", "raw", "-F", "raw", first, url)
			img("snapshot", "-c", "one", url)
			if got := img("snapshot", "-l", url); !strings.Contains(got, "one") {
				t.Errorf("qemu-img snapshot -l says\n%s", got)
			}
			img("convert", "-n", "-f", "raw", "-O", "raw", second, url)
			img("compare", "-f", "raw", "-F", "raw", second, url)
			img("compare", "-f", "raw", "-F", "raw", first, url+"#one")
			rig.WantSameFiles(t, "the snapshot", first, c.DogAt(c.Nodes[1], nil, "vdi", "read", "-s", "one", "vol"))

			c.Dog("vdi", "clone", "-s", "one", "vol", "clone")
			img("compare", "-f", "raw", "-F", "raw", first, clone)
			img("convert", "-n", "-f", "raw", "-O", "raw", second, clone)
			img("compare", "-f", "raw", "-F", "raw", second, clone)
			img("compare", "-f", "raw", "-F", "raw", first, url+"#one")

			img("snapshot", "-a", "one", url)
			img("compare", "-f", "raw", "-F", "raw", first, url)
			img("resize", "-f", "raw", url, "128M")
			if got := img("info", url); !strings.Contains(got, "128 MiB") {
				t.Errorf("after a resize qemu-img info says\n%s", got)
			}
			for _, name := range []string{"vol", "clone"} {
				c.Check(name)
			}
		})
	}
}

func TestQEMUImgRedundancy(t *testing.T) {
	qemu := harness.FromEnv(t, "QEMU_IMG_SHEEPDOG")
	c := harness.Start(t, harness.Config{})
	c.Format(3)
	url := rig.NativeURLs(c, "vol")["tcp"]
	rig.QEMUImg(t, qemu, "create", "-f", "raw", "-o", "redundancy=2", url, "64M")
	if got := strings.Fields(c.Dog("vdi", "list", "-r", "vol")); len(got) < 9 || got[8] != "2" && got[7] != "2" {
		t.Errorf("dog vdi list says %q, want 2 copies", got)
	}
}

func TestQEMUImgMakesACodedDisk(t *testing.T) {
	qemu := harness.FromEnv(t, "QEMU_IMG_SHEEPDOG")
	c := harness.Start(t, harness.Config{Nodes: 6})
	c.Format(3)
	url, image := rig.NativeURLs(c, "vol")["tcp"], rig.FileSystem(t, rig.Seed(t), 64<<20)
	rig.QEMUImg(t, qemu, "create", "-f", "raw", "-o", "redundancy=4:2", url, "64M")
	rig.QEMUImg(t, qemu, "convert", "-n", "-f", "raw", "-O", "raw", image, url)
	rig.QEMUImg(t, qemu, "snapshot", "-c", "one", url)
	if got := c.Dog("vdi", "list", "-r"); strings.Count(got, " 4:2 ") != 2 {
		t.Errorf("the disk and its snapshot should have 4:2:\n%s", got)
	}
	c.Check("vol")
	c.Nodes[1].Kill()
	c.Nodes[2].Kill()
	rig.QEMUImg(t, qemu, "compare", "-f", "raw", "-F", "raw", image, url)
}

func TestQEMUIO(t *testing.T) {
	img, qio := harness.FromEnv(t, "QEMU_IMG_SHEEPDOG"), harness.FromEnv(t, "QEMU_IO_SHEEPDOG")
	c := harness.Start(t, harness.Config{})
	c.Format(3)
	url := rig.NativeURLs(c, "vol")["tcp"]
	rig.QEMUImg(t, img, "create", "-f", "raw", url, "64M")
	rig.QEMUIO(t, qio, url,
		"write -P 0xaa 1M 10M", "write -P 0xbb 3M 4k", "flush",
		"read -P 0xaa 1M 2M", "read -P 0xbb 3M 4k", "read -P 0 0 1M", "read -P 0xaa 3149824 1M")
	rig.QEMUIO(t, qio, url,
		"aio_write -P 1 20M 64k", "aio_write -P 2 20544k 64k", "aio_write -P 3 24M 3M", "aio_flush",
		"read -P 1 20M 64k", "read -P 2 20544k 64k", "read -P 3 24M 3M")
	rig.QEMUIO(t, qio, url, "discard 4M 4M", "read -P 0 4M 4M", "read -P 0xaa 8M 2M", "write -z 8M 1M", "read -P 0 8M 1M")
	rig.QEMUIO(t, qio, rig.NativeURLs(c, "vol")["unix"], "read -P 0 4M 4M", "read -P 0xaa 1M 2M")

	c.Dog("vdi", "snapshot", "-s", "one", "vol")
	rig.QEMUIO(t, qio, url, "write -P 0xcc 1M 1M", "read -P 0xcc 1M 1M", "read -P 0xaa 2M 1M")
	rig.QEMUIO(t, qio, url+"#one", "read -P 0xaa 1M 1M")
	c.Nodes[2].Kill()
	rig.QEMUIO(t, qio, url, "read -P 0xcc 1M 1M", "write -P 0xdd 40M 1M", "read -P 0xdd 40M 1M")
	c.Nodes[2].Start()
	c.WaitRecovered()
	c.Check("vol")
}

// TestQEMUSavesAMachine saves and loads the state of a virtual machine.
func TestQEMUSavesAMachine(t *testing.T) {
	qemu := harness.FromEnv(t, "QEMU_SYSTEM_SHEEPDOG")
	c := harness.Start(t, harness.Config{})
	c.Format(3)
	c.Dog("vdi", "create", "vol", "64M")
	machine := func(commands ...string) string {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), qemu, "-accel", "tcg", "-m", "64", "-nodefaults", "-display", "none", "-S",
			"-monitor", "stdio", "-drive", "file="+rig.NativeURLs(c, "vol")["tcp"]+",format=raw,if=virtio")
		cmd.Stdin = strings.NewReader(strings.Join(append(commands, "quit", ""), "\n"))
		var out bytes.Buffer
		cmd.Stdout, cmd.Stderr = &out, &out
		if err := cmd.Run(); err != nil {
			t.Fatalf("qemu %q: %v\n%s", commands, err, out.String())
		}
		if strings.Contains(out.String(), "Error") {
			t.Fatalf("qemu %q:\n%s", commands, out.String())
		}
		return out.String()
	}
	machine("savevm asleep")
	if got := machine("info snapshots"); !strings.Contains(got, "asleep") {
		t.Errorf("info snapshots says\n%s", got)
	}
	machine("loadvm asleep", "info status")
}

// TestQEMUWritesWhileSnapshotsAreTaken has QEMU write to many objects at once while dog
// takes snapshots. QEMU learns of each by an answer, in the middle of its writes.
func TestQEMUWritesWhileSnapshotsAreTaken(t *testing.T) {
	qio := harness.FromEnv(t, "QEMU_IO_SHEEPDOG")
	c := harness.Start(t, harness.Config{})
	c.Format(3)
	c.Dog("vdi", "create", "vol", "256M")
	const objects, rounds = 64, 60
	var commands, reads []string
	for round := range rounds {
		for i := range objects {
			commands = append(commands, fmt.Sprintf("aio_write -P %d %dM 4k", round+1, 4*i))
		}
		commands = append(commands, "aio_flush")
	}
	for i := range objects {
		reads = append(reads, fmt.Sprintf("read -P %d %dM 4k", rounds, 4*i))
	}
	stop, taken := make(chan struct{}), make(chan int)
	go func() {
		n := 0
		defer func() { taken <- n }()
		for ; ; n++ {
			select {
			case <-stop:
				return
			default:
				c.DogAt(c.Nodes[n%3], nil, "vdi", "snapshot", "-s", fmt.Sprint("s", n), "vol")
			}
		}
	}()
	rig.QEMUIO(t, qio, rig.NativeURLs(c, "vol")["tcp"], append(commands, reads...)...)
	close(stop)
	t.Logf("%d snapshots were taken", <-taken)
	rig.QEMUIO(t, qio, rig.NativeURLs(c, "vol")["tcp"], reads...)
	c.Check("vol")
}

// TestQEMUDiscardsAfterASnapshot takes snapshots under a QEMU that has the disk open, and
// that does not write before it discards, as a guest that formats its disk.
func TestQEMUDiscardsAfterASnapshot(t *testing.T) {
	qio := harness.FromEnv(t, "QEMU_IO_SHEEPDOG")
	c := harness.Start(t, harness.Config{})
	c.Format(3)
	c.Dog("vdi", "create", "vol", "32M")
	url := rig.NativeURLs(c, "vol")["tcp"]
	disk := rig.OpenQEMUIO(t, qio, url)
	disk.Do("write -P 1 0 32M")
	for i, tag := range []string{"one", "two"} {
		c.Dog("vdi", "snapshot", "-s", tag, "vol")
		disk.Do(fmt.Sprintf("discard %dM 8M", 8*i))
		disk.Do(fmt.Sprintf("read -P 0 0 %dM", 8*(i+1)))
	}
	rig.QEMUIO(t, qio, url+"#one", "read -P 1 0 32M")
	rig.QEMUIO(t, qio, url+"#two", "read -P 0 0 8M", "read -P 1 8M 24M")
	rig.QEMUIO(t, qio, url, "read -P 0 0 16M", "read -P 1 16M 16M")
	c.Check("vol")
}
