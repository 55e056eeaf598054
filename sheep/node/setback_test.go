package node_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/report"
	"sheepdog/sheep/store/vfs/vfstest"
)

// put writes text durably through the first running node.
func put(t *testing.T, c *nodetest.Cluster, id sheep.ObjectID, text string) {
	t.Helper()
	conn, err := c.Dial(t.Context(), c.Running()[0].Config.Addr.String())
	check(t, err)
	defer conn.Close()
	objects := rpc.NewObjects(conn)
	check(t, objects.Write(t.Context(), sheep.Ref{ID: id}, &sheep.Write{Data: []byte(text)}))
	check(t, objects.Flush(t.Context(), id.VDI()))
}

func shutDown(t *testing.T, c *nodetest.Cluster) {
	t.Helper()
	check(t, c.Running()[0].Parts().Cluster.Shutdown(t.Context()))
	for _, m := range c.Running() {
		m.Wait()
	}
}

func startInOrder(c *nodetest.Cluster, order ...int) {
	for _, i := range order {
		c.Machines[i].Start()
		synctest.Wait() // a node that has to join again has done so
	}
}

// copyAndGoOn writes "old", copies the disks of the stopped cluster, and writes "new" in the same
// epoch. It returns the copies, and leaves the cluster running.
func copyAndGoOn(t *testing.T, c *nodetest.Cluster, id sheep.ObjectID) (copies []*vfstest.Memory) {
	t.Helper()
	put(t, c, id, "old")
	shutDown(t, c)
	for _, m := range c.Machines {
		copies = append(copies, m.Disk.Clone())
	}
	startInOrder(c, 0, 1, 2)
	put(t, c, id, "new")
	return copies
}

func wantCopies(t *testing.T, c *nodetest.Cluster, id sheep.ObjectID, want string) {
	t.Helper()
	c.AwaitRecovery()
	for _, m := range c.Running() {
		if got := m.ReadCopy(id); !m.Config.Gateway && !strings.HasPrefix(string(got), want) {
			t.Errorf("%v has %.8q, want %q", m.Config.Addr, got, want)
		}
	}
}

func TestStoresThatWereSetBackOverwriteNothing(t *testing.T) {
	for _, back := range [][]int{{0}, {1}, {2}, {0, 1}, {1, 2}} {
		for _, order := range [][]int{{0, 1, 2}, {2, 1, 0}, {1, 0, 2}} {
			t.Run(fmt.Sprint(back, order), func(t *testing.T) {
				withDisk(t, 3, func(t *testing.T, c *nodetest.Cluster, disk sheep.VDIID) {
					id := sheep.DataObject(disk, 0)
					copies := copyAndGoOn(t, c, id)
					shutDown(t, c)
					for _, i := range back {
						c.Machines[i].Disk = copies[i]
					}
					startInOrder(c, order...)
					wantCopies(t, c, id, "new")
				})
			})
		}
	}
}

func TestACopyOfARunningStoreIsNoticed(t *testing.T) {
	for _, all := range []bool{false, true} {
		t.Run(fmt.Sprint("all crash: ", all), func(t *testing.T) {
			withDisk(t, 3, func(t *testing.T, c *nodetest.Cluster, disk sheep.VDIID) {
				id, m := sheep.DataObject(disk, 0), c.Machines[0]
				put(t, c, id, "old")
				time.Sleep(time.Minute) // the log has no new position
				old := m.Disk.Crash(nil)
				put(t, c, id, "new"+strings.Repeat(".", 128<<10)) // so large a write leaves no record in the journal
				time.Sleep(11 * time.Second)
				m.Crash()
				m.Disk = old
				if all {
					for _, other := range c.Machines[1:] {
						c.View() // the stores have recorded the epoch
						other.Crash()
					}
					startInOrder(c, 0, 1, 2)
				} else {
					startInOrder(c, 0)
				}
				wantCopies(t, c, id, "new")
				if m.Store().Inherited() == 0 {
					t.Error("the store has not become a new one")
				}
			})
		})
	}
}

func TestAllStoresMayBeSetBackTogether(t *testing.T) {
	withDisk(t, 3, func(t *testing.T, c *nodetest.Cluster, disk sheep.VDIID) {
		id := sheep.DataObject(disk, 0)
		copies := copyAndGoOn(t, c, id)
		epoch := c.View().Epoch
		shutDown(t, c)
		for i, m := range c.Machines {
			m.Disk = copies[i]
		}
		startInOrder(c, 0, 1)
		time.Sleep(time.Minute)
		if v := c.View(); v.Status != cluster.Wait {
			t.Fatal("two stores that are behind the log have started without the third")
		}
		startInOrder(c, 2)
		wantCopies(t, c, id, "old")
		if got := c.View().Epoch; got != epoch {
			t.Errorf("the epoch is %d, want %d", got, epoch)
		}
	})
}

// Two machines are set back with the log, and serve for a while without the third.
func TestNeitherSideOfAForkOverwritesTheOther(t *testing.T) {
	withDisk(t, 3, func(t *testing.T, c *nodetest.Cluster, disk sheep.VDIID) {
		id, third := sheep.DataObject(disk, 0), c.Machines[2]
		put(t, c, id, "old")
		shutDown(t, c)
		disks, putLogBack := []*vfstest.Memory{c.Machines[0].Disk.Clone(), c.Machines[1].Disk.Clone()}, c.CopyLog()
		startInOrder(c, 0, 1, 2)
		put(t, c, id, "new")
		shutDown(t, c)
		c.Machines[0].Disk, c.Machines[1].Disk = disks[0], disks[1]
		putLogBack()
		startInOrder(c, 0, 1)
		wantCopies(t, c, id, "old")
		put(t, c, id, "own")

		if err := third.TryStart(); !errors.Is(err, cluster.ErrRefused) || !strings.Contains(err.Error(), "nothing is overwritten") {
			t.Fatalf("the start of the third node: %v", err)
		}
		c.View()
		if fork, err := remote.Report[report.Fork](t.Context(), c.Machines[0].Admin(), ""); fork.Node != third.Config.Addr.String() {
			t.Errorf("the members name %q as forked: %v", fork.Node, err)
		}
		wantCopies(t, c, id, "own")

		shutDown(t, c)
		startInOrder(c, 2)
		if err := c.Machines[0].TryStart(); !errors.Is(err, cluster.ErrRefused) {
			t.Fatalf("the start of the other side: %v", err)
		}
		check(t, third.Parts().Cluster.Recovery().ForceRecover(t.Context()))
		wantCopies(t, c, id, "new")
		startInOrder(c, 0, 1)
		wantCopies(t, c, id, "new")
	})
}

// The write epochs of both sides are the same, so only the content tells the copies apart.
func TestAStoreThatWasGivenUpIsComparedByContent(t *testing.T) {
	withDisk(t, 3, func(t *testing.T, c *nodetest.Cluster, disk sheep.VDIID) {
		id := sheep.DataObject(disk, 0)
		copies := copyAndGoOn(t, c, id)
		time.Sleep(time.Hour) // the intent logs forget what they can
		shutDown(t, c)
		c.Machines[0].Disk, c.Machines[1].Disk = copies[0], copies[1]
		startInOrder(c, 0, 1)
		check(t, c.Machines[0].Parts().Cluster.Recovery().ForceRecover(t.Context()))
		c.AwaitRecovery()
		startInOrder(c, 2)
		wantCopies(t, c, id, "old")
	})
}

func TestTheLastCopyOfAStoreThatWasSetBackWaitsForTheOperator(t *testing.T) {
	withDisk(t, 1, func(t *testing.T, c *nodetest.Cluster, disk sheep.VDIID) {
		id := sheep.DataObject(disk, 0)
		copies := copyAndGoOn(t, c, id)
		holder := c.Holders(sheep.Ref{ID: id, Policy: sheep.Replicated(1)})[0]
		shutDown(t, c)
		holder.Disk = copies[holder.Config.Zone]
		startInOrder(c, 0, 1, 2)
		time.Sleep(time.Minute)
		if v := c.View(); v.Status != cluster.Wait {
			t.Fatal("the cluster serves the old data by itself")
		}
		check(t, holder.Parts().Cluster.Recovery().ForceRecover(t.Context()))
		wantData(t, c, id, "old")
	})
}

// The machine loses its power before each sync of the start that finds its store set back.
func TestAPowerCutDuringTheRenewalChangesNothing(t *testing.T) {
	withDisk(t, 3, func(t *testing.T, c *nodetest.Cluster, disk sheep.VDIID) {
		id, m := sheep.DataObject(disk, 0), c.Machines[0]
		old := copyAndGoOn(t, c, id)[0]
		m.Stop()
		m.Disk = old
		cuts, done := make(chan *vfstest.Memory, 1000), make(chan struct{})
		live := m.Disk
		m.DiskHook = func(op vfstest.Op, _ string) error {
			select {
			case <-done:
			default:
				if op == vfstest.OpSyncDir {
					cuts <- live.Crash(nil)
				}
			}
			return nil
		}
		startInOrder(c, 0)
		c.Until("the join of the new store", func(context.Context) error { return m.Parts().Cluster.Lease() })
		close(done)
		m.Stop()
		m.DiskHook = nil
		if close(cuts); len(cuts) < 3 {
			t.Fatalf("only %d power cuts", len(cuts))
		}
		for m.Disk = range cuts {
			startInOrder(c, 0)
			wantCopies(t, c, id, "new")
			m.Stop()
		}
	})
}
