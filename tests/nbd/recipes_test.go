package nbd_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
)

// These tests follow the recipes of docs/guides/nbd.md and docs/guides/encryption.md.

// startMachine starts a machine whose disk is the raw node "disk" over an export of n.
func startMachine(t *testing.T, n *harness.Node, export string) *rig.Monitor {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), rig.Timeout)
	cmd := exec.CommandContext(ctx, harness.Need(t, "qemu-system-x86_64")[0], "-nodefaults", "-display", "none", "-m", "16", "-qmp", "stdio",
		"-blockdev", nbdNode(n, "nbd0", export), "-blockdev", "driver=raw,node-name=disk,file=nbd0,discard=unmap",
		"-device", "virtio-blk-pci,drive=disk,id=vda")
	cmd.Stderr = t.Output()
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	t.Cleanup(func() { cancel(); cmd.Wait() })
	if err := errors.Join(inErr, outErr, harness.Spawn(cmd)); err != nil {
		t.Fatal(err)
	}
	return rig.NewMonitor(t, in, out)
}

func nbdNode(n *harness.Node, name, export string) string {
	return fmt.Sprintf(`{"driver":"nbd","node-name":%q,"export":%q,"discard":"unmap","server":{"type":"unix","path":%q}}`, name, export, rig.NBDSocket(n))
}

func TestTheDiskOfARunningMachineGrows(t *testing.T) {
	t.Parallel()
	c := rig.NBDCluster(t, 1, 1)
	c.Dog("cluster", "lock", "on")
	c.Dog("vdi", "create", "vol", "16M")
	m := startMachine(t, c.Nodes[0], "vol")
	c.Dog("vdi", "resize", "vol", "32M")
	const resize = `{"node-name":"disk","size":33554432}`
	if _, failure := m.Try("block_resize", resize); failure == nil {
		t.Error("block_resize alone works now: simplify docs/guides/nbd.md")
	}
	m.Must("blockdev-add", nbdNode(c.Nodes[0], "nbd1", "vol"))
	m.Must("blockdev-reopen", `{"options":[{"driver":"raw","node-name":"disk","file":"nbd1","discard":"unmap"}]}`)
	m.Must("block_resize", resize)
	m.Must("blockdev-del", `{"node-name":"nbd0"}`)
	m.Must("human-monitor-command", `{"command-line":"qemu-io -d vda/virtio-backend \"write -q -P 120 31M 512\""}`)
	if got := c.Dog("vdi", "read", "vol", "31M", "3"); got != "xxx" {
		t.Errorf("the new part of the disk has %q", got)
	}
}

func TestAMirrorJobKeepsItsTargetThin(t *testing.T) {
	t.Parallel()
	c := rig.NBDCluster(t, 1, 1)
	c.Dog("vdi", "create", "vol", "32M")
	c.DogAt(c.Nodes[0], []byte("wool"), "vdi", "write", "vol", "8M")
	m := startMachine(t, c.Nodes[0], "vol")
	for _, job := range []struct{ name, event, used string }{
		{"backup", "BLOCK_JOB_COMPLETED", "33554432"},
		{"mirror", "BLOCK_JOB_READY", "4194304"},
	} {
		c.Dog("vdi", "create", job.name, "32M")
		m.Must("blockdev-add", nbdNode(c.Nodes[0], job.name, job.name))
		m.Must("blockdev-"+job.name, fmt.Sprintf(`{"job-id":"%s-job","device":"disk","target":%[1]q,"sync":"full"}`, job.name))
		m.Await(job.event)
		used, data := strings.Fields(c.Dog("vdi", "list", "-r", job.name))[4], c.Dog("vdi", "read", job.name, "8M", "4")
		if used != job.used || data != "wool" {
			t.Errorf("the %s has %q and uses %s bytes, want %s", job.name, data, used, job.used)
		}
	}
}

func TestADiskTakesAnImageOfItsOddSize(t *testing.T) {
	t.Parallel()
	c := rig.NBDCluster(t, 1, 1)
	image := filepath.Join(c.Dir, "image")
	for i, command := range []string{"create", "resize"} {
		size := 1000 * (i + 1)
		if err := os.WriteFile(image, bytes.Repeat([]byte("x"), size), 0o600); err != nil {
			t.Fatal(err)
		}
		c.Dog("vdi", command, "vol", fmt.Sprint(size))
		rig.Tool(t, "qemu-img", "convert", "-n", "-f", "raw", "-O", "raw", image, rig.NBDURI(c.Nodes[0], "vol"))
		if got, want := len(c.Dog("vdi", "read", "vol")), 1024*(i+1); got != want {
			t.Errorf("vdi %s %d: the disk has %d bytes, want %d", command, size, got, want)
		}
	}
}

func TestLUKSKeepsPlainTextOffTheNodes(t *testing.T) {
	t.Parallel()
	c := rig.NBDCluster(t, 2, 2)
	const secret = "the shepherd's diary; "
	image, key := filepath.Join(t.TempDir(), "image"), filepath.Join(t.TempDir(), "key")
	if err := errors.Join(os.WriteFile(image, bytes.Repeat([]byte(secret), 4096), 0o600), os.WriteFile(key, []byte("baa"), 0o600)); err != nil {
		t.Fatal(err)
	}
	object := "--object=secret,id=key,file=" + key
	luks := func(n *harness.Node, export string) string {
		return "driver=luks,key-secret=key,file.driver=nbd,file.server.type=unix,file.server.path=" + rig.NBDSocket(n) + ",file.export=" + export
	}
	c.Dog("vdi", "create", "vault", "8M")
	c.Until("QEMU has measured its key derivation", func(context.Context) error { // which fails at times on a busy machine
		out, err := exec.CommandContext(t.Context(), harness.Need(t, "qemu-img")[0], "create", object, "-f", "luks", "-o", "key-secret=key,iter-time=10",
			rig.NBDURI(c.Nodes[0], "vault"), "0").CombinedOutput()
		if err != nil && !bytes.Contains(out, []byte("CPU usage")) {
			t.Fatalf("qemu-img create: %v\n%s", err, out)
		}
		return err
	})
	rig.Tool(t, "qemu-img", "convert", object, "-n", "--target-image-opts", image, luks(c.Nodes[0], "vault"))
	c.Dog("vdi", "snapshot", "-s", "one", "vault")
	c.Dog("vdi", "clone", "-s", "one", "vault", "clone")
	c.Nodes[0].Stop()
	c.WaitRecovered()

	n := c.Nodes[1]
	rig.Tool(t, "qemu-img", "convert", object, "--image-opts", luks(n, "clone"), image+".back")
	if got, _ := os.ReadFile(image + ".back"); bytes.Count(got, []byte(secret)) != 4096 {
		t.Error("the clone does not decrypt to the image")
	}
	out, _ := exec.Command("qemu-io", "--object=secret,id=key,data=moo", "--image-opts", luks(n, "vault"), "-c", "read 0 512").CombinedOutput()
	if !bytes.Contains(out, []byte("Invalid password")) {
		t.Errorf("with a wrong key: %s", out)
	}
	stored := func() bool { return exec.Command("grep", "-rqF", secret, c.Nodes[0].Dir, n.Dir).Run() == nil }
	if stored() {
		t.Error("a store has the plain text")
	}
	c.Dog("vdi", "create", "plain", "4M")
	c.DogAt(n, []byte(secret), "vdi", "write", "plain")
	if n.Stop(); !stored() {
		t.Error("the search misses the text of a plain disk, too")
	}
}
