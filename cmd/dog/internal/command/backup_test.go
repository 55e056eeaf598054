package command_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/cmd/dog/internal/command"
	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/sheeptest"
)

// listing returns the VDIs as dog vdi list has them, with their content.
func listing(t *testing.T, c *cluster) string {
	t.Helper()
	all := mustRun(t, c, "", "vdi", "list", "-r")
	for line := range strings.Lines(all) {
		fields := strings.Fields(line)
		args := []string{"vdi", "read", fields[1]}
		if fields[2] != "0" {
			args = append(args, "-s", fields[2])
		}
		all += fmt.Sprintf("%x\n", sha256.Sum256([]byte(mustRun(t, c, "", args...))))
	}
	return all
}

// trailerSize is how many bytes a backup has more than one of C's dog.
const trailerSize = 176

// TestBackupsAreThoseOfC compares a backup with the bytes that C's dog writes.
func TestBackupsAreThoseOfC(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 2, 0)
		mustRun(t, c, "", "vdi", "create", "test", "20M")
		mustRun(t, c, strings.Repeat("x", 9<<20), "vdi", "write", "test")
		mustRun(t, c, "", "vdi", "snapshot", "-s", "one", "test")
		changed := strings.Repeat("y", 512)
		mustRun(t, c, changed, "vdi", "write", "test", fmt.Sprint(5<<20), "512")
		mustRun(t, c, "x", "vdi", "write", "test", "0", "1") // an object of its own that is the same
		mustRun(t, c, "", "vdi", "snapshot", "-s", "two", "test")
		want := "\x01\x00\x00\x00\x92\x11\x92\x11" + // as written by C's dog 1.0.1
			"\x01\x00\x00\x00\x00\x00\x10\x00\x00\x02\x00\x00\x00\x00\x00\x00" + changed +
			"\xff\xff\xff\xff\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"
		c.takeRequests()
		if got := mustRun(t, c, "", "vdi", "backup", "-F", "one", "-s", "two", "test"); !strings.HasPrefix(got, want) || len(got) != 552+trailerSize {
			t.Errorf("%d bytes: %x", len(got), got)
		}
		reads := len(slices.DeleteFunc(c.takeRequests(), func(op string) bool { return op != proto.OpReadObj.String() }))
		if reads != 3+2+4+3 { // headers, maps, both versions of two objects, and samples
			t.Errorf("%d objects were read, want 12", reads)
		}
		if got := mustRun(t, c, "", "vdi", "backup", "-F", "two", "-s", "2", "test"); len(got) != 24+trailerSize {
			t.Errorf("a backup without a change has %d bytes", len(got))
		}
	})
}

// TestBackupsComeBack changes a disk between snapshots in all ways and makes each of them
// anew, of the one before and the backup, in the same cluster and in another.
func TestBackupsComeBack(t *testing.T) {
	t.Parallel()
	for _, shift := range []string{"20", "23"} {
		simulateCase(t, "block size shift "+shift, func(t *testing.T) {
			seed := sheeptest.Seed(t)
			random := rand.New(rand.NewPCG(seed, 0))
			content := rand.NewChaCha8([32]byte{byte(seed)})
			here, there := formatted(t, 1, 1, 0), formatted(t, 1, 1, 0)
			for _, c := range []*cluster{here, there} {
				mustRun(t, c, "", "vdi", "create", "-z", shift, "test", "10M")
				mustRun(t, c, "", "vdi", "snapshot", "-s", "s0", "test")
			}
			mustRun(t, there, "kept", "vdi", "write", "test")
			last := "s0" // of there
			for i := range 3 {
				size := uint64(10+3*i) << 20
				if i > 0 {
					mustRun(t, here, "", "vdi", "resize", "test", fmt.Sprint(size))
					mustRun(t, there, "", "vdi", "resize", "test", fmt.Sprint(size))
				}
				for range 3 {
					data := make([]byte, random.IntN(3<<20))
					if content.Read(data); random.IntN(3) == 0 {
						clear(data)
					}
					off := random.Uint64N(size - uint64(len(data)))
					mustRun(t, here, string(data), "vdi", "write", "test", fmt.Sprint(off))
				}
				from, to := fmt.Sprint("s", i), fmt.Sprint("s", i+1)
				mustRun(t, here, "", "vdi", "snapshot", "-s", to, "test")
				backup := mustRun(t, here, "", "vdi", "backup", "-F", from, "-s", to, "test")
				want := mustRun(t, here, "", "vdi", "read", "-s", to, "test")
				for where, c := range map[string]*cluster{"here": here, "there": there} {
					base := from
					if c == there {
						base = last
					}
					working := mustRun(t, c, "", "vdi", "read", "test")
					id := strings.TrimPrefix(mustRun(t, c, backup, "vdi", "restore", "-v", "-s", base, "test"), "Snapshot id of the restored backup: ")
					id = strings.TrimSpace(id)
					if got := mustRun(t, c, "", "vdi", "read", "-s", id, "test"); got != want {
						t.Fatalf("%s: snapshot %d has %d bytes that differ from the %d of the original", where, i, len(got), len(want))
					}
					if mustRun(t, c, "", "vdi", "read", "test") != working {
						t.Fatalf("%s: the working VDI has changed", where)
					}
					if c == there {
						last = id
					}
				}
			}
			if got := strings.Count(mustRun(t, there, "", "vdi", "list", "-r"), "\n"); got != 5 { // s0, three restored, the disk
				t.Errorf("%d VDIs, want 5:\n%s", got, mustRun(t, there, "", "vdi", "list", "-r"))
			}
		})
	}
}

// TestARestoredDiskIsSparse restores the discard of an object.
func TestARestoredDiskIsSparse(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 2, 0)
		mustRun(t, c, "", "vdi", "create", "test", "12M")
		mustRun(t, c, "", "vdi", "snapshot", "-s", "empty", "test")
		mustRun(t, c, strings.Repeat("x", 12<<20), "vdi", "write", "test")
		mustRun(t, c, "", "vdi", "snapshot", "-s", "full", "test")
		backup := mustRun(t, c, "", "vdi", "backup", "-F", "full", "-s", "empty", "test")
		mustRun(t, c, backup, "vdi", "restore", "-s", "full", "test")
		if got := mustRun(t, c, "", "vdi", "object", "map", "-s", "3", "test"); got != "Index       VID\n" {
			t.Errorf("the restored snapshot has objects:\n%s", got)
		}
		if got := mustRun(t, c, "", "vdi", "read", "-s", "3", "test"); got != strings.Repeat("\x00", 12<<20) {
			t.Error("the restored snapshot is not empty")
		}
	})
}

// backupOf returns a cluster of a disk with two snapshots and a clone, and the backup.
func backupOf(t *testing.T, flags proto.ClusterFlags) (*cluster, string) {
	t.Helper()
	c := formatted(t, 2, 1, flags)
	mustRun(t, c, "", "vdi", "create", "-z", "20", "test", "3M")
	mustRun(t, c, strings.Repeat("x", 2<<20), "vdi", "write", "test")
	mustRun(t, c, "", "vdi", "snapshot", "-s", "one", "test")
	mustRun(t, c, "", "vdi", "clone", "-s", "one", "test", "clone")
	mustRun(t, c, strings.Repeat("y", 1024), "vdi", "write", "test", "1M")
	mustRun(t, c, strings.Repeat("z", 512), "vdi", "write", "test", "2M")
	mustRun(t, c, "", "vdi", "snapshot", "-s", "two", "test")
	mustRun(t, c, "now", "vdi", "write", "test")
	return c, mustRun(t, c, "", "vdi", "backup", "-F", "one", "-s", "two", "test")
}

// TestDamagedBackupsChangeNothing cuts a backup off everywhere and breaks what it says.
func TestDamagedBackupsChangeNothing(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, backup := backupOf(t, 0)
		before := listing(t, c)
		broken := map[string]string{"nothing": "", "garbage": strings.Repeat("garbage", 1000)}
		first, second, end := 8, 8+16+1024, len(backup)-trailerSize-16
		cuts := []int{first + 16 + 1, first + 16 + 511, first + 16 + 1023, end - 1, end + 17, end + 30, len(backup) - 1}
		for _, edge := range []int{0, first, second, end} {
			for _, i := range []int{0, 1, 4, 8, 12, 15} {
				cuts = append(cuts, edge+i)
			}
		}
		for _, n := range cuts {
			if n < len(backup) {
				broken[fmt.Sprintf("the first %d bytes", n)] = backup[:n]
			}
		}
		set := func(what string, at int, word uint32) {
			b := []byte(backup)
			binary.LittleEndian.PutUint32(b[at:], word)
			broken[what] = string(b)
		}
		set("another version", 0, 2)
		set("another magic", 4, 1)
		set("an object beyond the end", second, 3)
		set("an object far beyond the end", second, 0xfffffffe)
		set("objects out of order", second, 0)
		set("an object twice", second, 1)
		set("an offset beyond the object", first+4, 1<<20)
		set("an offset within a sector", first+4, 1)
		set("a length beyond the object", first+8, 1<<20+512)
		set("the greatest length", first+8, 0xfffffe00)
		set("no length", first+8, 0)
		set("a reserved field", first+12, 1)
		set("an end with a length", end+8, 512)
		set("other data", first+16, 1)
		for what, input := range broken {
			r := run(t, c, input, "vdi", "restore", "-s", "one", "test")
			if r.status != cli.ExitFailure || r.stdout != "" || strings.Count(r.stderr, "\n") != 1 ||
				!strings.HasPrefix(r.stderr, "Failed to restore test: the ") || !strings.HasSuffix(r.stderr, "; nothing was changed\n") {
				t.Errorf("%s: got %+v", what, r)
			}
			if mustRun(t, c, "", "vdi", "list", "-r") != strings.Join(strings.SplitAfter(before, "\n")[:4], "") {
				t.Errorf("%s: the VDIs have changed:\n%s", what, mustRun(t, c, "", "vdi", "list", "-r"))
			}
		}
		if after := listing(t, c); after != before {
			t.Errorf("before:\n%safter:\n%s", before, after)
		}
		mustRun(t, c, backup[:end+16], "vdi", "restore", "-s", "one", "test") // as C's dog writes it
	})
}

// TestRestoreThatTheClusterRefuses has each of the requests that a restore needs fail.
func TestRestoreThatTheClusterRefuses(t *testing.T) {
	simulate(t, func(t *testing.T) {
		for _, op := range []proto.Opcode{proto.OpOrder, proto.OpCreateAndWriteObj, proto.OpSnapshotVDI} {
			c, backup := backupOf(t, 0)
			before := listing(t, c)
			c.fail(op, proto.ResultNoSpace)
			r := run(t, c, backup, "vdi", "restore", "-s", "one", "test")
			if r.status != cli.ExitFailure || !strings.Contains(r.stderr, "Server has no space for new objects") {
				t.Errorf("%v: got %+v", op, r)
			}
			c.fail(op, proto.ResultSuccess)
			if after := listing(t, c); after != before {
				t.Errorf("%v: before:\n%safter:\n%s", op, before, after)
			}
		}
	})
}

// TestAnInterruptedRestoreChangesNothing ends a restore while it waits for input.
func TestAnInterruptedRestoreChangesNothing(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, backup := backupOf(t, 0)
		before := listing(t, c)
		r, w := io.Pipe()
		defer w.Close()
		ctx, cancel := context.WithCancel(t.Context())
		go func() {
			io.WriteString(w, backup[:len(backup)-16])
			cancel() // the end marker is being waited for
		}()
		var stderr bytes.Buffer
		status := command.Run(ctx, command.Env{
			Program: "dog", Args: []string{"vdi", "restore", "-s", "one", "test"}, Stdin: r, Stdout: io.Discard, Stderr: &stderr, Dial: c.dial,
		})
		if want := "Interrupted; nothing was changed\n"; status != cli.ExitSystem || stderr.String() != want {
			t.Errorf("status %d, %q, want %q", status, stderr.String(), want)
		}
		if after := listing(t, c); after != before {
			t.Errorf("before:\n%safter:\n%s", before, after)
		}
	})
}

func TestRestoreInStepsOfC(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, backup := backupOf(t, 0)
		c.likeC = true
		working, want := mustRun(t, c, "", "vdi", "read", "test"), mustRun(t, c, "", "vdi", "read", "-s", "two", "test")
		mustRun(t, c, backup, "vdi", "restore", "-s", "one", "test")
		if mustRun(t, c, "", "vdi", "read", "test") != working || mustRun(t, c, "", "vdi", "read", "-s", "4", "test") != want {
			t.Errorf("other content:\n%s", listing(t, c))
		}
	})
}

func TestRestoreRespectsLocks(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, backup := backupOf(t, proto.ClusterLock)
		before := listing(t, c)
		lock(t, c, "test", 7001, proto.LockNormal)
		r := run(t, c, backup, "vdi", "restore", "-s", "one", "test")
		if r.status != cli.ExitFailure || !strings.Contains(r.stderr, "VDI is already locked") || listing(t, c) != before {
			t.Errorf("got %+v", r)
		}
		mustRun(t, c, "", "vdi", "lock", "unlock", "test")
		mustRun(t, c, backup, "vdi", "restore", "-s", "one", "test")
		if got := mustRun(t, c, "", "vdi", "lock", "list"); strings.Count(got, "\n") != 1 {
			t.Errorf("locks are left:\n%s", got)
		}
	})
}

// TestAFailedBackupHasNoEnd has objects disappear under a backup.
func TestAFailedBackupHasNoEnd(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, backup := backupOf(t, 0)
		dir := t.TempDir()
		file := filepath.Join(dir, "backup")
		args := []string{"vdi", "backup", "-F", "one", "-s", "two", "test"}
		if err := os.WriteFile(file+".partial", []byte("of a dog that was killed"), 0o600); err != nil {
			t.Fatal(err)
		}
		mustRun(t, c, "", append(args, file)...)
		if got, err := os.ReadFile(file); err != nil || string(got) != backup {
			t.Errorf("the file has %d bytes (%v), want the %d of standard output", len(got), err, len(backup))
		}
		for i := range 2 {
			c.Machines[i].DropCopy(sheep.DataObject(0x7c2b26, 2))
		}
		r := run(t, c, "", args...)
		if want := "Failed to read object 007c2b2600000002 No object found\n"; r.status != cli.ExitFailure || r.stderr != want || !strings.HasPrefix(backup, r.stdout) || len(r.stdout) != 8+16+1024 {
			t.Errorf("status %d, %q, %d bytes", r.status, r.stderr, len(r.stdout))
		}
		r = run(t, c, "", append(args, file)...)
		got, err := os.ReadFile(file)
		if r.status != cli.ExitFailure || r.stdout != "" || err != nil || string(got) != backup {
			t.Errorf("the file has changed to %d bytes (%v) by %+v", len(got), err, r)
		}
		if left, err := os.ReadDir(dir); err != nil || len(left) != 1 {
			t.Errorf("files are left: %v, %v", left, err)
		}
		r = run(t, c, "", append(args, "/dev/null")...)
		if r.status != cli.ExitSystem || !strings.Contains(r.stderr, "/dev/null is no regular file") {
			t.Errorf("to a device: %+v", r)
		}
	})
}

func TestTrackFollowsTheEpochs(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 2, 0)
		mustRun(t, c, "", "vdi", "create", "-P", "test", "8M")
		c.Machines[0].Stop()
		c.AwaitRecovery()
		want := `Tracking the object 007c2b2500000001 (the inode vid 0x7c2b25 idx 1) with 2 nodes

obj 007c2b2500000001 locations at epoch 2, copies = 2
---------------------------------------------------
127.0.0.1:7001
127.0.0.1:7002

obj 007c2b2500000001 locations at epoch 1, copies = 2
---------------------------------------------------
127.0.0.1:7000
127.0.0.1:7001
`
		if got := mustRun(t, c, "", "vdi", "track", "-p", "7001", "-i", "1", "test"); got != want {
			t.Errorf("got:\n%swant:\n%s", got, want)
		}
	})
}

func TestProgressOfBackups(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, backup := backupOf(t, 0)
		file := filepath.Join(t.TempDir(), "backup")
		r := runEnv(t, c, command.Env{Args: []string{"vdi", "backup", "-F", "one", "-s", "two", "test", file}, StderrWidth: 80})
		if r.status != 0 || !strings.Contains(r.stderr, "] 2.0 MB / 2.0 MB") {
			t.Errorf("backup: got %+v", r)
		}
		f, err := os.Open(file)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		r = runEnv(t, c, command.Env{Args: []string{"vdi", "restore", "-s", "one", "test"}, Stdin: f, StderrWidth: 80})
		if r.status != 0 || !strings.Contains(r.stderr, "100.0 % [") {
			t.Errorf("restore of %d bytes: got %+v", len(backup), r)
		}
		r = runEnv(t, c, command.Env{Args: []string{"vdi", "restore", "-s", "one", "test"}, StdinWidth: 80})
		if r.status != cli.ExitUsage || !strings.HasPrefix(r.stderr, "stdin must be pipe\n") {
			t.Errorf("restore from a terminal: got %+v", r)
		}
	})
}
