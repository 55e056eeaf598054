package clients_test

import (
	"bufio"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
)

// vhostCluster starts three sheep that lock disks and offer the disk vol.
func vhostCluster(t *testing.T) *harness.Cluster {
	c := harness.New(t, harness.Config{})
	for _, n := range c.Nodes {
		n.Args = append(n.Args[:len(n.Args):len(n.Args)], "--vhost-user-blk", filepath.Dir(rig.VhostSocket(n)))
		n.Start()
		c.WaitJoined()
	}
	c.Format(3)
	c.Dog("cluster", "lock", "on")
	c.Dog("vdi", "create", "vol", "64M")
	for _, n := range c.Nodes {
		rig.AwaitSocket(c, rig.VhostSocket(n))
	}
	return c
}

// TestVhostUserGuest has Linux write and check a disk while its sheep is killed and stopped,
// while the machine migrates to another sheep, and while the disk gets a snapshot and grows.
func TestVhostUserGuest(t *testing.T) {
	t.Parallel()
	g, c := rig.NewGuest(t), vhostCluster(t)
	source, target := c.Nodes[0], c.Nodes[1]
	monitor, incoming := filepath.Join(source.Dir, "monitor"), filepath.Join(target.Dir, "incoming")
	boot := func(n *harness.Node, option, value string) (console, wait func() string) {
		return g.Boot("--vhost-user", rig.VhostSocket(n), "--mem", rig.MigratableMemory, "--timeout", "600", "--qemu", option, "--qemu", value,
			"--stage", "extra", "--extra", g.Script("vhost-user.sh"), "--files", "4", "--kb", "64")
	}

	console, _ := boot(source, "-monitor", "unix:"+monitor+",server=on,wait=off")
	awaitRounds(t, "the boot", console)
	if got := console(); !strings.Contains(got, "67108864 bytes, cache 'write back'") || !strings.Contains(got, "serial vol, 2 queues") {
		t.Errorf("the guest does not see its disk with a cache and two queues:\n%s", got)
	}
	source.Kill()
	source.Start()
	awaitRounds(t, "a crash of sheep", console)
	source.Stop()
	source.Start()
	awaitRounds(t, "a restart of sheep", console)

	console, wait := boot(target, "-incoming", "unix:"+incoming)
	rig.AwaitSocket(c, incoming)
	migrate(t, monitor, incoming)
	awaitRounds(t, "the migration", console)
	if locks := c.Dog("vdi", "lock", "list"); !strings.Contains(locks, fmt.Sprint(target.Port.Number)) {
		t.Errorf("the lock has not moved to %s:\n%s", target.Addr(), locks)
	}

	c.Dog("vdi", "snapshot", "vol")
	c.Dog("vdi", "resize", "vol", "96M")
	if got := wait(); !strings.Contains(got, "grown to 100663296 bytes") {
		t.Errorf("the guest does not see the new size:\n%s", got)
	}
	c.WaitRecovered()
	c.Check("vol")
}

// migrate has the QEMU behind monitor send its machine to the socket incoming.
func migrate(t *testing.T, monitor, incoming string) {
	t.Helper()
	conn, err := net.Dial("unix", monitor)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(5 * time.Minute))
	fmt.Fprintf(conn, "migrate_set_parameter downtime-limit 2000\nmigrate unix:%s\ninfo migrate\n", incoming)
	lines := bufio.NewScanner(conn)
	lines.Buffer(nil, 1<<20) // the monitor echoes the whole line after each character
	for lines.Scan() && !strings.Contains(strings.ToLower(lines.Text()), "status:") {
	}
	if !strings.Contains(lines.Text(), "completed") {
		t.Fatalf("the migration ends with %q, %v", lines.Text(), lines.Err())
	}
}

// awaitRounds waits until the guest has begun and ended another round on both queues.
func awaitRounds(t *testing.T, after string, console func() string) {
	t.Helper()
	seen := len(console())
	rig.AwaitConsole(t, "the guest after "+after, console, func(all string) bool {
		got := all[seen:]
		if strings.Contains(got, "GUEST-RESULT") || strings.Contains(got, "Kernel panic") {
			t.Fatalf("the guest does not go on after %s:\n%s", after, all)
		}
		return strings.Count(got, "GUEST-ROUND 0") >= 2 && strings.Count(got, "GUEST-ROUND 1") >= 2
	})
}

// TestVhostUserLibblkio uses a front end that shares no code with QEMU's device.
func TestVhostUserLibblkio(t *testing.T) {
	t.Parallel()
	qemuIO := harness.FromEnv(t, "QEMU_IO_BLKIO")
	c := vhostCluster(t)
	rig.Tool(t, qemuIO, "--image-opts", "driver=virtio-blk-vhost-user,cache.direct=on,discard=unmap,path="+rig.VhostSocket(c.Nodes[0]),
		"-c", "write -P 7 512 9M", "-c", "flush", "-c", "write -z 1M 1M", "-c", "discard 2M 1M",
		"-c", "read -P 0 1M 2M", "-c", "read -P 7 3M 6M")
	c.Check("vol")
}
