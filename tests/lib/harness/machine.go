package harness

import (
	"bytes"
	"context"
	_ "embed"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"sheepdog/tests/lib/tier"
)

//go:embed boot.sh
var bootScript string

// scriptTimeout bounds one script on a Machine.
const scriptTimeout = 3 * time.Minute

// A Machine is a host with its own root file system and its own systemd. The harness starts
// no sheep there: the test installs a package, as an operator does.
type Machine struct {
	Host int // its number among the Hosts

	h       *Hosts
	dir     string
	cgroups []string  // private; systemd creates its own below them
	nspawn  *exec.Cmd // nil while the power is off
	init    string    // process id of systemd
}

// NewMachine boots a fresh root on host i.
func (h *Hosts) NewMachine(i int) *Machine {
	h.t.Helper()
	Need(h.t, "systemd-nspawn", "dpkg")
	dir, err := os.MkdirTemp(h.Dir, fmt.Sprintf("m%d-", i))
	if err != nil {
		h.t.Fatal(err)
	}
	m := &Machine{Host: i, h: h, dir: dir}
	h.t.Cleanup(func() {
		if h.t.Failed() && m.nspawn != nil {
			journal, _ := m.Try(context.Background(), "journalctl -u 'sheepdog*' -n 30")
			console, _ := os.ReadFile(filepath.Join(dir, "console"))
			h.t.Logf("host %d:\n%s\n%s", i, tail(string(console), 3), journal)
		}
		m.PowerOff()
	})
	m.PowerOn()
	return m
}

// PowerOn returns when the machine has booted.
func (m *Machine) PowerOn() {
	t := m.h.t
	t.Helper()
	m.makeCgroups()
	console, err := os.Create(filepath.Join(m.dir, "console"))
	if err != nil {
		t.Fatal(err)
	}
	defer console.Close()
	// systemd survives the death of systemd-nspawn, but not the end of an outer PID namespace.
	boot := m.h.hosts[m.Host].enter("unshare", "--pid", "--kill-child", "--mount-proc", "bash", "-c", bootScript, "boot.sh", m.dir)
	cmd := command(append(boot, m.cgroups...))
	cmd.Stdout, cmd.Stderr = console, console
	if err := Spawn(cmd); err != nil {
		t.Fatal(err)
	}
	m.nspawn, m.init = cmd, ""
	m.h.Until("the start of systemd", func(context.Context) error { return m.findInit() })
	m.Await("systemctl is-active multi-user.target")
}

// makeCgroups makes a group in each hierarchy that systemd tracks processes in. All have
// the same name, because systemd-nspawn copies the name from one hierarchy to the other.
func (m *Machine) makeCgroups() {
	for _, hierarchy := range []string{"/sys/fs/cgroup", "/sys/fs/cgroup/unified", "/sys/fs/cgroup/systemd"} {
		if _, err := os.Stat(filepath.Join(hierarchy, "cgroup.procs")); err != nil {
			continue
		}
		dir := filepath.Join(hierarchy, "sheeptest-"+filepath.Base(m.dir))
		if err := os.Mkdir(dir, 0o755); err != nil {
			tier.Skip(m.h.t, tier.Machine, "this machine lets the test make no control group: %v", err)
		}
		m.cgroups = append(m.cgroups, dir)
	}
}

// findInit accepts only systemd. Earlier children of the boot script still have this
// machine's root, and no script may run there.
func (m *Machine) findInit() error {
	pid, err := exec.Command("sh", "-c", `nspawn=$(pgrep --parent $0) && pgrep --exact systemd --parent "$nspawn"`, fmt.Sprint(m.nspawn.Process.Pid)).Output()
	m.init = string(bytes.TrimSpace(pid))
	return err
}

// PowerOff kills all processes of the machine at once. Its files stay.
func (m *Machine) PowerOff() {
	if m.nspawn != nil {
		KillGroup(m.nspawn)
		m.nspawn.Wait()
	}
	for _, dir := range m.cgroups {
		m.h.Until("the end of the machine's processes", func(context.Context) error { return removeCgroup(dir) })
	}
	m.nspawn, m.cgroups, m.init = nil, nil, ""
}

func removeCgroup(root string) error {
	var dirs []string
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() {
			dirs = append(dirs, path)
		}
		return err
	})
	for _, dir := range slices.Backward(dirs) {
		if err == nil {
			err = os.Remove(dir)
		}
	}
	return err
}

// Path returns how this process reaches a file or socket of the running machine.
func (m *Machine) Path(name string) string { return filepath.Join("/proc", m.init, "root", name) }

// Copy copies a file to the machine. As with scp -p, it keeps its mode and belongs to root.
func (m *Machine) Copy(from, to string) {
	m.h.t.Helper()
	if out, err := exec.Command("cp", from, m.Path(to)).CombinedOutput(); err != nil {
		m.h.t.Fatalf("%v: %s", err, out)
	}
}

// Try runs a bash script as root, until its first failing command. It returns standard
// output. An error contains the trace of the script.
func (m *Machine) Try(ctx context.Context, script string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, scriptTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "nsenter", "--target", m.init, "--all", "--root", "--wd", "bash", "-euxc", "cd\n"+script)
	var trace strings.Builder
	cmd.Env, cmd.Stderr, cmd.WaitDelay = []string{"PATH=/usr/sbin:/usr/bin", "HOME=/root"}, &trace, time.Second
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("host %d: %w\n%s%s", m.Host, err, out, &trace)
	}
	return string(out), err
}

// Run is Try with a formatted script. The test ends if the script fails.
func (m *Machine) Run(format string, args ...any) string {
	m.h.t.Helper()
	out, err := m.Try(m.h.t.Context(), fmt.Sprintf(format, args...))
	if err != nil {
		m.h.t.Fatal(err)
	}
	return out
}

// Await repeats a script until it succeeds.
func (m *Machine) Await(format string, args ...any) {
	m.h.t.Helper()
	m.h.Until("a script", func(ctx context.Context) error {
		_, err := m.Try(ctx, fmt.Sprintf(format, args...))
		if err != nil {
			time.Sleep(200 * time.Millisecond) // each attempt starts several processes
		}
		return err
	})
}
