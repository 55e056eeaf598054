package harness

import (
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"sheepdog/sheep/cluster/driver/accord/accordtest"
	"sheepdog/tests/lib/tier"
)

// StartService starts the service of a cluster driver, and returns the argument of -c.
// ZooKeeper runs on the first three hosts, Corosync on all, and Accord on the first. The
// sheep wait until the service is ready. StartService skips the test if the service is
// not installed.
func (h *Hosts) StartService(driver string) string {
	h.t.Helper()
	var addrs []string
	for i := range h.hosts {
		addrs = append(addrs, HostAddr(i))
	}
	switch driver {
	case "zookeeper":
		var servers strings.Builder
		for i, addr := range addrs[:3] {
			fmt.Fprintf(&servers, "server.%d=%s:2888:3888\n", i+1, addr)
		}
		for i, s := range h.hosts[:3] {
			startZooKeeper(h.t, s.enter(), i+1, "clientPort=2181\n"+servers.String())
		}
		return "zookeeper:" + strings.Join(addrs[:3], ",")
	case "corosync":
		for _, s := range h.hosts {
			startCorosync(h.t, s, addrs)
		}
		return "corosync"
	case "accord":
		startAccord(h.t, h.hosts[0])
		return "accord:" + addrs[0]
	}
	h.t.Fatalf("no service for the driver %q", driver)
	return ""
}

func needFile(t TB, name string) {
	t.Helper()
	tier.NotQuick(t)
	if _, err := os.Stat(name); err != nil {
		tier.Skip(t, tier.Package, "%s is not installed", name)
	}
}

// ZooKeeper starts a single server without data at a port, and waits until it serves.
// The server ends with the test, or with a call of kill.
func ZooKeeper(t TB, port Port) (kill func()) {
	t.Helper()
	kill = startZooKeeper(t, nil, 1, fmt.Sprintf("clientPortAddress=127.0.0.1\nclientPort=%d\n", port.Number))
	awaitService(t, "ZooKeeper", func() bool {
		conn, err := net.Dial("tcp", port.String())
		if err != nil {
			return false
		}
		defer conn.Close()
		conn.SetDeadline(time.Now().Add(time.Second))
		io.WriteString(conn, "srvr")
		status, _ := io.ReadAll(conn) // an error leaves it incomplete
		return strings.Contains(string(status), "Mode: standalone")
	})
	return kill
}

// zooKeeperConfig makes a server notice a partition within 3 s, and spare the disk.
const zooKeeperConfig = `tickTime=500
initLimit=20
syncLimit=6
maxClientCnxns=0
forceSync=no
preAllocSize=1024
admin.enableServer=false
`

func startZooKeeper(t TB, wrapper []string, id int, config string) (kill func()) {
	t.Helper()
	const jar, logger = "/usr/share/java/zookeeper.jar", "/usr/share/java/slf4j-simple.jar"
	needFile(t, jar)
	s := newService(t)
	s.file("myid", fmt.Sprint(id))
	return s.start(append(wrapper, Need(t, "java")[0],
		"-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", "-cp", jar+":"+logger,
		"org.apache.zookeeper.server.quorum.QuorumPeerMain", s.file("zoo.cfg", zooKeeperConfig+config+"dataDir="+s.dir)))
}

// Corosync starts a cluster of one host in a network namespace. It returns what must
// precede the command line of a client.
func Corosync(t TB) (wrapper []string) {
	t.Helper()
	s := newSpace(t)
	startCorosync(t, s, []string{"127.0.0.1"})
	return s.enter()
}

// corosyncConfig makes the hosts notice a partition within 3.3 s, and keeps Corosync from
// taking the machine's processors.
const corosyncConfig = `totem {
	version: 2
	cluster_name: test
	token: 1500
	token_coefficient: 0
}
quorum {
	provider: corosync_votequorum
}
system {
	sched_rr: no
	move_to_root_cgroup: no
	allow_knet_handle_fallback: yes
}
logging {
	to_stderr: yes
	to_syslog: no
	blackbox: off
}
`

// startCorosync starts one host of a cluster. Its sockets belong to the network namespace.
// A mount namespace hides its lock and its state from other instances.
func startCorosync(t TB, host space, addrs []string) {
	t.Helper()
	programs := Need(t, "corosync", "corosync-cpgtool")
	var nodes strings.Builder
	for i, addr := range addrs {
		fmt.Fprintf(&nodes, "node {\nnodeid: %d\nname: n%[1]d\nring0_addr: %s\n}\n", i+1, addr)
	}
	s := newService(t)
	t.Cleanup(func() { // the buffers that it has shared with clients
		left, _ := filepath.Glob(fmt.Sprintf("/dev/shm/qb-%d-*", s.pid)) // the pattern is valid
		for _, name := range left {
			os.RemoveAll(name)
		}
	})
	s.start(host.enter("unshare", "--mount", "sh", "-ec", `mount -t tmpfs run /run; mount -t tmpfs state /var/lib/corosync; exec "$@"`,
		"sh", programs[0], "-f", "-c", s.file("corosync.conf", corosyncConfig+"nodelist {\n"+nodes.String()+"}\n")))
	awaitService(t, "Corosync", func() bool { return command(host.enter(programs[1])).Run() == nil })
}

// startAccord starts the real server if it is installed, and otherwise its imitation.
func startAccord(t TB, host space) {
	t.Helper()
	if conductor, err := exec.LookPath("conductor"); err == nil {
		startCorosync(t, host, []string{"127.0.0.1"})
		s := newService(t)
		s.start(host.enter(conductor, "-f", "-m", s.dir))
		return
	}
	var l net.Listener
	if err := host.inside(func() (err error) { l, err = net.Listen("tcp4", ":9090"); return err }); err != nil {
		t.Fatal(err)
	}
	ImitateAccord(t, l)
}

// ImitateAccord serves l with package accordtest until the test ends or l is closed.
func ImitateAccord(t TB, l net.Listener) {
	var serving sync.WaitGroup
	serving.Go(func() { accordtest.Serve(l) })
	t.Cleanup(func() {
		l.Close()
		serving.Wait()
	})
}

// A service is a daemon of another project, with a private directory.
type service struct {
	t   TB
	dir string
	pid int // after start
}

func newService(t TB) *service {
	t.Helper()
	dir, err := os.MkdirTemp("", "service")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return &service{t: t, dir: dir}
}

// file writes a file and returns its path.
func (s *service) file(name, content string) string {
	s.t.Helper()
	path := filepath.Join(s.dir, name)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		s.t.Fatal(err)
	}
	return path
}

// start runs the daemon until the test ends or calls kill. A failed test shows its output.
func (s *service) start(args []string) (kill func()) {
	s.t.Helper()
	var output strings.Builder
	cmd := command(args)
	cmd.Stdout, cmd.Stderr = &output, &output
	if err := Spawn(cmd); err != nil {
		s.t.Fatal(err)
	}
	s.pid = cmd.Process.Pid
	kill = sync.OnceFunc(func() {
		KillGroup(cmd)
		cmd.Wait()
		if s.t.Failed() {
			s.t.Logf("the last output of %q:\n%s", args, tail(output.String(), 20))
		}
	})
	s.t.Cleanup(kill)
	return kill
}

func command(args []string) *exec.Cmd { return exec.Command(args[0], args[1:]...) }

func awaitService(t TB, name string, ready func() bool) {
	t.Helper()
	for begin := time.Now(); !ready(); time.Sleep(100 * time.Millisecond) { // between two questions
		if time.Since(begin) > timeout {
			t.Fatalf("waited %v for %s", timeout, name)
		}
	}
}
