package rig

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/tier"
)

// Listing returns a function that counts the entries of a directory.
func (m *Mount) Listing(dir string) func() (int, error) {
	return func() (int, error) {
		entries, err := os.ReadDir(m.Path(dir))
		return len(entries), err
	}
}

// Lines returns a function that counts the lines of a file.
func (m *Mount) Lines(file string) func() (int, error) {
	return func() (int, error) {
		b, err := os.ReadFile(m.Path(file))
		return strings.Count(string(b), "\n"), err
	}
}

// Stats returns a function that stats the files of so many volumes.
func (m *Mount) Stats(disks int) func() (int, error) {
	return func() (n int, err error) {
		for n = range disks {
			for _, path := range []string{"volume/disk%d", "vdi/disk%d"} {
				if _, err := os.Stat(m.Path(fmt.Sprintf(path, n))); err != nil {
					return n, err
				}
			}
		}
		return n + 1, nil
	}
}

// A Mount is a tree that a process of its own serves. This process may
// touch it; when the server dies, or after a while, everything on it ends.
type Mount struct {
	t      *testing.T
	Dir    string
	Cmd    *exec.Cmd
	exited chan struct{} // closed when the process has ended
	log    string
}

// SheepfsProgram returns the path of sheepfs.
func SheepfsProgram(t *testing.T) string {
	t.Helper()
	if err := syscall.Access("/dev/fuse", 6); err != nil {
		tier.Skip(t, tier.Machine, "/dev/fuse: %v", err)
	}
	if p := os.Getenv("SHEEPFS_PROGRAM"); p != "" {
		return p
	}
	return filepath.Join(filepath.Dir(harness.Build(t).Sheep), "sheepfs")
}

// sheepfsTime bounds how long a mount of a test may live, so that a server that
// does not answer cannot hang the test.
const sheepfsTime = 5 * time.Minute

// MountSheepfs mounts the cluster through node n and unmounts it with the test.
func MountSheepfs(t *testing.T, c *harness.Cluster, n *harness.Node, args ...string) *Mount {
	t.Helper()
	m := StartSheepfs(t, c, append([]string{"-p", fmt.Sprint(n.Port.Number)}, args...)...)
	deadline := time.Now().Add(Timeout)
	for !IsMounted(m.Dir) {
		select {
		case <-m.exited:
			t.Fatalf("sheepfs ended:\n%s", m.Log())
		case <-time.After(10 * time.Millisecond): // between two looks at the table of mounts
		}
		if time.Now().After(deadline) {
			t.Fatalf("sheepfs does not mount:\n%s", m.Log())
		}
	}
	return m
}

// StartSheepfs starts sheepfs in the foreground and does not wait for the mount.
func StartSheepfs(t *testing.T, c *harness.Cluster, args ...string) *Mount {
	t.Helper()
	dir, err := os.MkdirTemp(c.Dir, "mnt")
	if err != nil {
		t.Fatal(err)
	}
	m := &Mount{t: t, Dir: dir, exited: make(chan struct{}), log: dir + ".log"}
	log, err := os.Create(m.log)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	m.Cmd = exec.Command(SheepfsProgram(t), append(append([]string{"-f"}, args...), dir)...)
	m.Cmd.Stdout, m.Cmd.Stderr = log, log
	if err := harness.Spawn(m.Cmd); err != nil {
		t.Fatal(err)
	}
	go func() {
		m.Cmd.Wait()
		close(m.exited)
	}()
	watchdog := time.AfterFunc(sheepfsTime, func() { harness.KillGroup(m.Cmd) })
	t.Cleanup(func() {
		watchdog.Stop()
		syscall.Unmount(dir, syscall.MNT_DETACH) // fails if the test has done it
		os.Remove(dir)                           // detaches the copies of the mount in name spaces that others have made meanwhile
		select {
		case <-m.exited:
		case <-time.After(Timeout):
			t.Errorf("sheepfs does not end when it is unmounted:\n%s", m.Log())
		}
		harness.KillGroup(m.Cmd)
		<-m.exited
		for _, cry := range []string{"WARNING: DATA RACE", "panic: ", "fatal error: "} {
			if strings.Contains(m.Log(), cry) {
				t.Errorf("sheepfs: %s", m.Log())
			}
		}
		if t.Failed() {
			t.Logf("log of sheepfs:\n%s", m.Log())
		}
	})
	return m
}

// IsMounted reports whether something is mounted on dir.
func IsMounted(dir string) bool {
	mounts, err := os.ReadFile("/proc/self/mounts")
	return err == nil && bytes.Contains(mounts, []byte(" "+dir+" fuse.sheepfs "))
}

// Log returns what the server has logged.
func (m *Mount) Log() string {
	b, err := os.ReadFile(m.log)
	if err != nil {
		return err.Error()
	}
	return string(b)
}

// Wait waits until the server has ended and returns its exit status.
func (m *Mount) Wait(timeout time.Duration) int {
	m.t.Helper()
	select {
	case <-m.exited:
		return m.Cmd.ProcessState.ExitCode()
	case <-time.After(timeout):
		m.t.Fatalf("sheepfs does not end:\n%s", m.Log())
		return -1
	}
}

// Path returns the path of a file in the mount.
func (m *Mount) Path(name string) string { return filepath.Join(m.Dir, name) }

// Read returns the content of a file.
func (m *Mount) Read(name string) string {
	m.t.Helper()
	b, err := os.ReadFile(m.Path(name))
	if err != nil {
		m.t.Fatal(err)
	}
	return string(b)
}

// Write writes text into a file as a shell does, and returns the error of the
// write or of the close.
func (m *Mount) Write(name, text string) error {
	m.t.Helper()
	f, err := os.OpenFile(m.Path(name), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o666)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Close())
}

// Must fails the test if text cannot be written.
func (m *Mount) Must(name, text string) {
	m.t.Helper()
	if err := m.Write(name, text); err != nil {
		m.t.Fatalf("write %q to %s: %v; %s", text, name, err, m.Read(name))
	}
}

// Names returns what a directory has.
func (m *Mount) Names(dir string) []string {
	m.t.Helper()
	entries, err := os.ReadDir(m.Path(dir))
	if err != nil {
		m.t.Fatal(err)
	}
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

// A Loop is a file system in a volume, mounted.
type Loop struct {
	t    *testing.T
	Dir  string
	once sync.Once
}

// LoopMount mounts the file system in a volume through a loop device.
func LoopMount(t *testing.T, volume string) *Loop {
	t.Helper()
	l := &Loop{t: t, Dir: t.TempDir()}
	Run(t, "mount", "-o", "loop", volume, l.Dir)
	t.Cleanup(func() {
		l.once.Do(func() { exec.Command("umount", "-l", l.Dir).Run() })
	})
	return l
}

// Unmount unmounts the file system, once.
func (l *Loop) Unmount() {
	l.t.Helper()
	l.once.Do(func() { Run(l.t, "umount", l.Dir) })
}
