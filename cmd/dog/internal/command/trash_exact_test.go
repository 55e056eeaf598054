package command_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// wantRefusal runs dog, which must fail with a message that contains text.
func wantRefusal(t *testing.T, c *cluster, stdin, text string, args ...string) {
	t.Helper()
	if r := run(t, c, stdin, args...); r.status == cli.ExitSuccess || !strings.Contains(r.stderr, text) {
		t.Errorf("dog %q: got status %d and %q, want a failure with %q", args, r.status, r.stderr, text)
	}
}

func TestARestoreTakesNoCopyThatHasMissedAWrite(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const size = 12 << 20
		c := formatted(t, 3, 2, 0)
		mustRun(t, c, "", "cluster", "recover", "disable")
		mustRun(t, c, "", "vdi", "create", "-z", "20", "disk", "12M")
		mustRun(t, c, strings.Repeat("o", size), "vdi", "write", "disk")
		c.Machines[2].Stop()
		mustRun(t, c, strings.Repeat("n", size), "vdi", "write", "disk")
		c.Machines[2].Start()
		synctest.Wait()
		mustRun(t, c, "", "vdi", "delete", "disk")
		mustRun(t, c, "", "cluster", "recover", "enable")
		c.AwaitRecovery()
		c.Machines[1].Stop()
		if run(t, c, "", "vdi", "trash", "restore", "disk", "early").status == cli.ExitSuccess {
			if old := strings.Count(mustRun(t, c, "", "vdi", "read", "early"), "o"); old > 0 {
				t.Errorf("the restore has succeeded, but %d bytes are old", old)
			}
		}
		c.Machines[1].Start()
		synctest.Wait()
		mustRun(t, c, "", "vdi", "trash", "restore", "disk")
		wantText(t, c, strings.Repeat("n", size), "disk")
	})
}

func TestADiskThatIsDeletedBeforeItsCopiesAreVerifiedIsRestored(t *testing.T) {
	for _, policy := range []string{"2", "2:1"} {
		simulateCase(t, policy, func(t *testing.T) {
			c, content := formatted(t, 3, 2, 0), strings.Repeat("x", 6<<20)
			mustRun(t, c, "", "cluster", "recover", "disable")
			mustRun(t, c, "", "vdi", "create", "-z", "20", "-c", policy, "disk", "6M")
			mustRun(t, c, content, "vdi", "write", "disk")
			for _, m := range c.Machines {
				m.Stop()
				m.Start()
				time.Sleep(time.Second)
			}
			mustRun(t, c, "", "vdi", "delete", "disk")
			mustRun(t, c, "", "vdi", "trash", "restore", "disk")
			wantText(t, c, content, "disk")
		})
	}
}

func TestADiskThatWasEmptiedIsNotRestored(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, content := formatted(t, 1, 1, 0), strings.Repeat("x", 2<<20)
		mustRun(t, c, "", "vdi", "create", "-z", "20", "disk", "2M")
		mustRun(t, c, content, "vdi", "write", "disk")
		mustRun(t, c, "", "vdi", "delete", "-B", "1", "-I", "1", "disk")
		mustRun(t, c, "", "vdi", "trash", "restore", "disk")
		wantText(t, c, content, "disk")

		c.likeC = true // dog then deletes as C's does
		mustRun(t, c, "", "vdi", "delete", "disk")
		c.likeC = false
		wantRefusal(t, c, "", "emptied before", "vdi", "trash", "restore", "disk")
	})
}

func TestTheInodeOfADeletionThatFailedIsNotRestored(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 1, 1, 0)
		mustRun(t, c, "", "vdi", "create", "-z", "20", "test", "2M")
		mustRun(t, c, "x", "vdi", "write", "test")
		inode := sheep.InodeObject(testVDI)
		if err := c.Machines[0].Store().Keep(inode, proto.MapEnd, 7, 1); err != nil {
			t.Fatal(err)
		}
		wantRefusal(t, c, "", "is not in the trash", "vdi", "trash", "restore", "test", "again")

		mustRun(t, c, "y", "vdi", "write", "test", "1M")
		mustRun(t, c, "", "vdi", "delete", "test")
		mustRun(t, c, "", "vdi", "trash", "purge", "test") // leaves the first attempt, whose family differs
		wantRefusal(t, c, "", "is not in the trash", "vdi", "trash", "restore", "test", "again")
	})
}
