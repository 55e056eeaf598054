package nbd_test

import (
	"context"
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
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

// nobody runs PostgreSQL, which refuses to be root.
const nobody = 65534

// A database is a PostgreSQL with its tables in the volume db, and its log in the volume log. Each
// has ext4, which the kernel mounts through a loop device and nbdfuse.
type database struct {
	s         sites
	bin       string // has the programs
	home      string // has the socket
	data, wal string
	undo      []func() // the last one runs first
}

// attachDatabase mounts the volumes of a site. With format it makes new file systems.
func (s sites) attachDatabase(site int, format bool) *database {
	programs, _ := filepath.Glob("/usr/lib/postgresql/*/bin")
	if len(programs) == 0 {
		tier.Skip(s.t, tier.Package, "postgresql is not installed")
	}
	d := &database{s: s, bin: programs[0], home: s.t.TempDir()}
	s.t.Cleanup(d.stop)
	d.data, d.wal = d.mount(site, "db", format)+"/data", d.mount(site, "log", format)+"/wal"
	rig.NoError(s.t, errors.Join(os.Chmod(filepath.Dir(d.home), 0o755), os.Chown(d.home, nobody, nobody)))
	return d
}

func (d *database) mount(site int, volume string, format bool) (dir string) {
	t, fuse := d.s.t, d.s.t.TempDir()
	client := exec.Command(harness.Need(t, "nbdfuse")[0], "-C", "1", fuse, rig.NBDURI(d.s.Nodes[site], volume+"/client=guest"))
	rig.NoError(t, harness.Spawn(client))
	d.undo = append(d.undo, func() { exec.Command("umount", "-l", fuse).Run(); client.Wait() })
	d.s.Until("nbdfuse", func(context.Context) error { _, err := os.Stat(fuse + "/nbd"); return err })
	if format {
		rig.Tool(t, "mkfs.ext4", "-q", "-F", fuse+"/nbd")
	}
	loop := rig.LoopMount(t, fuse+"/nbd")
	d.undo = append(d.undo, loop.Unmount)
	rig.NoError(t, os.Chown(loop.Dir, nobody, nobody))
	return loop.Dir
}

func (d *database) command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command("setpriv", append([]string{fmt.Sprint("--reuid=", nobody), "--pdeathsig=keep", filepath.Join(d.bin, program)}, args...)...)
	cmd.Dir, cmd.Env = d.home, []string{"PGHOST=" + d.home, "PGDATA=" + d.data, "PGDATABASE=postgres"}
	return cmd
}

func (d *database) run(program string, args ...string) string {
	d.s.t.Helper()
	out, err := d.command(program, args...).CombinedOutput()
	if err != nil {
		d.s.t.Fatalf("%s: %v\n%s", program, err, out)
	}
	return string(out)
}

// start starts the server, and waits for the end of its recovery.
func (d *database) start() {
	link := d.data + "/pg_wal" // each mount has another path
	rig.NoError(d.s.t, errors.Join(os.Remove(link), os.Symlink(d.wal, link)))
	server := d.command("postgres", "-h", "", "-k", d.home, "-c", "restart_after_crash=off", "-c", "checkpoint_timeout=30s")
	server.Stderr = d.s.t.Output()
	rig.NoError(d.s.t, harness.Spawn(server))
	d.undo = append(d.undo, func() { server.Process.Signal(syscall.SIGQUIT); server.Wait() })
	d.s.Until("PostgreSQL", func(context.Context) error {
		time.Sleep(time.Second) // each try has a line in the server's log
		return d.command("pg_isready").Run()
	})
}

// stop ends the server without a checkpoint, and unmounts the volumes.
func (d *database) stop() {
	for len(d.undo) > 0 {
		last := d.undo[len(d.undo)-1]
		d.undo = d.undo[:len(d.undo)-1]
		last()
	}
}

// load runs transactions until the server ends. before counts those that were answered before a time.
func (d *database) load() (before func(time.Time) int) {
	bench := d.command("pgbench", "--no-vacuum", "--rate=20", "--time=3600", "--log")
	rig.NoError(d.s.t, harness.Spawn(bench))
	wait := sync.OnceValue(bench.Wait)
	d.s.t.Cleanup(func() { harness.KillGroup(bench); wait() })
	return func(limit time.Time) (n int) {
		wait()
		log, err := os.ReadFile(fmt.Sprint(d.home, "/pgbench_log.", bench.Process.Pid))
		rig.NoError(d.s.t, err)
		for line := range strings.Lines(string(log)) {
			var other, second int64
			if _, err := fmt.Sscan(line, &other, &other, &other, &other, &second); err == nil && second < limit.Unix() {
				n++
			}
		}
		return n
	}
}

// check verifies all pages and indexes, and that the books balance. It returns the number of transactions.
func (d *database) check() (n int) {
	d.s.t.Helper()
	d.run("pg_amcheck", "--install-missing", "--heapallindexed")
	out := d.run("psql", "-Atc", `select count(*) from pgbench_history having sum(delta) = all (
		select sum(abalance) from pgbench_accounts union select sum(tbalance) from pgbench_tellers union select sum(bbalance) from pgbench_branches)`)
	if _, err := fmt.Sscan(out, &n); err != nil {
		d.s.t.Fatalf("the books do not balance: %q", out)
	}
	return n
}

func TestADatabaseSurvivesTheLossOfItsSite(t *testing.T) {
	tier.NightlyOnly(t)
	s := newSites(t)
	s.SetLinkFaults(south, harness.LinkFaults{Delay: 10 * time.Millisecond, Loss: 0.002})
	s.dog(north, "vdi create db 256M")
	s.dog(north, "vdi create log 256M")
	d := s.attachDatabase(north, true)
	d.run("initdb", "--auth=trust", "--data-checksums", "--wal-segsize=1", "--waldir", d.wal)
	d.start()
	d.run("pgbench", "--initialize", "--quiet")
	answeredBefore := d.load()
	s.mirrorThroughACut()

	s.Nodes[north].Kill()
	d.stop()
	asOf := s.promoteSouth()
	d = s.attachDatabase(south, false)
	d.start()
	has, promised := d.check(), answeredBefore(asOf)
	if t.Logf("the copy has %d transactions of %d; the lag promised %d", has, answeredBefore(time.Now()), promised); has < promised || promised == 0 {
		t.Fatal("the copy is older than its lag said")
	}
	d.run("pgbench", "--no-vacuum", "--transactions=50")

	s.resyncNorth()
	d.stop()
	s.dog(south, "mirror demote shop")
	s.dog(north, "mirror promote shop")
	d = s.attachDatabase(north, false)
	d.start()
	if got := d.check(); got != has+50 {
		t.Errorf("the first site has %d transactions, want %d", got, has+50)
	}
}
