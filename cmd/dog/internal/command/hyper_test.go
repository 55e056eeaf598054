package command_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
)

func TestHyperVolumesShareObjects(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, farm := formatted(t, 3, 1, proto.ClusterLock), t.TempDir()
		dog := func(stdin, args string) string {
			t.Helper()
			time.Sleep(time.Second) // the cluster tells operations apart by their simulated times
			return mustRun(t, c, stdin, strings.Fields(args)...)
		}
		want := func(disk, want string) {
			t.Helper()
			if got := dog("", "vdi read "+disk+" 0 4") + dog("", "vdi read "+disk+" 9P 7"); got != want {
				t.Fatalf("%s: got %q, want %q", disk, got, want)
			}
		}
		dog("", "vdi create -y big 16P")
		dog("the ", "vdi write big")
		dog("old end", "vdi write big 9P")
		dog("", "vdi snapshot -s one big")
		dog("new", "vdi write big 9P")
		if list := dog("", "vdi list -r big"); !strings.Contains(list, " 4194304 4194304 ") {
			t.Errorf("want one own and one shared object:\n%s", list)
		}
		dog("", "vdi snapshot -s two big")
		dog("", "vdi clone -s one big clone")
		dog("", "vdi clone -n -s two big copy")
		want("copy", "the new end")
		archive := t.TempDir()
		dog("", "vdi backup -s two --archive "+archive+" big")
		dog("", "vdi restore --archive "+archive+" big archived")
		want("archived", "the new end")
		dog("", "cluster snapshot save all "+farm)

		dog(dog("", "vdi backup -F one -s two big"), "vdi restore -s one big")
		want("-s 3 big", "the new end")
		dog("", "vdi rollback -f -s one big")
		wantResult(t, run(t, c, "", "vdi", "alter-copy", "-f", "-c", "2:1", "big"),
			result{stderr: "big's redundancy level is set to 2:1, the old one was 1.\n"})
		for _, snapshot := range []string{"one", "two", "3"} {
			dog("", "vdi delete -s "+snapshot+" big")
		}
		dog("", "vdi trash restore -s two big again")
		c.restart()
		want("big", "the old end")
		want("clone", "the old end")
		want("again", "the new end")
		dog("", "cluster check")

		dog("yes\n", "cluster snapshot load all "+farm)
		want("-s one big", "the old end")
		want("big", "the new end")
	})
}

// splitRoot moves the entries of a small hyper volume into a leaf, as C's clients do with a
// large one.
func splitRoot(t *testing.T, c *remote.Cluster, name string) {
	t.Helper()
	ctx := t.Context()
	id, err := c.Lookup(ctx, name, remote.Version{})
	h, headerErr := c.Header(ctx, id)
	if err := errors.Join(err, headerErr); err != nil {
		t.Fatal(err)
	}
	entries, err := c.Allocated(ctx, h)
	if err != nil {
		t.Fatal(err)
	}
	child := proto.BTreeChild{Last: entries[len(entries)-1].Index, ID: sheep.BTreeObject(id, 0)}
	leaf := proto.BTreeNode{Depth: proto.BTreeLeafDepth, Entries: entries}
	root := proto.BTreeNode{Depth: proto.BTreeLeafDepth + 1, Children: []proto.BTreeChild{child}}
	header := h.Append(make([]byte, 0, proto.MapOffset))[:proto.MapOffset]
	err = errors.Join(c.Create(ctx, child.ID, 0, leaf.Append(nil), 0, 0), c.Write(ctx, sheep.InodeObject(id), root.Append(header), 0, 0))
	if err != nil {
		t.Fatal(err)
	}
}

func TestAPurgeKeepsTheTreesOfOtherDeletions(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 1, 1, 0)
		mustRun(t, c, "", "vdi", "create", "-y", "big", "1T")
		mustRun(t, c, "wool", "vdi", "write", "big")
		mustRun(t, c, "", "vdi", "snapshot", "-s", "one", "big")
		splitRoot(t, c.nodes.Machines[0].Admin(), "big")
		for _, line := range []string{"delete -s one big", "delete big", "trash purge -s one big", "trash restore big"} {
			time.Sleep(time.Second) // the cluster tells operations apart by their simulated times
			mustRun(t, c, "", strings.Fields("vdi "+line)...)
		}
		wantResult(t, run(t, c, "", "vdi", "read", "big", "0", "4"), result{stdout: "wool"})
	})
}
