package command_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// TestTheNextRunFinishesWhatAKilledOneHasBegun kills dog at every step.
func TestTheNextRunFinishesWhatAKilledOneHasBegun(t *testing.T) {
	content := strings.Repeat("x", 2<<20)
	for line, want := range map[string]string{
		"create -P -z 20 new 2M": strings.Repeat("\x00", 2<<20), "clone -P -s 1 old new": content, "clone -n -s 1 old new": content,
	} {
		simulateCase(t, line, func(t *testing.T) {
			c, args, refused := formatted(t, 1, 1, 0), strings.Fields("vdi "+line), 0
			mustRun(t, c, "", "vdi", "create", "-z", "20", "old", "2M")
			mustRun(t, c, content, "vdi", "write", "old")
			mustRun(t, c, "", "vdi", "snapshot", "old")
			for n := 0; !killedAfter(t, c, n, args...); n++ {
				synctest.Wait()
				if run(t, c, "", args...).status != 0 {
					refused++
				} else if wantText(t, c, want, "new"); !strings.Contains(mustRun(t, c, "", "vdi", "list", "-r", "new"), " 2097152 2097152 0 ") {
					t.Errorf("dog was killed after %d requests, and the disk lacks objects of its own", n)
				}
				mustRun(t, c, "", "vdi", "delete", "new")
			}
			if refused > 1 { // between the creation and its mark
				t.Errorf("the next run has failed after %d of the kills", refused)
			}
			wantRefusal(t, c, "", "VDI exists", args...)
		})
	}
}

func TestTheNextBackupDeletesTheSnapshotOfAKilledOne(t *testing.T) {
	simulate(t, func(t *testing.T) {
		a := newArchivist(t, "archive")
		a.vdi("backup --archive @.zip web", 0, "") // another archive keeps its snapshot
		for n := 0; !strings.Contains(mustRun(t, a.c, "", "vdi", "list", "-r"), "s web 2 "); n++ {
			time.Sleep(time.Millisecond)
			killedAfter(t, a.c, n, "vdi", "backup", "--archive", a.path, "web")
		}
		a.vdi("backup --archive @ web", 0, "")
		a.vdi("list -r web", 0, `^s web 1 .*\ns web 3 .*\n= web .*\n$`)
	})
}

func TestAMistypedArchiveIsNotCreated(t *testing.T) {
	simulate(t, func(t *testing.T) {
		a := newArchivist(t, "typo/archive")
		a.vdi("backup --archive @ web", 2, "no such file")
		a.vdi("backup --archive @.zip web", 2, "no such file")
		if _, err := os.Stat(filepath.Dir(a.path)); err == nil {
			t.Error("dog has created the parent")
		}
	})
}

func TestTheNextRollbackDeletesWhatAKilledOneHasLeft(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, args := formatted(t, 1, 1, 0), strings.Fields("vdi rollback -f -s one web")
		mustRun(t, c, "", "vdi", "create", "-z", "20", "web", "1M")
		mustRun(t, c, "", "vdi", "snapshot", "-s", "one", "web")
		mustRun(t, c, "", "vdi", "snapshot", "-s", "rollback.mine", "web")
		for n := 0; !killedAfter(t, c, n, args...); n++ {
			synctest.Wait()
			mustRun(t, c, "", args...)
			if list := mustRun(t, c, "", "vdi", "list", "-r"); strings.Count(list, "\n") != 3 || !strings.Contains(list, "rollback.mine") {
				t.Fatalf("dog was killed after %d requests, and its next run leaves\n%s", n, list)
			}
		}
	})
}

func TestTheNextLoadContinuesAKilledOne(t *testing.T) {
	simulate(t, func(t *testing.T) {
		from, path := formatted(t, 1, 1, 0), filepath.Join(t.TempDir(), "save")
		mustRun(t, from, "", "vdi", "create", "-z", "20", "web", "2M")
		for i, text := range []string{"one", "two"} {
			mustRun(t, from, text, "vdi", "write", "web", fmt.Sprint(i<<20))
			mustRun(t, from, "", "vdi", "snapshot", "-s", text, "web")
		}
		mustRun(t, from, "", "vdi", "clone", "-s", "one", "web", "clone")
		mustRun(t, from, "", "vdi", "snapshot", "clone")
		mustRun(t, from, "", "cluster", "snapshot", "save", "all", path)
		c := formatted(t, 1, 1, 0)
		for n, done := 0, false; !done; n++ {
			prefix := fmt.Sprint(n, "-")
			args := []string{"cluster", "snapshot", "load", "--prefix", prefix, "all", path}
			done = killedAfter(t, c, n, args...)
			synctest.Wait()
			if r := run(t, c, "", args...); (r.status != 0) != done {
				t.Fatalf("dog was killed after %d requests, and its next run: %+v", n, r)
			}
			got := mustRun(t, c, "", "vdi", "read", prefix+"web", "1M", "3") + mustRun(t, c, "", "vdi", "read", prefix+"clone", "0", "3")
			if list := mustRun(t, c, "", "vdi", "list", "-r"); got != "twoone" || strings.Count(list, "\n") != 5 {
				t.Fatalf("dog was killed after %d requests; read %q from\n%s", n, got, list)
			}
			for line := range strings.SplitSeq("clone; -s 1 clone; web; -s two web; -s one web", "; ") {
				words := strings.Fields("vdi delete " + line)
				words[len(words)-1] = prefix + words[len(words)-1]
				mustRun(t, c, "", words...)
			}
		}
		mustRun(t, c, "", "vdi", "create", "-z", "20", "web", "2M")
		wantRefusal(t, c, "", "exists", "cluster", "snapshot", "load", "--prefix", "", "all", path)
	})
}
