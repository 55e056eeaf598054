package attachments_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"sheepdog/sheep/admin"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
)

// A site is a cluster of machines with the default settings: gossip, and locks. Each sheep
// has NBD over TCP and on a UNIX socket, and vhost-user.
type site struct {
	*harness.Hosts
	t *testing.T
}

// newSite makes machines and does not start their sheep.
func newSite(t *testing.T, machines int) site {
	t.Helper()
	harness.Need(t, "qemu-io", "nbdsh")
	network := netip.MustParsePrefix(harness.HostAddr(0) + "/24").Masked()
	h := harness.NewHosts(t, machines, rig.GossipArgs("--nbd", ":10809", "--nbd-insecure", "--clients", network.String()))
	for _, n := range h.Nodes {
		n.Args = append(n.Args, "--vhost-user-blk", filepath.Dir(rig.VhostSocket(n)))
	}
	return site{h, t}
}

// startSite starts three machines with three copies, and makes the disks.
func startSite(t *testing.T, disks ...string) site {
	t.Helper()
	s := newSite(t, 3)
	rig.FormWithDefaults(t, s.Hosts, 3)
	s.create(disks...)
	return s
}

func (s site) create(disks ...string) {
	s.t.Helper()
	for _, name := range disks {
		s.dog("vdi create " + name + " 16M")
	}
}

// sideBySide runs tests at once, whatever -parallel says. It is for tests that mostly wait.
func sideBySide(t *testing.T, tests map[string]func(*testing.T)) {
	var wg sync.WaitGroup
	for name, test := range tests {
		wg.Go(func() { t.Run(name, test) })
	}
	wg.Wait()
}

// dog runs dog on the last machine whose sheep runs.
func (s site) dog(line string) string {
	s.t.Helper()
	return s.Dog(slices.Max(s.Up()), nil, strings.Fields(line)...)
}

// tcpURI names a disk at the sheep of a machine.
func tcpURI(machine int, disk string) string {
	return fmt.Sprintf("nbd://%s/%s", harness.HostAddr(machine), disk)
}

// qemu opens a disk with QEMU's client on a machine. It waits for a sheep that restarts.
func (s site) qemu(machine int, uri string) *rig.OpenDisk {
	s.t.Helper()
	u, err := url.Parse(uri)
	rig.NoError(s.t, err)
	server := "server.type=inet,server.port=10809,server.host=" + u.Host
	if socket := u.Query().Get("socket"); socket != "" {
		server = "server.type=unix,server.path=" + socket
	}
	return rig.StartOpenDisk(s.t, "qemu-io> ", s.Program(machine, "qemu-io"), "-t", "writeback",
		"--image-opts", "driver=nbd,reconnect-delay=60,export="+u.Path[1:]+","+server)
}

// libnbd opens a disk with libnbd on a machine.
func (s site) libnbd(machine int, uri string) *rig.OpenDisk {
	s.t.Helper()
	return rig.OpenLibnbd(s.t, s.Program(machine, "nbdsh"), uri)
}

// run runs a program on a machine.
func (s site) run(machine int, program string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), rig.Timeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, s.Program(machine, program), args...).CombinedOutput()
	return string(out), err
}

// firstByte reads the first byte of a disk.
func (s site) firstByte(disk string) byte {
	s.t.Helper()
	return s.dog("vdi read " + disk + " 0 512")[0]
}

func (s site) wantFirstByte(disk string, want byte) {
	s.t.Helper()
	if got := s.firstByte(disk); got != want {
		s.t.Errorf("%s begins with %d, want %d", disk, got, want)
	}
}

// holders returns what a listing of dog has for one disk.
func (s site) holders(line string) []admin.Holder {
	s.t.Helper()
	var disks []admin.Access
	if err := json.Unmarshal([]byte(s.dog(line+" --json")), &disks); err != nil || len(disks) != 1 {
		s.t.Fatalf("dog %s: %+v, %v", line, disks, err)
	}
	return disks[0].Holders
}

// wantHolders waits until a listing of dog has exactly these holders, each as "WORD STATE".
func (s site) wantHolders(line string, want ...string) {
	s.t.Helper()
	s.Until(fmt.Sprintf("%q in dog %s", want, line), func(context.Context) error {
		var got []string
		for _, h := range s.holders(line) {
			got = append(got, h.Holder+" "+h.State)
		}
		if !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
			return errors.New(strings.Join(got, ", "))
		}
		return nil
	})
}

// localClient returns the word for a client that runs on the machine of its sheep.
func localClient(machine int, d *rig.OpenDisk) string {
	return fmt.Sprintf("nbd:pid%d@%s", d.PID, harness.HostAddr(machine))
}

// wantText fails the test unless text has all parts.
func wantText(t *testing.T, what, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%s lacks %q:\n%s", what, part, text)
		}
	}
}
