package command_test

import (
	"crypto/sha256"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"sheepdog/sheep/rpc/proto"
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

func TestALoadThatCannotFitFormatsNothing(t *testing.T) {
	for _, test := range []struct {
		name, policy string
		nodes        int
		flags        proto.ClusterFlags
		space        uint64
		want         string // empty if the save fits
	}{
		{"too few zones for the strips", "2:1", 2, 0, 1 << 30, "needs 3 zones, and the cluster has 2"},
		{"too few zones for a strict cluster", "3", 2, proto.ClusterStrict, 1 << 30, "needs 3 zones, and the cluster has 2"},
		{"too little space", "3", 2, 0, 2 << 20, "at least 6.0 MB with its redundancy, and the zones can take 4.0 MB"},
		{"fewer copies, and no room for the zeroes", "3", 2, 0, 3 << 20, ""},
	} {
		simulateCase(t, test.name, func(t *testing.T) {
			from, dir := formatted(t, 3, 1, 0), t.TempDir()
			mustRun(t, from, "", "vdi", "create", "-c", test.policy, "saved", "8M")
			mustRun(t, from, strings.Repeat("x", 3<<20), "vdi", "write", "saved")
			mustRun(t, from, "", "vdi", "snapshot", "saved")
			mustRun(t, from, "", "vdi", "snapshot", "saved") // shares its data
			mustRun(t, from, "", "cluster", "snapshot", "save", "--sha256", "s", dir)

			to := formatted(t, test.nodes, 1, test.flags)
			mustRun(t, to, "", "vdi", "create", "present", "1M")
			to.space = test.space
			time.Sleep(time.Second) // the cluster tells operations apart by their simulated times
			r := run(t, to, "yes\n", "cluster", "snapshot", "load", "s", dir)
			kept := mustRun(t, to, "", "vdi", "list", "-r", "present") != ""
			if refused := test.want != ""; refused != kept || refused != (r.status != 0) || !strings.Contains(r.stderr, test.want) {
				t.Errorf("got %+v, want %q; the disk is kept: %v", r, test.want, kept)
			}
		})
	}
}

func TestASaveIsLoadedIntoAClusterThatWasNeverFormatted(t *testing.T) {
	simulate(t, func(t *testing.T) {
		from, dir := formatted(t, 3, 2, 0), t.TempDir()
		mustRun(t, from, "", "vdi", "create", "saved", "8M")
		mustRun(t, from, "data", "vdi", "write", "saved")
		mustRun(t, from, "", "vdi", "snapshot", "saved")
		mustRun(t, from, "", "cluster", "snapshot", "save", "s", dir)
		to := unformatted(t, 3)
		time.Sleep(time.Second) // the cluster tells operations apart by their simulated times
		mustRun(t, to, "", "cluster", "snapshot", "load", "s", dir)
		if got := mustRun(t, to, "", "vdi", "read", "saved", "0", "4"); got != "data" {
			t.Errorf("read %q", got)
		}
	})
}
