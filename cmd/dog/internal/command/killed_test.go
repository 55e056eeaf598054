package command_test

import (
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
