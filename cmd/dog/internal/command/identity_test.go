package command_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
)

func TestANewDiskHasNothingOfItsNamesake(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 1, 1, 0)
		mustRun(t, c, "", "vdi", "create", "disk", "1M")
		mustRun(t, c, "", "vdi", "setattr", "disk", "owner", "alice")
		mustRun(t, c, "", "vdi", "limit", "--iops", "777", "disk")
		mustRun(t, c, "", "vdi", "snapshot", "-s", "secret", "disk")
		mustRun(t, c, "", "vdi", "delete", "disk")
		mustRun(t, c, "", "vdi", "create", "disk", "1M")

		wantRefusal(t, c, "", "not found", "vdi", "getattr", "disk", "owner")
		wantRefusal(t, c, "", "not found", "vdi", "setattr", "-d", "disk", "owner")
		mustRun(t, c, "", "vdi", "setattr", "-x", "disk", "owner", "bob")
		wantResult(t, run(t, c, "", "vdi", "getattr", "disk", "owner"), result{stdout: "bob"})
		wantRefusal(t, c, "", "an earlier volume", "vdi", "rollback", "-f", "-s", "secret", "disk")
		if got := mustRun(t, c, "", "vdi", "limit", "disk"); strings.Contains(got, "777") {
			t.Errorf("the new disk has the limit of the old one:\n%s", got)
		}
	})
}

func TestADiskKeepsItsIdentityForLife(t *testing.T) {
	simulate(t, func(t *testing.T) {
		a := newArchivist(t, "archive")
		a.vdi("setattr web owner alice", 0, "")
		a.vdi("snapshot -s first web", 0, "")
		for _, history := range []string{
			"snapshot web",
			"alter-copy -f -c 2 web",
			"delete web; rollback -f -s first web",
			"delete web; trash restore web",
			"backup --archive @ web; delete web; restore --archive @ web",
		} {
			for line := range strings.SplitSeq(history, "; ") {
				a.vdi(line, 0, "")
			}
			a.vdi("getattr web owner", 0, "^alice$")
			a.vdi("rollback -f -s first web", 0, "")
		}
	})
}

func TestAnEmptyArgumentIsRefused(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 1, 1, 0)
		mustRun(t, c, "", "vdi", "create", "d", "1M")
		mustRun(t, c, "", "vdi", "snapshot", "-s", "", "d") // no tag, as without -s
		mustRun(t, c, "", "vdi", "setattr", "d", "key", "")
		before := listing(t, c)
		for _, line := range []string{
			"vdi delete -s _ d", "vdi read -s _ d", "vdi trash purge -s _ d", "vdi backup -F 1 -s 1 d _",
			"vdi blocklist clear d _", "vdi list --cluster-key _",
		} {
			args := strings.Fields(line)
			for i := range args {
				args[i] = strings.TrimSuffix(args[i], "_")
			}
			wantRefusal(t, c, "", "must not be empty", args...)
		}
		if got := listing(t, c); got != before {
			t.Errorf("got\n%swant\n%s", got, before)
		}
	})
}

func TestAStreamFitsOnlyItsBase(t *testing.T) {
	simulate(t, func(t *testing.T) {
		here, there := formatted(t, 1, 1, 0), formatted(t, 1, 1, 0)
		seed := func(c *cluster, name, shift, content string) {
			mustRun(t, c, "", "vdi", "create", "-z", shift, name, "4M")
			mustRun(t, c, content, "vdi", "write", name)
			mustRun(t, c, "", "vdi", "snapshot", name)
		}
		seed(here, "disk", "20", "ours")
		stream := make(map[int]string) // by the id of its base
		for id := 1; id <= 3; id++ {
			mustRun(t, here, "more", "vdi", "write", "disk", fmt.Sprint(id<<20))
			mustRun(t, here, "", "vdi", "snapshot", "disk")
			stream[id] = mustRun(t, here, "", "vdi", "backup", "-F", fmt.Sprint(id), "-s", fmt.Sprint(id+1), "disk")
		}
		const wrong = "another volume or another snapshot"
		for _, c := range []*cluster{here, there} {
			seed(c, "other", "20", "theirs")
			seed(c, "coarse", "21", "ours")
			seed(c, "copy", "20", "ours")
			wantRefusal(t, c, stream[1], wrong, "vdi", "restore", "-s", "1", "other")
			wantRefusal(t, c, stream[1], "size of objects", "vdi", "restore", "-f", "-s", "1", "coarse")
			wantRefusal(t, c, stream[2], wrong, "vdi", "restore", "-s", "1", "copy")
			mustRun(t, c, stream[1], "vdi", "restore", "-s", "1", "copy")
			wantRefusal(t, c, stream[3], wrong, "vdi", "restore", "-s", "2", "copy")
			mustRun(t, c, stream[2], "vdi", "restore", "-s", "2", "copy")
		}
		mustRun(t, here, "", "vdi", "delete", "-s", "3", "disk")
		wantRefusal(t, here, stream[3], wrong, "vdi", "restore", "-s", "2", "disk")
		mustRun(t, here, stream[3], "vdi", "restore", "-f", "-s", "2", "disk")
	})
}

func TestRetentionLeavesANamesakeThatStemsFromTheDisk(t *testing.T) {
	simulate(t, func(t *testing.T) {
		a := newArchivist(t, "archive")
		for line := range strings.SplitSeq("snapshot -s one web; backup --archive @ -s one web; clone -s one web other; "+
			"snapshot -s two other; delete web; clone -s two other web; backup --archive @ --keep 1 web", "; ") {
			a.vdi(line, 0, "")
		}
		a.vdi("archive verify @", 0, "^Backup 1 .*\nBackup 2 ")
	})
}

func TestAScriptLearnsAboutSnapshots(t *testing.T) {
	simulate(t, func(t *testing.T) {
		a := newArchivist(t, "unused")
		time.Sleep(time.Hour)
		a.vdi("snapshot -s monday web", 0, "")
		a.vdi("list --json", 0, fmt.Sprintf(`"snapshot_time": %q,`, time.Now().UTC().Format(time.RFC3339)))
		a.vdi("delete -v web", 0, "stay, and keep their space: monday\n")
		a.vdi("create web 4M", 0, "")
		a.vdi("delete --json web", 0, `"kept_snapshots": \[\s+"monday"`)
	})
}

func TestBackupsAndLabelsFollowARename(t *testing.T) {
	simulate(t, func(t *testing.T) {
		a := newArchivist(t, "archive")
		a.vdi("label web app=shop", 0, "")
		a.vdi("backup --archive @ web", 0, "")
		a.vdi("rename web between", 0, "")
		a.vdi("rename between shop", 0, "")
		a.vdi("backup --archive @ --keep 1 shop", 0, "")
		a.vdi("label -r", 0, `^shop 0 app=shop\nshop 2 app=shop\n$`) // the first backup's snapshot is gone
		a.vdi("restore --archive @ web", 5, "")                      // and so is that backup
		a.vdi("restore --archive @ shop copy", 0, "")
		a.vdi("delete shop", 0, "")
		a.vdi("trash restore shop", 0, "")
		for _, name := range []string{"shop", "copy"} {
			a.vdi("label "+name, 0, `^app=shop\n$`)
		}
	})
}

func TestARestoreBesideTheRenamedVolumeHasAnotherIdentity(t *testing.T) {
	simulate(t, func(t *testing.T) {
		a := newArchivist(t, "archive")
		a.vdi("backup --archive @ web", 0, "")
		a.vdi("rename web old", 0, "")
		a.vdi("restore --archive @ web", 0, "")
		ids := make(map[sheep.DiskID]bool)
		for _, name := range []string{"web", "old"} {
			rc := a.c.Machines[0].Admin()
			id, err := rc.Lookup(t.Context(), name, remote.Version{})
			if err != nil {
				t.Fatal(err)
			}
			h, err := rc.Header(t.Context(), id)
			if err != nil {
				t.Fatal(err)
			}
			ids[h.Disk()] = true
		}
		if len(ids) != 2 {
			t.Errorf("two volumes have the id %v", ids)
		}
	})
}
