package nbd_test

import (
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/nbdclient"
	"sheepdog/tests/lib/rig"
)

// TestSnapshotUnderLoadIsOnePointInTime takes snapshots while two NBD
// connections write, and finds in each a prefix of what was written.
func TestSnapshotUnderLoadIsOnePointInTime(t *testing.T) {
	t.Parallel()
	c := rig.NBDCluster(t, 3, 3)
	c.Dog("vdi", "create", "vol", strconv.Itoa(rig.LaneDisk))
	var load rig.LaneLoad
	stop := make(chan struct{})
	errs := make(chan error, rig.Lanes)
	var wg sync.WaitGroup
	for i := range 2 {
		dev := rig.DialNBD(t, c.Nodes[0], "vol")
		for lane := i * rig.Lanes / 2; lane < (i+1)*rig.Lanes/2; lane++ {
			wg.Go(func() { errs <- load.Run(t.Context(), stop, lane, dev) })
		}
	}
	type snapshot struct{ before, after [rig.Lanes]uint64 }
	var taken []snapshot
	for i := range 5 {
		rig.WaitWrites(t, c, &load, 200)
		before := load.Vector()
		c.DogAt(c.Nodes[i%3], nil, "vdi", "snapshot", "-s", fmt.Sprint("s", i), "vol")
		taken = append(taken, snapshot{before, load.Vector()})
	}
	close(stop)
	wg.Wait()
	for range rig.Lanes {
		if err := <-errs; err != nil {
			t.Error(err)
		}
	}
	for i, s := range taken {
		dev := rig.DialNBD(t, c.Nodes[1], fmt.Sprint("vol@s", i))
		if dev.Flags()&nbdclient.FlagReadOnly == 0 {
			t.Error("a snapshot is not read-only")
		}
		if err := rig.CheckPrefix(t.Context(), dev, s.before, s.after); err != nil {
			t.Errorf("snapshot %d: %v", i, err)
		}
	}
	harness.Promised(t, "the slowest write", time.Duration(load.Slowest.Load()), time.Second)
	c.Check("vol")
}
