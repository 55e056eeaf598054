package clients_test

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"sheepdog/sheep/base/nvme"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
)

const (
	guestNQN     = "nqn.2014-08.org.nvmexpress:uuid:11111111-2222-4333-8444-555555555555"
	hostSecret   = "DHHC-1:01:aGhoaGhoaGhoaGhoaGhoaGhoaGhoaGhoaGhoaGhoaGicgrbe:"
	targetSecret = "DHHC-1:00:dHR0dHR0dHR0dHR0dHR0dHR0dHR0dHR0dHR0dHR0dHR0dHR0dHR0dHR0dHR0dHR0gYF0kg==:"
)

// An nvmeRun is a closed cluster of three machines, and a guest with paths to the first two.
type nvmeRun struct {
	*harness.Hosts
	t       *testing.T
	console func() string
	seen    int // bytes of the console
}

// TestNVMeGuest has Linux write and check files of ext4 and of XFS over two paths. Meanwhile the sheep
// that takes the writes is killed, frozen and cut off, all sheep restart, and the volume grows. The log
// has the pause for each, so no other test runs beside this one.
func TestNVMeGuest(t *testing.T) {
	rig.OnBothKernels(t, func(t *testing.T, g rig.Guest) {
		h := harness.NewHosts(t, 3, rig.GossipArgs("--nvme", fmt.Sprint(":", nvme.DefaultPort)))
		rig.FormWithDefaults(t, h, 3)
		h.Dog(0, nil, "vdi", "create", "vol", "256M")
		h.Dog(0, nil, "vdi", "create", "full", "8M")
		h.Dog(0, bytes.Repeat([]byte{1}, 8<<20), "vdi", "write", "full")
		load := filepath.Join(t.TempDir(), "load")
		rig.Run(t, "go", "build", "-o", load, "sheepdog/tests/guest/load")
		console, wait := g.Boot(append(admitGuest(t, h, g), "--net", "--smp", "1", "--timeout", "2400", "--stage", "extra", "--files", "4", "--kb", "64",
			"--extra", g.Script("nvme.sh"), "--extra", harness.Build(t).Dog, "--extra", load,
			"--arg", fmt.Sprint("first=", h.Forward(0, nvme.DefaultPort).Number), "--arg", fmt.Sprint("second=", h.Forward(1, nvme.DefaultPort).Number))...)
		r := &nvmeRun{Hosts: h, t: t, console: console}
		r.awaitText("dog nvme connect") // an emulator on a busy machine takes minutes for each
		r.awaitText("blkdiscard")
		for _, step := range []struct{ fs, size string }{{"ext4", "320M"}, {"xfs", "384M"}} {
			r.awaitText("mount -t " + step.fs)
			r.disturb(step.fs)
			h.Dog(0, nil, "vdi", "snapshot", "-s", step.fs, "vol")
			h.Dog(0, nil, "vdi", "resize", "vol", step.size)
		}
		r.checkTheEnd(wait())
	})
}

// admitGuest admits the guest, and returns the arguments that tell it its secrets.
func admitGuest(t *testing.T, h *harness.Hosts, g rig.Guest) (prove []string) {
	admit := []string{"nvme", "host", "add", guestNQN, "--from", harness.HostAddr(0) + "/24"}
	if g.Suite == rig.NewestKernel { // that of Debian 12 is built without authentication
		file := filepath.Join(t.TempDir(), "secrets")
		rig.NoError(t, os.WriteFile(file, []byte(hostSecret+" "+targetSecret), 0o600))
		admit, prove = append(admit, "--secrets", file), []string{"--arg", "secret=" + hostSecret, "--arg", "target=" + targetSecret}
	}
	h.Dog(0, nil, admit...)
	return prove
}

// awaitUnseen waits until the console is ok after the part that the test has seen.
func (r *nvmeRun) awaitUnseen(what string, ok func(unseen string) (length int)) {
	r.t.Helper()
	rig.AwaitConsole(r.t, what, r.console, func(all string) bool {
		if strings.Contains(all, "GUEST-RESULT") || strings.Contains(all, "Kernel panic") {
			r.t.Fatalf("the guest has ended before %s:\n%s", what, all)
		}
		n := ok(all[r.seen:])
		r.seen += n
		return n > 0
	})
}

func (r *nvmeRun) awaitText(text string) {
	r.t.Helper()
	r.awaitUnseen(text, func(unseen string) int { return strings.Index(unseen, text) + 1 })
}

var guestRound = regexp.MustCompile(`GUEST-ROUND (\d) paths, (\d+) ms\n`)

// pause waits for four more rounds of the guest with so many paths. It returns the longest request
// since the last call.
func (r *nvmeRun) pause(paths int) (longest time.Duration) {
	r.t.Helper()
	old := len(guestRound.FindAllString(r.console()[r.seen:], -1))
	r.awaitUnseen(fmt.Sprint("rounds with ", paths, " paths"), func(unseen string) int {
		fitting := 0
		for i, m := range guestRound.FindAllStringSubmatch(unseen, -1) {
			took, _ := time.ParseDuration(m[2] + "ms")
			if longest = max(longest, took); i >= old && m[1] == fmt.Sprint(paths) {
				fitting++
			}
		}
		if fitting < 4 {
			return 0
		}
		return strings.LastIndex(unseen, "\n")
	})
	return longest
}

// writer returns the machine whose path has claimed the volume.
func (r *nvmeRun) writer() int {
	if strings.Contains(r.Dog(2, nil, "vdi", "attachments", "vol"), harness.HostAddr(0)+":") {
		return 0
	}
	return 1
}

func (r *nvmeRun) disturb(fs string) {
	signal := func(s syscall.Signal) func(int) { return func(i int) { rig.NoError(r.t, r.Nodes[i].Signal(s)) } }
	start := func(i int) { r.Nodes[i].Start() }
	back := func() time.Duration {
		longest := r.pause(2)
		r.WaitRecovered()
		return max(longest, r.pause(2))
	}
	r.pause(2)
	r.t.Logf("%s: the longest request without a fault: %v", fs, r.pause(2))
	for _, fault := range []struct {
		what     string
		do, undo func(int)
	}{
		{"a crash", func(i int) { r.Nodes[i].Kill() }, start},
		{"a freeze", signal(syscall.SIGSTOP), signal(syscall.SIGCONT)}, // the sheep may still have commands of the host
		{"a cut", func(i int) { r.Part(i) }, func(int) { r.Heal() }},   // the host still reaches the sheep
	} {
		i := r.writer()
		fault.do(i)
		away := r.pause(1)
		fault.undo(i)
		r.t.Logf("%s: the pause for %s: %v, and for the return: %v", fs, fault.what, away, back())
	}
	for i, paths := range []int{1, 1, 2} {
		r.Nodes[i].Stop()
		away := r.pause(paths)
		start(i)
		r.t.Logf("%s: the pause for the stop of sheep %d: %v, and for its start: %v", fs, i, away, back())
	}
}

// checkTheEnd looks at the cluster after the guest has ended with this console.
func (r *nvmeRun) checkTheEnd(console string) {
	t := r.t
	if got := r.Dog(0, nil, "vdi", "attachments"); strings.Contains(got, "nvme") {
		t.Errorf("the host is attached after it has disconnected:\n%s", got)
	}
	if got := r.Dog(0, nil, "vdi", "list", "--json", "full"); !strings.Contains(got, `"used": 0,`) {
		t.Errorf("a discard has given no space back:\n%s", got)
	}
	t.Setenv("SHEEPFS_PROGRAM", r.Program(2, rig.SheepfsProgram(t)))
	file, err := os.Open(rig.MountSheepfs(t, &harness.Cluster{Dir: r.Dir}, r.Nodes[2]).Path("volume/vol"))
	rig.NoError(t, err)
	defer file.Close()
	overNBD, overSheepfs := make([]byte, 3<<20), make([]byte, 3<<20)
	_, err = file.ReadAt(overSheepfs, 3<<20)
	rig.NoError(t, err, rig.DialNBD(t, r.Nodes[2], "vol").ReadAt(t.Context(), overNBD, 3<<20))
	for door, got := range map[string][]byte{"NBD": overNBD, "sheepfs": overSheepfs} {
		if !strings.Contains(console, fmt.Sprintf("GUEST-WROTE %x", sha256.Sum256(got))) {
			t.Errorf("%s reads other data than NVMe has written", door)
		}
	}
	r.Check(0, "vol")
}

// TestNVMeBesideTheKernelsTarget sends the same commands to a sheep and to the target of Linux.
// docs/guides/nvme.md explains the differences.
func TestNVMeBesideTheKernelsTarget(t *testing.T) {
	t.Parallel()
	rig.OnBothKernels(t, func(t *testing.T, g rig.Guest) {
		c, ports := startTargets(t, 1)
		c.Dog("vdi", "create", "alone", "16M")
		c.Dog("vdi", "create", "shared", "16M")
		c.Dog("vdi", "share", "shared", "on")
		console := g.Run("--net", "--smp", "1", "--timeout", "1200", "--stage", "extra", "--extra", g.Script("nvme-targets.sh"), "--arg", "first="+ports[0])
		var got strings.Builder
		for line := range strings.Lines(console) {
			if rest, ok := strings.CutPrefix(line, "ANSWER "); ok {
				got.WriteString(rest)
			}
		}
		file := "testdata/nvme-targets-" + filepath.Base(t.Name()) + ".txt"
		if want, err := os.ReadFile(file); err != nil || got.String() != string(want) {
			t.Errorf("the answers are not those of %s (%v):\n%s", file, err, got.String())
		}
	})
}

// startTargets starts a cluster with locks on, and returns the NVMe port of each node.
func startTargets(t *testing.T, nodes int) (_ *harness.Cluster, ports []string) {
	c := harness.New(t, harness.Config{Nodes: nodes})
	for _, n := range c.Nodes {
		port := harness.FreePort(t)
		n.Args, ports = append(slices.Clip(n.Args), "--nvme", port.String()), append(ports, fmt.Sprint(port.Number))
		n.Start()
		c.WaitJoined()
	}
	c.Format(nodes)
	c.Dog("cluster", "lock", "on")
	return c, ports
}
