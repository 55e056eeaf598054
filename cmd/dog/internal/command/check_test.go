package command_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"sheepdog/cmd/dog/internal/command"
	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// damaged returns a cluster of four nodes with a VDI of three copies, and its
// first data object.
func damaged(t *testing.T) (*cluster, sheep.ObjectID, []int) {
	t.Helper()
	c := formatted(t, 4, 3, 0)
	mustRun(t, c, "", "vdi", "create", "test", "10M")
	mustRun(t, c, strings.Repeat("x", 1000), "vdi", "write", "test")
	id := sheep.DataObject(0x7c2b25, 0)
	return c, id, c.holders(id, 3)
}

// mustRun runs dog and fails the test unless it succeeds in silence.
func mustRun(t *testing.T, c *cluster, stdin string, args ...string) string {
	t.Helper()
	r := run(t, c, stdin, args...)
	if r.status != 0 || r.stderr != "" {
		t.Fatalf("dog %v: status %d, %s", args, r.status, r.stderr)
	}
	return r.stdout
}

func wantResult(t *testing.T, got, want result) {
	t.Helper()
	if got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestCheckRepairsWhatDiffersFromMost(t *testing.T) {
	simulate(t, func(t *testing.T) {
		for _, likeC := range []bool{false, true} {
			c, id, at := damaged(t)
			c.likeC = likeC
			c.diverge(at[0], id, 1)
			wantResult(t, run(t, c, "", "vdi", "check", "test"),
				result{stdout: "fixed replica " + id.String() + "\nfinish check&repair test\n"})
			if !slices.Equal(c.Machines[at[0]].ReadCopy(id), c.Machines[at[1]].ReadCopy(id)) {
				t.Error("the copy that differed still does")
			}
			wantResult(t, run(t, c, "", "vdi", "check", "test"), result{stdout: "finish check&repair test\n"})
		}
	})
}

func TestCheckSaysWhichCopyWon(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, id, at := damaged(t)
		name := func(i int) string { return fmt.Sprintf("127.0.0.1:%d", firstPort+at[i]) }
		c.diverge(at[0], id, 1)
		wantResult(t, run(t, c, "", "vdi", "check", "-v", "test"), result{stdout: "fixed replica " + id.String() + " at " + name(0) +
			" by the copy of " + name(1) + ": 2 of 3 agree\nfinish check&repair test\n"})
		c.Machines[at[2]].DropCopy(id)
		r := run(t, c, "", "vdi", "check", "--json", "test")
		want := `"object":"` + id.String() + `","what":"missing","node":"` + name(2) + `"`
		if flat := strings.NewReplacer(" ", "", "\n", "").Replace(r.stdout); r.status != 0 || !strings.Contains(flat, want) {
			t.Errorf("got %+v, want JSON with %s", r, want)
		}
	})
}

func TestCheckTakesTheNewestWithoutMajority(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, id, at := damaged(t)
		newest := c.Machines[at[1]].ReadCopy(id)
		c.diverge(at[0], id, 1)
		c.diverge(at[2], id, 2)
		c.Machines[at[1]].WriteCopy(id, 7, sheep.Write{Data: newest[:1]})
		wantResult(t, run(t, c, "", "vdi", "check", "test"),
			result{stdout: strings.Repeat("fixed replica "+id.String()+"\n", 2) + "finish check&repair test\n"})
		for _, i := range at {
			if !slices.Equal(c.Machines[i].ReadCopy(id), newest) {
				t.Errorf("node %d has another copy than the newest", i)
			}
		}
	})
}

func TestCheckLeavesADrawToThePerson(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, id, at := damaged(t)
		c.diverge(at[0], id, 1)
		c.Machines[at[2]].DropCopy(id)
		wantResult(t, run(t, c, "", "vdi", "check", "test"),
			result{stdout: "finish check&repair test\n", stderr: "no majority of " + id.String() + "\n", status: 1})
		r := run(t, c, "", "vdi", "check", "-v", "test")
		want := "no majority of " + id.String() + ": the copies of 127.0.0.1:"
		if r.status != 1 || r.stdout != "finish check&repair test\n" || !strings.HasPrefix(r.stderr, want) || !strings.Contains(r.stderr, "equally new") {
			t.Errorf("got %+v, want status 1 and %q", r, want)
		}
		oldest := c.Machines[min(at[0], at[1])].ReadCopy(id)
		wantResult(t, run(t, c, "", "vdi", "check", "-f", "test"),
			result{stdout: "fixed replica " + id.String() + "\nfixed missing " + id.String() + "\nfinish check&repair test\n"})
		for _, i := range at {
			if !slices.Equal(c.Machines[i].ReadCopy(id), oldest) {
				t.Errorf("node %d has another copy than the oldest member had", i)
			}
		}
	})
}

// Node 0 owns the VDI and reads its own copies, so no read repair comes before the check.
func TestCheckRepairsWhatIsMissing(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 3, 0)
		mustRun(t, c, "", "vdi", "create", "test", "10M")
		mustRun(t, c, "x", "vdi", "write", "test")
		id, inode, at := sheep.DataObject(testVDI, 0), sheep.InodeObject(testVDI), []int{1, 2}
		for _, i := range at {
			c.Machines[i].DropCopy(id)
		}
		c.Machines[1].DropCopy(inode)
		wantResult(t, run(t, c, "", "vdi", "check", "test"), result{
			stdout: "fixed missing " + inode.String() + "\n" + strings.Repeat("fixed missing "+id.String()+"\n", 2) + "finish check&repair test\n"})
		for _, i := range at {
			if c.Machines[i].ReadCopy(id) == nil {
				t.Errorf("node %d still lacks its copy", i)
			}
		}
	})
}

func TestCheckTellsWhatCannotBeRepaired(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, id, at := damaged(t)
		c.Machines[at[0]].DropCopy(id)
		c.fail(proto.OpRepairReplica, proto.ResultNoSpace)
		r := run(t, c, "", "vdi", "check", "test")
		if want := "failed to repair object " + id.String() + " at 127.0.0.1:"; !strings.HasPrefix(r.stderr, want) || r.status != 1 {
			t.Errorf("got %+v, want status 1 and %q", r, want)
		}

		c.fail(proto.OpRepairReplica, proto.ResultSuccess)
		c.Machines[at[1]].DropCopy(id)
		c.Machines[at[2]].DropCopy(id)
		wantResult(t, run(t, c, "", "vdi", "check", "test"),
			result{stderr: "no node has " + id.String() + "\n", stdout: "finish check&repair test\n", status: 1})
		wantResult(t, run(t, c, "", "cluster", "check"),
			result{stderr: "no node has " + id.String() + "\n", stdout: "fix vdi test\nfinish check&repair test\n", status: 1})
	})
}

func TestCheckComparesSharedObjectsOnce(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, id, at := damaged(t)
		mustRun(t, c, "", "vdi", "snapshot", "-s", "tag", "test")
		c.takeRequests()
		mustRun(t, c, "", "cluster", "check")
		asked := 0
		for _, op := range c.takeRequests() {
			if op == proto.OpGetCopy.String() {
				asked++
			}
		}
		if want := len(at) * 3; asked != want { // two inodes and the data object id
			t.Errorf("the copies of %v and of two inodes were asked for %d times, want %d", id, asked, want)
		}
	})
}

func TestCheckOfExistence(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, id, at := damaged(t)
		c.Machines[at[0]].DropCopy(id)
		r := run(t, c, "", "vdi", "check", "-e", "test")
		want := "] oid " + id.String() + " is missing.\ntest lost 1 object(s).\n"
		if !strings.HasPrefix(r.stdout, "[127.0.0.1:70") || !strings.HasSuffix(r.stdout, want) || r.status != 1 {
			t.Errorf("got %+v, want status 1 and %q", r, want)
		}
		if c.Machines[at[0]].ReadCopy(id) != nil {
			t.Error("the missing copy was repaired")
		}
	})
}

func TestCheckRefusesErasureCodeWithoutZones(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 2, 2, 0)
		r := runEnv(t, c, command.Env{Args: strings.Fields("vdi create -c 2:1 wide 10M"), StderrWidth: 80})
		if !strings.Contains(r.stderr, "only 2 zones") {
			t.Fatalf("vdi create: %+v, want a warning", r)
		}
		wantResult(t, run(t, c, "", "vdi", "check", "wide"),
			result{stderr: "ABORT: Not enough active zones for consistency-checking erasure coded VDI\n", status: 1})
	})
}
