package command_test

import (
	"crypto/sha256"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"sheepdog/sheep/proto"
)

func TestALoadAsksAndVerifiesBeforeItFormats(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, dir := formatted(t, 1, 1, proto.ClusterLock), t.TempDir()
		snapshot := func(stdin string, args ...string) result {
			return run(t, c, stdin, append([]string{"cluster", "snapshot"}, args...)...)
		}
		wantText := func(name, want string) {
			t.Helper()
			wantResult(t, run(t, c, "", "vdi", "read", name, "0", "3"), result{stdout: want})
		}
		mustRun(t, c, "", "vdi", "create", "test", "1M")
		mustRun(t, c, "old", "vdi", "write", "test")
		mustRun(t, c, "", "vdi", "snapshot", "-s", "one", "test")
		mustRun(t, c, "new", "vdi", "write", "test")
		wantResult(t, snapshot("", "save", "--sha256", "s", dir), result{})
		wantResult(t, snapshot("", "list", dir), result{stdout: "Index\t\tTag\t\tSnapshot Time\n1\t\ts\t\tSat Nov 21 00:07:11 2026\n"})
		wantResult(t, snapshot("", "show", "1", dir), result{stdout: "1. VDI id: 7c2b25, name: test, tag: one\n"})
		wantResult(t, snapshot("", "verify", "s", dir), result{})
		wantResult(t, snapshot("", "load", "--prefix", "x", "s", dir), result{})
		wantText("xtest", "old")
		snapshot("no\n", "load", "s", dir)
		wantText("test", "new")

		time.Sleep(time.Second) // the cluster tells operations apart by their simulated times
		locks := mustRun(t, c, "", "cluster", "lock")
		mustRun(t, c, "yes\n", "cluster", "snapshot", "load", "s", dir)
		wantText("test", "old")
		wantResult(t, run(t, c, "", "cluster", "lock"), result{stdout: locks})

		zeroes := sha256.Sum256(make([]byte, 1<<20))
		if err := os.Remove(fmt.Sprintf("%s/objects/%x/%x", dir, zeroes[:1], zeroes[1:])); err != nil {
			t.Fatal(err)
		}
		if r := snapshot("yes\n", "load", "s", dir); r.status != 2 || !strings.HasSuffix(r.stderr, "is missing\nFail to load snapshot\n") {
			t.Errorf("load of a damaged save: got %+v", r)
		}
		wantText("test", "old")
		wantResult(t, snapshot("", "prune", "s", dir), result{})
		wantResult(t, snapshot("", "show", "s", dir), result{status: 2, stderr: "Snapshot index or tag does not exist.\nFail to show snapshot\n"})
	})
}
