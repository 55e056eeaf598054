package command_test

import (
	"context"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"sheepdog/cmd/dog/internal/command"
	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
)

// convertible returns a cluster that locks, and the content of its disk "test". The disk
// has two copies of four objects, and a conversion copies one object a second.
func convertible(t *testing.T) (*cluster, []byte) {
	t.Helper()
	c := formatted(t, 4, 2, proto.ClusterLock)
	content := make([]byte, 4<<20)
	rand.NewChaCha8([32]byte{}).Read(content)
	mustRun(t, c, "", "vdi", "create", "-z", "20", "test", "4M")
	mustRun(t, c, string(content), "vdi", "write", "test")
	mustRun(t, c, "", "node", "recovery", "set-throttle", "0", "0", "1M")
	return c, content
}

// convert runs alter-copy, and calls between in the place of the pause after each object.
func convert(t *testing.T, c *cluster, policy string, between func() error) result {
	t.Helper()
	return runEnv(t, c, command.Env{
		Args:  []string{"vdi", "alter-copy", "-f", "-c", policy, "test"},
		Pause: func(context.Context, time.Duration) error { return between() },
	})
}

func TestAConversionKeepsToTheRateOfRecovery(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, _ := convertible(t)
		began := time.Now()
		r := run(t, c, "", "vdi", "alter-copy", "-f", "-c", "2:1", "test")
		if took := time.Since(began); r.status != 0 || took.Round(time.Second) != 4*time.Second {
			t.Errorf("4 MiB at 1 MiB/s took %v: %+v", took, r)
		}
		if before, after := c.stored(sheep.DataObject(testVDI, 0)), c.stored(sheep.DataObject(testVDI+1, 0)); before != 0 || after != 3 {
			t.Errorf("got %d old copies and %d strips, want 0 and 3", before, after)
		}
	})
}

func TestAnInterruptedConversionLeavesAWholeDiskAndGoesOn(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, content := convertible(t)
		if r := convert(t, c, "2:2", func() error { return context.Canceled }); !strings.Contains(r.stderr, "partly converted") {
			t.Fatalf("got %+v, want an interruption", r)
		}
		mustRun(t, c, "new", "vdi", "write", "test")
		copy(content, "new")
		mustRun(t, c, "", "vdi", "snapshot", "-s", "mixed", "test")
		backup := mustRun(t, c, "", "vdi", "backup", "-F", "1", "-s", "mixed", "test")
		c.restart()
		mustRun(t, c, "", "node", "recovery", "set-throttle", "0", "0", "1M")
		restored := strings.TrimSpace(mustRun(t, c, backup, "vdi", "restore", "-v", "-s", "1", "test"))
		restored = restored[strings.LastIndex(restored, " ")+1:]
		wantText(t, c, string(content), "-s", restored, "test")
		mustRun(t, c, "", "vdi", "delete", "-s", restored, "test")
		mustRun(t, c, "", "vdi", "rollback", "-f", "-s", "mixed", "test")
		wantResult(t, run(t, c, "", "vdi", "check", "test"), result{stdout: "finish check&repair test\n"})
		mustRun(t, c, "", "vdi", "check", "-e", "test")

		copied := 0
		if r := convert(t, c, "2:2", func() error { copied++; return nil }); r.status != 0 || copied != 3 {
			t.Fatalf("copied %d objects, want the other 3: %+v", copied, r)
		}
		wantText(t, c, string(content), "test")
		mustRun(t, c, "", "vdi", "delete", "test")
		mustRun(t, c, "", "vdi", "delete", "-s", "mixed", "test")
		mustRun(t, c, "", "vdi", "trash", "restore", "-s", "mixed", "test", "again")
		wantText(t, c, string(content), "again")
	})
}

func TestAConversionFollowsASnapshotAndStopsAtARollback(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, content := convertible(t)
		once := func(args ...string) func() error {
			return sync.OnceValue(func() error { mustRun(t, c, "", args...); return nil })
		}
		if r := convert(t, c, "2:1", once("vdi", "snapshot", "-s", "mine", "test")); r.status != 0 {
			t.Fatalf("with a snapshot: %+v", r)
		}
		wantResult(t, convert(t, c, "3", once("vdi", "rollback", "-f", "-s", "mine", "test")),
			result{stderr: "A rollback or another alter-copy has set test's redundancy level to 2:1.\n", status: 1})
		wantText(t, c, string(content), "test")
	})
}

func TestAnIdleNativeClientKeepsItsOldObjects(t *testing.T) {
	for name, lock := range map[string]proto.VDIBody{"QEMU": {Type: proto.LockNormal}, "tgt": {Type: proto.LockShared}} {
		simulateCase(t, name, func(t *testing.T) {
			c, _ := convertible(t)
			open := remote.Request{Op: proto.OpLockVDI, Body: lock.Body(), Data: proto.AppendLookup(nil, "test", "")}
			if _, _, err := c.Machines[0].Admin().Do(t.Context(), open); err != nil {
				t.Fatal(err)
			}
			r, old := run(t, c, "", "vdi", "alter-copy", "-f", "-c", "2:1", "test"), sheep.DataObject(testVDI, 0)
			if r.status != 0 || c.stored(old) != 2 {
				t.Fatalf("%d old copies are left, want 2: %+v", c.stored(old), r)
			}
			_, advice, _ := strings.Cut(r.stderr, "  dog ")
			mustRun(t, c, "", strings.Fields(advice)...)
			if c.stored(old) != 0 {
				t.Errorf("dog %s does not free the old copies", advice)
			}
		})
	}
}
