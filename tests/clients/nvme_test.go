package clients_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
)

const (
	guestNQN     = "nqn.2014-08.org.nvmexpress:uuid:11111111-2222-4333-8444-555555555555"
	hostSecret   = "DHHC-1:01:aGhoaGhoaGhoaGhoaGhoaGhoaGhoaGhoaGhoaGhoaGicgrbe:"
	targetSecret = "DHHC-1:00:dHR0dHR0dHR0dHR0dHR0dHR0dHR0dHR0dHR0dHR0dHR0dHR0dHR0dHR0dHR0dHR0gYF0kg==:"
)

// TestNVMeGuest has Linux write and check files over two paths, while each of their sheep is
// killed, frozen and restarted, and while the volume gets a snapshot and grows.
func TestNVMeGuest(t *testing.T) {
	t.Parallel()
	g, c := rig.NewGuest(t), harness.New(t, harness.Config{})
	var ports []int
	var serve, prove []string
	if os.Getenv("GUEST_NVME_AUTH") == "1" { // the kernel of Debian 12 is built without authentication
		file := filepath.Join(t.TempDir(), "secrets")
		rig.NoError(t, os.WriteFile(file, []byte(guestNQN+" "+hostSecret+" "+targetSecret), 0o600))
		serve, prove = []string{"--nvme-secrets", file}, []string{"--arg", "secret=" + hostSecret, "--arg", "target=" + targetSecret}
	}
	for _, n := range c.Nodes {
		p := harness.FreePort(t)
		n.Args, ports = slices.Concat(n.Args, serve, []string{"--nvme", p.String()}), append(ports, p.Number)
		n.Start()
		c.WaitJoined()
	}
	c.Format(3)
	c.Dog("cluster", "lock", "on")
	c.Dog("vdi", "create", "vol", "256M")
	console, wait := g.Boot(append(prove, "--net", "--timeout", "600", "--stage", "extra", "--extra", g.Script("nvme.sh"), "--files", "4", "--kb", "64",
		"--arg", fmt.Sprint("first=", ports[0]), "--arg", fmt.Sprint("second=", ports[1]))...)
	await := func(after, paths string) {
		t.Helper()
		seen, began := len(console()), time.Now()
		rig.AwaitConsole(t, "the guest after "+after, console, func(all string) bool {
			if strings.Contains(all, "GUEST-RESULT") || strings.Contains(all, "Kernel panic") {
				t.Fatalf("the guest does not go on after %s:\n%s", after, all)
			}
			return strings.Count(all[seen:], "GUEST-ROUND with "+paths) >= 2
		})
		t.Logf("two rounds after %s: %v", after, time.Since(began).Round(100*time.Millisecond))
	}
	writer := func() *harness.Node { // the one whose path has claimed the volume
		if strings.Contains(c.Dog("vdi", "attachments"), c.Nodes[0].Addr()) {
			return c.Nodes[0]
		}
		return c.Nodes[1]
	}

	await("the boot", "two paths")
	for _, end := range []struct {
		what string
		do   func(*harness.Node)
	}{
		{"a crash", (*harness.Node).Kill},
		{"a stop", (*harness.Node).Stop},
		{"a freeze", func(n *harness.Node) { rig.NoError(t, n.Signal(syscall.SIGSTOP)) }},
	} {
		n := writer()
		end.do(n)
		await(end.what, "one path")
		if n.Alive() {
			rig.NoError(t, n.Signal(syscall.SIGCONT)) // it may still have commands of the host
		} else {
			n.Start()
		}
		await("the return", "two paths")
		c.WaitRecovered()
	}

	c.Dog("vdi", "snapshot", "-s", "before", "vol")
	c.Dog("vdi", "resize", "vol", "320M")
	if got := wait(); !strings.Contains(got, "grown to 335544320 bytes") {
		t.Errorf("the guest does not see the new size:\n%s", got)
	}
	if got := c.Dog("vdi", "attachments"); strings.Contains(got, "nvme") {
		t.Errorf("the host is attached after it has disconnected:\n%s", got)
	}
	if got := c.Dog("vdi", "read", "vol", "0", "512"); !strings.HasPrefix(got, "written over NVMe") {
		t.Errorf("dog reads %q", got)
	}
	c.Check("vol")
}
