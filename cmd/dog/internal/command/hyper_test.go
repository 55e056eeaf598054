package command_test

import (
	"strings"
	"testing"
	"time"

	"sheepdog/sheep/proto"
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
