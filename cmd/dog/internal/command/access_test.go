package command_test

import (
	"strings"
	"testing"
	"time"

	"sheepdog/cmd/dog/internal/command"
	"sheepdog/sheep/rpc/proto"
)

// sharing returns a cluster with the shared disk bar, which clients of two nodes have.
func sharing(t *testing.T) *cluster {
	t.Helper()
	c := formatted(t, 3, 2, proto.ClusterLock)
	mustRun(t, c, "", "vdi", "create", "bar", "10M")
	mustRun(t, c, "", "vdi", "snapshot", "-s", "one", "bar")
	mustRun(t, c, "", "vdi", "share", "bar", "on")
	lock(t, c, "bar", 7000, proto.LockNormal)
	lock(t, c, "bar", 7001, proto.LockNormal)
	return c
}

func TestASharedDiskIsNotDestroyedUnderItsClients(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := sharing(t)
		for _, args := range []string{"vdi delete bar", "vdi rollback -f -s one bar"} {
			if r := run(t, c, "", strings.Fields(args)...); r.status != 1 || strings.Count(r.stderr, "'dog vdi detach bar native@127.0.0.1'\n") != 2 {
				t.Errorf("dog %s: %+v, want a refusal that names both clients", args, r)
			}
		}
		if r := run(t, c, "", "vdi", "share", "bar", "off"); r.status != 1 || !strings.Contains(r.stderr, "several clients") {
			t.Errorf("share off: %+v", r)
		}
		mustRun(t, c, "", "vdi", "delete", "-f", "bar")
	})
}

func TestADiskIsNotDeletedWhileItsClientIsAway(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 2, proto.ClusterLock)
		mustRun(t, c, "", "vdi", "create", "bar", "10M")
		lock(t, c, "bar", 7002, proto.LockNormal)
		c.Machines[2].Crash()
		time.Sleep(time.Minute)
		wantResult(t, run(t, c, "", "vm", "list", "-r"), result{stdout: "bar 10485760 0 0 running on 127.0.0.1 (away)\n"})
		if r := run(t, c, "", "vdi", "delete", "bar"); r.status != 1 || !strings.Contains(r.stderr, "dog vdi detach bar native@127.0.0.1") {
			t.Errorf("got %+v, want a refusal", r)
		}
		mustRun(t, c, "", "vdi", "delete", "-f", "bar")
	})
}

func TestUnlockNamesWhomItHasFenced(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := locking(t)
		wantResult(t, runEnv(t, c, command.Env{Args: []string{"vdi", "lock", "unlock", "bar"}, StderrWidth: 80}), result{
			stderr: "native@127.0.0.1 cannot change bar any more; 'dog vdi blocklist clear bar native@127.0.0.1' admits it again.\n",
		})
	})
}

func TestAttachmentsAreListedWithoutLocks(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 2, 0)
		mustRun(t, c, "", "vdi", "create", "bar", "10M")
		lock(t, c, "bar", 7001, proto.LockNormal)
		for args, want := range map[string]string{
			"vm list -r":       "bar 10485760 0 0 running on 127.0.0.1\n",
			"vdi lock list -v": "127.0.0.1:7001        2026-11-21 00:07:11  native@127.0.0.1\n",
			"vdi lock list":    "Owner node(s)\n",
		} {
			if got := mustRun(t, c, "", strings.Fields(args)...); !strings.HasSuffix(got, want) {
				t.Errorf("dog %s: got %q, want %q at its end", args, got, want)
			}
		}
		mustRun(t, c, "", "vdi", "delete", "bar") // as with C's daemons
	})
}

func TestADaemonWithoutAttachmentsSaysSo(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := locking(t)
		c.likeC = true
		for _, args := range []string{"vdi attachments --json", "vdi blocklist list bar", "vdi detach bar 10.0.0.1", "vdi share bar on"} {
			if r := run(t, c, "", strings.Fields(args)...); r.status != 1 || r.stdout != "" || !strings.Contains(r.stderr, "knows no attachments") {
				t.Errorf("dog %s: %+v", args, r)
			}
		}
		wantResult(t, run(t, c, "", "vm", "list", "-r", "bar"), result{stdout: "bar 10485760 0 0 running on 127.0.0.1\n"})
		wantResult(t, run(t, c, "", "vdi", "lock", "unlock", "bar"), result{})
		wantResult(t, run(t, c, "", "vm", "list", "-r", "bar"), result{stdout: "bar 10485760 0 0 not running\n"})
	})
}

func TestHoldersAreCompleted(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := locking(t)
		run(t, c, "", "vdi", "detach", "bar", "10.0.0.9")
		for line, want := range map[string]string{
			"vdi detach bar":          "native@127.0.0.1\n",
			"vdi blocklist clear bar": "10.0.0.9\n",
			"vdi attach bar":          "127.0.0.1\n",
			"vdi share bar":           "on\noff\n",
		} {
			if got := run(t, c, "", append(strings.Fields("__complete "+line), "")...).stdout; got != want+":4\n" {
				t.Errorf("%s: got %q, want %q", line, got, want)
			}
		}
	})
}
