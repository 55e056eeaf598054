package rig

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/tier"
)

// SpawnUntilCleanup runs a program until the test ends.
func SpawnUntilCleanup(t *testing.T, program string, args ...string) {
	t.Helper()
	cmd := exec.Command(harness.Need(t, program)[0], args...)
	cmd.Stderr = t.Output()
	if err := harness.Spawn(cmd); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { harness.KillGroup(cmd); cmd.Wait() })
}

// Tool runs a program that must be installed and succeed, and returns its output.
func Tool(t *testing.T, name string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), harness.Need(t, name)[0], args...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
	}
	return string(out)
}

// QEMUIO runs commands of qemu-io on a disk and ends the test if one fails.
func QEMUIO(t *testing.T, program, url string, commands ...string) {
	t.Helper()
	args := []string{"-f", "raw", "-t", "writeback"}
	for _, c := range commands {
		args = append(args, "-c", c)
	}
	out, err := exec.Command(program, append(args, url)...).CombinedOutput()
	for _, sign := range []string{"failed", "error", "Pattern verification"} {
		if strings.Contains(string(out), sign) {
			err = fmt.Errorf("it says %q: %w", sign, io.ErrUnexpectedEOF)
		}
	}
	if err != nil {
		t.Fatalf("qemu-io %q: %v\n%s", commands, err, out)
	}
}

// NativeURLs returns QEMU's URLs of a volume at the first node, by transport.
func NativeURLs(c *harness.Cluster, name string) map[string]string {
	n := c.Nodes[0]
	return map[string]string{
		"tcp":  fmt.Sprintf("sheepdog://%s/%s", n.Addr(), name),
		"unix": fmt.Sprintf("sheepdog+unix:///%s?socket=%s", name, strings.TrimPrefix(n.Sock(), "unix:")),
	}
}

// Run runs a program for at most a minute and returns its output.
func Run(t *testing.T, name string, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	out, err := exec.CommandContext(ctx, name, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
	}
	return string(out)
}

// QEMUImg runs qemu-img and ends the test if it fails.
func QEMUImg(t *testing.T, program string, args ...string) string {
	t.Helper()
	out, err := exec.Command(program, args...).CombinedOutput()
	if err != nil {
		if bytes.Contains(out, []byte("Unknown protocol 'iscsi'")) || bytes.Contains(out, []byte("Unknown driver 'iscsi'")) {
			tier.Skip(t, tier.Package, "qemu-img has no iSCSI driver (qemu-block-extra)")
		}
		t.Fatalf("%s %s: %v\n%s", program, strings.Join(args, " "), err, out)
	}
	return string(out)
}
