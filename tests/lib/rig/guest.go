package rig

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/tier"
)

// AwaitConsole waits until a console is ok. It allows for an emulator on a busy machine.
func AwaitConsole(t *testing.T, what string, console func() string, ok func(string) bool) {
	t.Helper()
	for deadline := time.Now().Add(5 * time.Minute); !ok(console()); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("waited in vain for %s:\n%s", what, console())
		}
	}
}

// A Guest is a machine to boot.
type Guest struct {
	T     *testing.T
	Suite string // of Debian, whose kernel it boots; empty means that of this machine
}

// NewestKernel is the suite of Debian that has the newest kernel.
const NewestKernel = "sid"

// NewGuest builds the image that guests boot from, unless that was done before.
// An emulated guest occupies a processor for minutes, so guests run only in make nightly.
func NewGuest(t *testing.T) Guest {
	t.Helper()
	return newGuestOf(t, "")
}

// newGuestOf is NewGuest with the kernel of a suite.
func newGuestOf(t *testing.T, suite string) Guest {
	t.Helper()
	tier.NightlyOnly(t)
	if runtime.GOARCH != "amd64" {
		tier.Skip(t, tier.Machine, "the guest is made of packages for amd64")
	}
	harness.Need(t, "qemu-system-x86_64", "apt-get", "dpkg-deb", "python3")
	g := Guest{t, suite}
	if out, err := g.Command("build-initramfs.sh").CombinedOutput(); err != nil {
		t.Fatalf("build the guest: %v\n%s", err, out)
	}
	return g
}

// OnBothKernels runs a test with the kernel of this machine's Debian, and then with the newest one.
func OnBothKernels(t *testing.T, test func(*testing.T, Guest)) {
	tier.NightlyOnly(t)
	t.Run("stable", func(t *testing.T) { test(t, NewGuest(t)) })
	t.Run("newest", func(t *testing.T) { test(t, newGuestOf(t, NewestKernel)) })
}

// Command returns the command that runs a script of tests/guest.
func (g Guest) Command(script string, args ...string) *exec.Cmd {
	root, err := harness.Root()
	if err != nil {
		g.T.Fatal(err)
	}
	cmd := exec.CommandContext(g.T.Context(), filepath.Join(root, "tests/guest", script), args...)
	cmd.Env = append(os.Environ(), "GUEST_SUITE="+g.Suite)
	return cmd
}

// Boot starts a guest and returns what its console shows from then on, and a
// function that waits until the guest has switched itself off. The test ends if
// that takes too long or the guest is not content.
func (g Guest) Boot(args ...string) (console func() string, wait func() string) {
	g.T.Helper()
	log := filepath.Join(g.T.TempDir(), "console")
	cmd := g.Command("run-guest.sh", append([]string{"--log", log, "--timeout", "150"}, args...)...)
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) } // lets the script end the emulator
	started := time.Now()
	if err := harness.Spawn(cmd); err != nil {
		g.T.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- cmd.Wait() }()
	g.T.Cleanup(func() { harness.KillGroup(cmd) })
	console = func() string {
		b, _ := os.ReadFile(log) // there is none before the guest has started
		return strings.ReplaceAll(string(b), "\r", "")
	}
	wait = func() string {
		g.T.Helper()
		if err := <-done; err != nil {
			g.T.Fatalf("guest %q: %v\n%s", args, err, out.String())
		}
		g.T.Logf("guest %q: %v\n%s", args, time.Since(started).Round(time.Second), out.String())
		return out.String()
	}
	return console, wait
}

// Run boots a guest and returns its console when it has switched itself off.
func (g Guest) Run(args ...string) string {
	g.T.Helper()
	_, wait := g.Boot(args...)
	return wait()
}

// GuestClusterWith starts a cluster with NBD over TCP. It returns the NBD port of each node.
func GuestClusterWith(t *testing.T, cfg harness.Config, redundancy string) (*harness.Cluster, []string) {
	t.Helper()
	c := harness.New(t, cfg)
	var ports []string
	for _, n := range c.Nodes {
		p := harness.FreePort(t)
		n.Args = append(n.Args[:len(n.Args):len(n.Args)], "--nbd", p.String())
		ports = append(ports, strconv.Itoa(p.Number))
	}
	for _, n := range c.Nodes {
		n.Start()
		c.WaitJoined()
	}
	c.Format(3)
	c.Dog("vdi", "create", "-c", redundancy, "vol", "512M")
	return c, ports
}

// Script returns the path of a copy of a script under the name that guests
// start it by.
func (g Guest) Script(name string) string {
	g.T.Helper()
	root, err := harness.Root()
	if err != nil {
		g.T.Fatal(err)
	}
	b, err := os.ReadFile(filepath.Join(root, "tests/guest", name))
	if err != nil {
		g.T.Fatal(err)
	}
	path := filepath.Join(g.T.TempDir(), "run.sh")
	if err := os.WriteFile(path, b, 0o755); err != nil {
		g.T.Fatal(err)
	}
	return path
}

// VhostSocket returns the vhost-user socket of the volume "vol" at a node.
func VhostSocket(n *harness.Node) string { return filepath.Join(n.Dir, "vhost", "vol.sock") }

// AwaitSocket waits until a socket exists.
func AwaitSocket(c *harness.Cluster, path string) {
	c.Until(path, func(context.Context) error {
		_, err := os.Stat(path)
		return err
	})
}

// MigratableMemory is no multiple of 256 KiB, as a precaution. Some versions of QEMU's
// software emulation can miss the processors' own writes while they migrate such a multiple.
const MigratableMemory = "262152K"
