package csi_test

import (
	"context"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
)

func TestTheClusterIsFormattedOnce(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{Nodes: 2})
	run := func(args ...string) error {
		return exec.CommandContext(t.Context(), program(t), append(args, "--sheep", c.Nodes[0].Addr())...).Run()
	}
	rig.NoError(t, run("ready"), run("format", "--nodes", "2", "--redundancy", "2"))
	c.WaitRecovered()
	c.Dog("vdi", "create", "kept", "1M")
	rig.NoError(t, run("format", "--nodes", "2"), run("ready"))
	if list := c.Dog("vdi", "list", "-r"); !strings.Contains(list, "kept") {
		t.Errorf("the second format has left %q", list)
	}
	c.Shutdown()
	c.Nodes[0].Start() // and waits for the other one
	rig.NoError(t, run("format", "--nodes", "1"))
	if run("ready") == nil {
		t.Error("a node that does not serve is ready")
	}
	c.Nodes[1].Start()
	c.WaitRecovered()
	c.Dog("vdi", "read", "kept", "0", "512")
}

// awaitLog waits until a process has logged some words, and empties its log.
func (p *process) awaitLog(c *harness.Cluster, words string) {
	c.Until(words, func(context.Context) error {
		if text, err := os.ReadFile(p.log); !strings.Contains(string(text), words) {
			return fmt.Errorf("the log has %q, %v", text, err)
		}
		return os.Truncate(p.log, 0)
	})
}

func TestASheepIsInMaintenanceWhileItHasNoGuard(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{Nodes: 2})
	guarded := c.Nodes[1].Addr()
	guard := spawn(t, syscall.SysProcAttr{}, program(t), "guard", "--sheep", guarded+","+c.Nodes[0].Addr())
	evict := func() { rig.NoError(t, guard.cmd.Process.Signal(syscall.SIGTERM), guard.cmd.Wait()) }
	want := func(maintained bool) {
		t.Helper()
		if got := c.Dog("node", "maintenance"); strings.Contains(got, guarded) != maintained {
			t.Fatalf("got %q, want a maintenance of %s: %v", got, guarded, maintained)
		}
	}
	guard.awaitLog(c, "waiting for the node") // which has no format
	c.Format(2)
	guard.awaitLog(c, "in service")
	evict()
	want(true)
	guard.start()
	guard.awaitLog(c, "in service")
	want(false)

	evict()
	c.Nodes[1].Kill()
	c.WaitRecovered()
	guard.start()
	guard.awaitLog(c, "waiting for the node")
	want(true)
	evict() // succeeds through the other node
}

// kubernetes serves what the scaler asks for, and returns the directory of its account.
func kubernetes(t *testing.T, desired *atomic.Int32, guards *atomic.Value) string {
	const apps = "/apis/apps/v1/namespaces/ours/"
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+apps+"daemonsets/sheepdog-sheep", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"status":{"desiredNumberScheduled":%d,"numberMisscheduled":1}}`, desired.Load())
	})
	mux.HandleFunc(apps+"deployments/sheepdog-guard/scale", func(w http.ResponseWriter, r *http.Request) {
		if patch, _ := io.ReadAll(r.Body); r.Method == http.MethodPatch && r.Header.Get("Authorization") == "Bearer secret" {
			guards.Store(string(patch))
		}
		fmt.Fprint(w, guards.Load())
	})
	server := httptest.NewTLSServer(mux)
	t.Cleanup(server.Close)
	host, port, _ := net.SplitHostPort(server.Listener.Addr().String())
	t.Setenv("KUBERNETES_SERVICE_HOST", host)
	t.Setenv("KUBERNETES_SERVICE_PORT", port)
	dir, ca := t.TempDir(), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	for name, content := range map[string]string{"ca.crt": string(ca), "namespace": "ours", "token": "secret"} {
		rig.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
	}
	return dir
}

func TestGuardsBecomeFewerOnlyInAHealthyCluster(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 1})
	var (
		desired atomic.Int32
		guards  atomic.Value
	)
	desired.Store(2)
	guards.Store(`{"spec":{"replicas":1}}`)
	scaler := spawn(t, syscall.SysProcAttr{}, program(t), "scale", "--sheep", c.Nodes[0].Addr(), "--account", kubernetes(t, &desired, &guards))
	restart := func() { scaler.kill(); scaler.start() } // in place of a wait for its next round
	await := func(n int) {
		c.Until("the guards", func(context.Context) error {
			if got := guards.Load(); got != fmt.Sprintf(`{"spec":{"replicas":%d}}`, n) {
				return fmt.Errorf("got %s, want %d", got, n)
			}
			return nil
		})
	}
	await(3)
	desired.Store(1)
	restart()
	scaler.awaitLog(c, "only 2 of 3 machines have a sheep")
	await(3)
	c.Format(1)
	restart()
	await(2)
}
