package csi_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"sheepdog/sheep/admin"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

const (
	here      = "127.0.0.1" // the id of the node
	elsewhere = "192.0.2.1" // of a node that runs nothing
	mib       = 1 << 20
)

var building sync.Mutex

// program builds sheep-csi, once.
func program(t *testing.T) string {
	t.Helper()
	path := filepath.Join(filepath.Dir(harness.Build(t).Sheep), "sheep-csi")
	building.Lock()
	defer building.Unlock()
	if _, err := os.Stat(path); err != nil {
		rig.Run(t, "go", "build", "-o", path, "sheepdog/cmd/sheep-csi")
	}
	return path
}

// A process is a daemon that ends with its test.
type process struct {
	t    *testing.T
	args []string
	log  string
	attr syscall.SysProcAttr
	cmd  *exec.Cmd
}

func spawn(t *testing.T, attr syscall.SysProcAttr, args ...string) *process {
	p := &process{t: t, args: args, attr: attr, log: filepath.Join(t.TempDir(), "log")}
	p.attr.Pdeathsig = syscall.SIGKILL
	t.Cleanup(func() {
		if p.kill(); t.Failed() {
			text, _ := os.ReadFile(p.log)
			t.Logf("log of %q:\n%s", args, text)
		}
	})
	p.start()
	return p
}

func (p *process) start() {
	log, err := os.OpenFile(p.log, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	rig.NoError(p.t, err)
	defer log.Close()
	p.cmd = exec.Command(p.args[0], p.args[1:]...)
	p.cmd.Stdout, p.cmd.Stderr, p.cmd.SysProcAttr = log, log, &p.attr
	p.cmd.Env = append(os.Environ(), "PATH="+os.Getenv("PATH")+":/usr/sbin:/sbin")
	rig.NoError(p.t, p.cmd.Start())
}

func (p *process) kill() {
	if p.cmd != nil && p.cmd.Process != nil {
		p.cmd.Process.Kill()
		p.cmd.Wait()
	}
}

// dial returns a connection whose calls wait for the driver.
func dial(t *testing.T, socket string) *grpc.ClientConn {
	soon := backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1.5, MaxDelay: time.Second}
	conn, err := grpc.NewClient("unix://"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithUnaryInterceptor(afterPatrol),
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true)), grpc.WithConnectParams(grpc.ConnectParams{Backoff: soon, MinConnectTimeout: rig.Timeout}))
	rig.NoError(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}

// afterPatrol repeats a call that the node's patrol has kept from its turn, as the kubelet would.
func afterPatrol(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	for {
		err := invoke(ctx, method, req, reply, conn, options...)
		if status.Code(err) != codes.Aborted || !strings.Contains(err.Error(), "a fenced device") {
			return err
		}
	}
}

// A world is a controller with its cluster, and perhaps a node.
type world struct {
	t     *testing.T
	ctx   context.Context
	sheep string           // the addresses of the nodes
	c     *harness.Cluster // nil in the guest
	admin *admin.Client

	parameters map[string]string // of the claims that have none

	csi.ControllerClient
	csi.NodeClient
	conn   *grpc.ClientConn // of the controller
	socket string           // likewise

	dir           string // of the node
	node, sheepfs *process
}

// newWorld starts a cluster with as many copies as nodes, and a controller.
func newWorld(t *testing.T, nodes int, args ...string) *world {
	c := harness.Start(t, harness.Config{Nodes: nodes, Args: args})
	c.Format(nodes)
	w := connectWorld(t, program(t), c.Addrs(0))
	w.c = c
	return w
}

func connectWorld(t *testing.T, program string, sheep []string) *world {
	ctx, cancel := context.WithTimeout(t.Context(), 5*rig.Timeout)
	t.Cleanup(cancel)
	dir, err := os.MkdirTemp("", "csi") // the path of a socket must be short
	rig.NoError(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	w := &world{t: t, ctx: ctx, sheep: strings.Join(sheep, ","), socket: filepath.Join(dir, "sock")}
	w.admin = admin.New(sheep[0], admin.Config{Fallbacks: sheep[1:]})
	t.Cleanup(func() { w.admin.Close() })
	spawn(t, syscall.SysProcAttr{}, program, "controller", "--sheep", w.sheep, "--socket", w.socket)
	w.conn = dial(t, w.socket)
	w.ControllerClient = csi.NewControllerClient(w.conn)
	return w
}

// newNode is newWorld with a node. Its test must not be parallel.
//
// sheepfs has a name space of its own, and the driver reaches it through /proc. If sheepfs shared
// one with the file systems on its volumes, its death could wait for their unmount for ever.
func newNode(t *testing.T, nodes int) *world {
	tier.NeedRoot(t, "mount file systems")
	if os.Getenv(dirVar) == "" {
		tier.Skip(t, tier.Machine, "no mount name spaces")
	}
	needLoops(t)
	harness.Need(t, "mkfs.ext4", "mkfs.xfs")
	sheepfs := rig.SheepfsProgram(t)
	w := newWorld(t, nodes)
	point := t.TempDir()
	w.sheepfs = spawn(t, syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}, sheepfs, "-f", "-o", "patience=600", w.c.Nodes[0].Addr(), point)
	point = fmt.Sprintf("/proc/%d/root%s", w.sheepfs.cmd.Process.Pid, point)
	w.c.Until("sheepfs", func(context.Context) error {
		_, err := os.Stat(point + "/volume")
		return err
	})
	w.startNode(program(t), "--sheepfs", point)
	return w
}

// needLoops skips the test unless new loop devices get nodes, as they do in devtmpfs.
func needLoops(t *testing.T) {
	f, err := os.OpenFile("/dev/loop-control", os.O_RDWR, 0)
	if err != nil {
		tier.Skip(t, tier.Machine, "no loop devices: %v", err)
	}
	f.Close()
	dev, _ := mountinfo.GetMounts(func(m *mountinfo.Info) (skip, stop bool) { return m.Mountpoint != "/dev", false })
	if len(dev) == 0 || dev[len(dev)-1].FSType != "devtmpfs" {
		tier.Skip(t, tier.Machine, "/dev is no devtmpfs")
	}
}

func (w *world) startNode(program string, args ...string) {
	var err error
	w.dir, err = os.MkdirTemp(os.Getenv(dirVar), "node")
	rig.NoError(w.t, err)
	w.t.Cleanup(w.clean)
	socket := filepath.Join(w.dir, "sock")
	w.node = spawn(w.t, syscall.SysProcAttr{}, append([]string{
		program, "node", "--sheep", w.sheep, "--socket", socket, "--address", here, "--state", filepath.Join(w.dir, "state"),
	}, args...)...)
	w.NodeClient = csi.NewNodeClient(dial(w.t, socket))
	if w.sheepfs != nil {
		w.t.Cleanup(w.sheepfs.kill) // first, so that nothing waits for it
	}
}

// restartNode starts the node's driver after a kill. No call may go to the old connection.
func (w *world) restartNode() {
	w.node.start()
	w.NodeClient = csi.NewNodeClient(dial(w.t, filepath.Join(w.dir, "sock")))
}

// clean removes what a test has left on its node.
func (w *world) clean() {
	for _, m := range slices.Backward(w.mounts()) {
		unix.Unmount(m, unix.MNT_DETACH)
	}
	rig.NoError(w.t, releaseLoops(w.dir), os.RemoveAll(w.dir))
}

func (w *world) mounts() (paths []string) {
	mounts, err := mountinfo.GetMounts(mountinfo.PrefixFilter(w.dir))
	rig.NoError(w.t, err)
	for _, m := range mounts {
		paths = append(paths, m.Mountpoint)
	}
	return paths
}

// wantBare fails the test if the node has a mount or a device.
func (w *world) wantBare() {
	w.t.Helper()
	links, _ := filepath.Glob(filepath.Join(w.dir, "state/*/*"))
	if left := append(w.mounts(), links...); len(left) > 0 {
		w.t.Errorf("the node still has %q", left)
	}
}

// want fails the test unless err has a code, and contains some words.
func (w *world) want(err error, code codes.Code, words string) {
	w.t.Helper()
	if status.Code(err) != code || !strings.Contains(status.Convert(err).Message(), words) {
		w.t.Fatalf("got %v, want %v with %q", err, code, words)
	}
}

func (w *world) ok(_ any, err error) {
	w.t.Helper()
	rig.NoError(w.t, err)
}

// read returns the first bytes of a volume, as the cluster has them.
func (w *world) read(name string, n uint64) []byte {
	w.t.Helper()
	var b bytes.Buffer
	w.ok(w.admin.Volumes().Read(w.ctx, admin.ReadRequest{Ref: admin.Ref{Name: name}, Length: &n}, &b))
	return b.Bytes()
}

func (w *world) write(name string, off uint64, p []byte) {
	w.t.Helper()
	w.ok(w.admin.Volumes().Write(w.ctx, admin.WriteRequest{Name: name, Offset: off}, bytes.NewReader(p)))
}
