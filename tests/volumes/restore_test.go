package volumes_test

import (
	"archive/zip"
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"sheepdog/sheep/admin/archive/storage"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

// The cluster has two nodes, so no third one stands in for the absent holder.
// The writes end with a flush, because a later flush would bring the old copies up to date.
func TestTheTrashRestoresNoOldCopy(t *testing.T) {
	t.Parallel()
	tier.NightlyOnly(t)
	c := harness.Start(t, harness.Config{Nodes: 2})
	c.Format(2)
	first, want := c.Nodes[0], bytes.Repeat([]byte("n"), 8<<20)
	c.Dog("cluster", "recover", "disable")
	c.Dog("vdi", "create", "-z", "20", "vol", "8M")
	c.DogAt(first, bytes.Repeat([]byte("o"), len(want)), "vdi", "write", "-w", "vol")
	c.Nodes[1].Stop()
	c.WaitRunning()
	c.DogAt(first, want, "vdi", "write", "-w", "vol")
	c.Nodes[1].Start()
	c.WaitRunning()
	c.Dog("vdi", "delete", "vol")
	c.Until("the deletion at the node that was away", func(context.Context) error {
		if left, _ := filepath.Glob(filepath.Join(c.Nodes[1].Dir, "obj", "00*")); len(left) > 0 {
			return fmt.Errorf("%d objects are left", len(left))
		}
		return nil
	})
	c.Dog("cluster", "recover", "enable")
	c.WaitRecovered()
	first.Stop()
	c.WaitRunning()
	if r := c.RunDog(c.Nodes[1], nil, "vdi", "trash", "restore", "vol", "early"); r.Code != 0 {
		t.Logf("the early restore: %s", r.Stderr)
	} else if got := c.Dog("vdi", "read", "early"); got != string(want) {
		t.Fatalf("the restore has succeeded with other data: %d bytes are old", strings.Count(got, "o"))
	}
	first.Start()
	c.WaitRecovered()
	c.Dog("vdi", "trash", "restore", "vol")
	rig.WantDisk(t, c, "vol", want)
}

// nodeWithVolume starts a cluster of one node, and fills its volume "vol" with noise.
func nodeWithVolume(t *testing.T) (*harness.Cluster, []byte) {
	t.Helper()
	c := harness.Start(t, harness.Config{Nodes: 1})
	c.Format(1)
	content := rig.Noise(1 << 20)
	c.Dog("vdi", "create", "vol", "1M")
	c.DogAt(c.Nodes[0], content, "vdi", "write", "vol")
	return c, content
}

func TestTheTrashRestoresAVolumeThatWasDeletedInBatches(t *testing.T) {
	t.Parallel()
	c, want := nodeWithVolume(t)
	c.Dog("vdi", "delete", "-I", "1", "vol")
	c.Dog("vdi", "trash", "restore", "vol")
	if got := c.Dog("vdi", "read", "vol"); got != string(want) {
		t.Errorf("the volume has changed: %d of %d bytes are zero", strings.Count(got, "\x00"), len(got))
	}
}

func TestRetentionSparesTheBackupOfAnotherCluster(t *testing.T) {
	t.Parallel()
	archive := t.TempDir()
	a, _ := nodeWithVolume(t)
	b, _ := nodeWithVolume(t)
	for _, c := range []*harness.Cluster{a, b, b} {
		c.Dog("vdi", "backup", "--archive", archive, "--keep", "2", "vol")
	}
	if got := rig.Run(t, harness.Build(t).Dog, "vdi", "archive", "verify", archive); !strings.Contains(got, "Backup 1 of vol is intact") {
		t.Errorf("the only backup of the first cluster is gone: %q", got)
	}
}

func TestANewVolumeHasNoAttributeOfADeletedOne(t *testing.T) {
	t.Parallel()
	c, _ := nodeWithVolume(t)
	c.Dog("vdi", "setattr", "vol", "owner", "alice")
	c.Dog("vdi", "delete", "vol")
	c.Dog("vdi", "create", "vol", "1M")
	if r := c.RunDog(c.Nodes[0], nil, "vdi", "getattr", "vol", "owner"); !strings.Contains(r.Stderr, "not found") {
		t.Errorf("got %+v, want no attribute", r)
	}
}

func TestTheStreamOfAnotherVolumeIsRefused(t *testing.T) {
	t.Parallel()
	c, _ := nodeWithVolume(t)
	c.Dog("vdi", "snapshot", "vol")
	c.DogAt(c.Nodes[0], []byte("more"), "vdi", "write", "vol", "0", "4")
	c.Dog("vdi", "snapshot", "vol")
	stream := c.Dog("vdi", "backup", "-F", "1", "-s", "2", "vol")
	c.Dog("vdi", "create", "other", "1M")
	c.Dog("vdi", "snapshot", "other")
	if r := c.RunDog(c.Nodes[0], []byte(stream), "vdi", "restore", "-s", "1", "other"); r.Code == 0 || !strings.Contains(r.Stderr, "another volume") {
		t.Errorf("got %+v, want a refusal", r)
	}
}

func TestASaveThatDoesNotFitLeavesTheVolumes(t *testing.T) {
	t.Parallel()
	tier.NightlyOnly(t)
	from, save := harness.Start(t, harness.Config{}), t.TempDir()
	from.Format(1)
	from.Dog("vdi", "create", "-c", "2:1", "coded", "1M")
	from.DogAt(from.Nodes[0], rig.Noise(1<<20), "vdi", "write", "coded")
	from.Dog("vdi", "snapshot", "coded")
	from.Dog("cluster", "snapshot", "save", "tag", save)
	to, want := nodeWithVolume(t)
	if r := to.RunDog(to.Nodes[0], []byte("yes\n"), "cluster", "snapshot", "load", "tag", save); r.Code == 0 || !strings.Contains(r.Stderr, "zones") {
		t.Errorf("got %+v, want a refusal that names the zones", r)
	}
	rig.WantDisk(t, to, "vol", want)
}

// The log of the archive expands to 256 MiB of zeroes.
func TestVerifyDoesNotExpandAHostileArchive(t *testing.T) {
	t.Parallel()
	tier.NightlyOnly(t)
	const expanded = 256 << 20
	var packed bytes.Buffer
	w := zip.NewWriter(&packed)
	log, err := w.Create(storage.LogName)
	rig.NoError(t, err)
	zeroes := make([]byte, 1<<20)
	for range expanded / len(zeroes) {
		_, err := log.Write(zeroes)
		rig.NoError(t, err)
	}
	dir := t.TempDir()
	archive, report := filepath.Join(dir, "save.zip"), filepath.Join(dir, "peak")
	rig.NoError(t, w.Close(), os.WriteFile(archive, packed.Bytes(), 0o600))

	// The peak of a direct child includes the memory of this process, so Python starts dog.
	const measure = `import resource, subprocess, sys
status = subprocess.call(sys.argv[2:])
with open(sys.argv[1], "w") as f: print(status, resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss, file=f)`
	t.Log(rig.Tool(t, "python3", "-c", measure, report, harness.Build(t).Dog, "cluster", "snapshot", "verify", "1", archive))
	line, err := os.ReadFile(report)
	rig.NoError(t, err)
	var status, kib int
	_, err = fmt.Sscan(string(line), &status, &kib)
	rig.NoError(t, err)
	if status == 0 || kib<<10 > expanded/2 {
		t.Errorf("an archive of %d KiB: got status %d with %d MiB, want a cheap refusal", packed.Len()>>10, status, kib>>10)
	}
}
