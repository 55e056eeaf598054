package attachments_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

// A door returns the arguments of run-guest.sh that give a guest the disk vol at a sheep.
type door func(n *harness.Node) []string

func nbdDoor(n *harness.Node) []string {
	return []string{"--drive", "file=" + rig.NBDURI(n, "vol") + ",format=raw,cache=none,werror=report"}
}

func vhostDoor(n *harness.Node) []string { return []string{"--vhost-user", rig.VhostSocket(n)} }

// TestLiveMigration moves a guest that writes and verifies between two sheep, in a cluster
// with locks. Then it starts the guest a second time.
func TestLiveMigration(t *testing.T) {
	rig.NewGuest(t)
	sideBySide(t, map[string]func(*testing.T){
		"NBD": func(t *testing.T) { testMigration(t, nbdDoor) },
		"vhost-user": func(t *testing.T) {
			tier.NightlyOnly(t) // TestVhostUserGuest migrates once
			testMigration(t, vhostDoor)
		},
	})
}

func testMigration(t *testing.T, d door) {
	s := startGuestSite(t)
	m := s.boot(0, d, false)
	m.goesOn("the boot")

	m.Must("migrate-set-parameters", `{"max-bandwidth":1000000}`)
	m.cancelAt("active", s.boot(1, d, true))
	m.Must("migrate-set-parameters", `{"max-bandwidth":1000000000}`)
	m.Must("migrate-set-capabilities", `{"capabilities":[{"capability":"pause-before-switchover","state":true}]}`)
	m.cancelAt("pre-switchover", s.boot(1, d, true))
	m.Must("migrate-set-capabilities", `{"capabilities":[{"capability":"pause-before-switchover","state":false}]}`)

	for _, machine := range []int{1, 0} {
		m = m.moveTo(s.boot(machine, d, true))
	}
	s.boot(0, d, false).isRefused()
	m.goesOn("a second start")
	s.wantRounds(m.quit())
	s.Check(0, "vol")
}

// TestAReplacedVhostUserGuestStaysOut restarts both sheep under a guest and its successor.
func TestAReplacedVhostUserGuestStaysOut(t *testing.T) {
	tier.NightlyOnly(t)
	s := startGuestSite(t)
	old := s.boot(0, vhostDoor, false)
	old.goesOn("the boot")
	s.Nodes[0].Kill()
	s.WaitMembers([]int{1, 2}, []int{1, 2})
	successor := s.boot(1, vhostDoor, false)
	successor.goesOn("the boot of the successor")
	last := lastRound(old.console())
	s.Nodes[0].Start()
	s.WaitRecovered()
	s.Nodes[1].Stop()
	s.Nodes[1].Start()
	s.WaitRecovered()
	successor.goesOn("the restart of its sheep")
	if got := lastRound(old.console()); got != last {
		t.Errorf("the old guest has gone on from round %d to %d", last, got)
	}
	if got := s.holders("vdi blocklist list vol"); len(got) != 1 || got[0].State != "displaced" {
		t.Errorf("the blocklist is %+v, want the old guest", got)
	}
	s.wantRounds(successor.quit())
}

// startGuestSite starts a site with the disk vol, which has room for the rounds of migrate.sh.
func startGuestSite(t *testing.T) site {
	t.Helper()
	rig.NewGuest(t)
	s := startSite(t)
	s.dog("vdi create vol 8G")
	for _, n := range s.Nodes {
		s.connect(rig.VhostSocket(n)).Close()
	}
	return s
}

// connect waits for a UNIX socket.
func (s site) connect(path string) (conn net.Conn) {
	s.t.Helper()
	s.Until(path, func(context.Context) (err error) {
		conn, err = net.Dial("unix", path)
		return err
	})
	s.t.Cleanup(func() { conn.Close() })
	rig.NoError(s.t, conn.SetDeadline(time.Now().Add(10*time.Minute)))
	return conn
}

// A runningGuest is a QEMU whose guest runs migrate.sh, or that waits for such a guest.
type runningGuest struct {
	*rig.Monitor
	site     site
	console  func() string
	incoming string // the URI at which it waits
}

// boot starts a QEMU at the sheep of a machine.
func (s site) boot(machine int, d door, incoming bool) runningGuest {
	s.t.Helper()
	g, dir := rig.Guest{T: s.t}, s.t.TempDir()
	monitor := filepath.Join(dir, "qmp")
	m := runningGuest{site: s}
	args := append(d(s.Nodes[machine]), "--mem", rig.MigratableMemory, "--smp", "1", "--timeout", "600",
		"--stage", "extra", "--extra", g.Script("migrate.sh"), "--qemu", "-qmp", "--qemu", "unix:"+monitor+",server=on,wait=off")
	if incoming {
		m.incoming = "unix:" + filepath.Join(dir, "in")
		args = append(args, "--qemu", "-incoming", "--qemu", m.incoming)
	}
	m.console, _ = g.Boot(args...)
	conn := s.connect(monitor)
	m.Monitor = rig.NewMonitor(s.t, conn, conn)
	m.Must("migrate-set-parameters", `{"downtime-limit":2000,"max-bandwidth":1000000000}`)
	return m
}

// migrate starts a migration and waits until it has a status.
func (m runningGuest) migrate(target runningGuest, status string) {
	m.T.Helper()
	m.Must("migrate", fmt.Sprintf(`{"uri":%q}`, target.incoming))
	m.awaitMigration(status)
}

func (m runningGuest) awaitMigration(status string) {
	m.T.Helper()
	m.site.Until("a migration that is "+status, func(context.Context) error {
		got := m.Must("query-migrate", "{}")
		if strings.Contains(got, `"status": "failed"`) {
			m.T.Fatalf("the migration has failed: %s", got)
		}
		if !strings.Contains(got, `"status": "`+status+`"`) {
			return errors.New(got)
		}
		return nil
	})
}

// cancelAt cancels a migration when it has a status. The target ends by itself.
func (m runningGuest) cancelAt(status string, target runningGuest) {
	m.T.Helper()
	m.migrate(target, status)
	m.Must("migrate_cancel", "{}")
	m.awaitMigration("cancelled")
	m.goesOn("a migration that was cancelled as " + status)
}

// moveTo migrates the guest and ends its former QEMU, as libvirt does.
func (m runningGuest) moveTo(target runningGuest) runningGuest {
	m.T.Helper()
	m.goesOn("the start of the target") // the disk gains objects that the target has not seen
	m.migrate(target, "completed")
	m.quit()
	target.goesOn("the migration")
	logPause(m.T, roundsOf(m.console()), roundsOf(target.console()))
	return target
}

// quit ends QEMU, and returns the last round that its guest has finished.
func (m runningGuest) quit() int {
	fmt.Fprintln(m.In, `{"execute":"quit"}`) // QEMU may end before it answers
	return lastRound(m.console())
}

func (m runningGuest) goesOn(after string) {
	m.T.Helper()
	awaitMoreRounds(m.T, after, m.console)
}

// isRefused waits until the guest has failed in its first write.
func (m runningGuest) isRefused() {
	m.T.Helper()
	rig.AwaitConsole(m.T, "the refusal of the second guest", m.console, func(got string) bool {
		if len(roundsOf(got)) > 0 {
			m.T.Fatal("a second guest writes the disk")
		}
		return strings.Contains(got, "GUEST-RESULT: FAIL write of round 0")
	})
}
