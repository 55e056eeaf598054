package volumes_test

import (
	"fmt"
	"strings"
	"testing"

	"sheepdog/sheep/rpc/proto"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/native"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

// The volume has more copies than the cluster's default.
func TestAnIntactVolumeGetsSnapshotsWhileANodeIsAway(t *testing.T) {
	t.Parallel()
	tier.NightlyOnly(t)
	c := harness.Start(t, harness.Config{})
	c.Format(1)
	n, want := c.Nodes[0], rig.Noise(1<<20)
	c.Dog("vdi", "create", "-c", "2", "vol", "1M")
	c.DogAt(n, want, "vdi", "write", "vol")
	c.Nodes[2].Kill()
	c.WaitRunning()
	for range 12 { // the new inodes have different holders
		rig.Run(t, harness.Build(t).Dog, "vdi", "snapshot", "vol", "-p", fmt.Sprint(n.Port.Number)) // Run ends a dog that hangs
	}
	c.DogAt(n, want, "vdi", "write", "vol")
	rig.WantDisk(t, c, "vol", want)
}

func TestAnObjectOf128MiBIsWrittenAfterASnapshot(t *testing.T) {
	t.Parallel()
	tier.NightlyOnly(t)
	c := harness.Start(t, harness.Config{})
	c.Format(1)
	c.Dog("vdi", "create", "-z", "27", "vol", "128M")
	c.DogAt(c.Nodes[0], []byte("old old"), "vdi", "write", "vol", "0", "7")
	for i := range 6 { // the data crosses the network only if the new object has another holder
		c.Dog("vdi", "snapshot", "vol")
		c.DogAt(c.Nodes[i%3], []byte("new"), "vdi", "write", "vol", "0", "3")
	}
	rig.WantDisk(t, c, "vol", []byte("new old"), "0", "7")
}

func TestTheFlagOfTgtErasesNothingOfASnapshot(t *testing.T) {
	t.Parallel()
	c, want := nodeWithVolume(t)
	inode := native.InodeID(rig.VDIIDOf(t, c, "vol"))
	c.Dog("vdi", "snapshot", "-s", "tag", "vol")
	conn, err := native.Dial(t.Context(), c.Nodes[0].Addr())
	rig.NoError(t, err)
	defer conn.Close()
	resp, err := conn.Do(t.Context(), &native.Request{
		Proto: 2, Op: native.OpWrite, Flags: native.FlagWrite | uint16(proto.FlagTGT),
		Body: native.ObjectBody(inode, 0, 1, proto.MapOffset), Data: make([]byte, 4),
	})
	rig.NoError(t, err)
	if resp.Err() == nil {
		t.Error("a write to the map of the snapshot has succeeded")
	}
	rig.WantDisk(t, c, "vol", want, "-s", "tag")
}

func TestDogTellsWhenASnapshotWasTaken(t *testing.T) {
	t.Parallel()
	c, _ := nodeWithVolume(t)
	c.Dog("vdi", "snapshot", "-s", "monday", "vol")
	if got := c.Dog("vdi", "list", "--json"); !strings.Contains(got, `"snapshot_time"`) {
		t.Errorf("the list lacks the time of the snapshot: %q", got)
	}
}
