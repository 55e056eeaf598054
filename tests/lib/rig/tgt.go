package rig

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
)

// A target is an iSCSI target of tgt, a client of the native protocol that
// others wrote.
type target struct {
	t       *testing.T
	control string // number of tgtd's control socket, as -C takes it
	env     []string
	port    harness.Port
	tgtadm  string
	luns    int
}

// StartTarget runs a tgtd of its own.
func StartTarget(t *testing.T) *target {
	t.Helper()
	programs := harness.Need(t, "tgtd", "tgtadm", "qemu-img")
	dir, err := os.MkdirTemp("", "tgt")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	tg := &target{t: t, port: harness.FreePort(t), tgtadm: programs[1]}
	tg.control = strconv.Itoa(tg.port.Number)
	tg.env = append(os.Environ(), "TGT_IPC_SOCKET="+filepath.Join(dir, "control"))
	cmd := exec.Command(programs[0], "-f", "-C", tg.control, "--iscsi", "portal="+tg.port.String())
	cmd.Env = tg.env
	var log bytes.Buffer
	cmd.Stdout, cmd.Stderr = &log, &log
	if err := harness.Spawn(cmd); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		harness.KillGroup(cmd)
		cmd.Wait()
		if t.Failed() {
			t.Logf("tgtd:\n%s", log.String())
		}
	})
	deadline := time.Now().Add(Timeout)
	for {
		_, err := tg.try("--mode", "system", "--op", "show")
		if err == nil {
			return tg
		}
		if time.Now().After(deadline) {
			t.Fatalf("tgtd does not come up: %v\n%s", err, log.String())
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func (tg *target) try(args ...string) (string, error) {
	cmd := exec.Command(tg.tgtadm, append([]string{"-C", tg.control, "--lld", "iscsi"}, args...)...)
	cmd.Env = tg.env
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("tgtadm %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return string(out), err
}

func (tg *target) Adm(args ...string) {
	tg.t.Helper()
	if _, err := tg.try(args...); err != nil {
		tg.t.Fatal(err)
	}
}

// Export makes a target for a disk, store being "tcp:host:port:vdi" or
// "unix:path:vdi", and returns the URL for QEMU.
func (tg *target) Export(store string) string {
	tg.t.Helper()
	tg.luns++
	tid, iqn := strconv.Itoa(tg.luns), fmt.Sprintf("iqn.2026-01.test:disk%d", tg.luns)
	tg.Adm("--mode", "target", "--op", "new", "--tid", tid, "-T", iqn)
	tg.Adm("--mode", "logicalunit", "--op", "new", "--tid", tid, "--lun", "1", "--bstype", "sheepdog", "--backing-store", store)
	tg.Adm("--mode", "target", "--op", "bind", "--tid", tid, "-I", "ALL")
	return fmt.Sprintf("iscsi://%s/%s/1", tg.port, iqn)
}
