package node_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/health"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/placement"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
	"sheepdog/sheep/volume/inode"
)

// A lonely cluster has three nodes and keeps one copy. Node 0 stores nothing, and executes the plans.
type lonely struct {
	*nodetest.Cluster
	t     *testing.T
	admin *remote.Cluster
	disk  sheep.VDIID

	refuse atomic.Pointer[func(proto.Header) bool] // such requests get the answer of an absent node
}

func withLonely(t *testing.T, test func(*testing.T, *lonely)) {
	synctest.Test(t, func(t *testing.T) {
		c := &lonely{Cluster: nodetest.New(t, 3, nodetest.GatewayAt(0)), t: t}
		c.Intercept(func(_, _ netip.AddrPort, h proto.Header) error {
			if refuse := c.refuse.Load(); refuse != nil && (*refuse)(h) {
				return sheep.ErrAgain
			}
			return nil
		})
		c.Format(1)
		c.admin = c.Machines[0].Admin()
		var err error
		c.disk, err = c.admin.NewVDI(t.Context(), "disk", proto.VDIBody{Size: 16 * objectSize})
		check(t, err)
		defer time.AfterFunc(10*time.Minute, c.Machines[0].Kill).Stop() // ends a plan that hangs
		test(t, c)
	})
}

// holdWrites refuses the writes to inodes at an offset.
func (c *lonely) holdWrites(off uint32, of func(sheep.VDIID) bool) {
	c.refuse.Store(new(func(h proto.Header) bool {
		b := proto.DecodePeerBody(h.Body)
		return h.Op == proto.OpPeerWrite && b.ID.Kind() == sheep.KindInode && b.Off == off && of(b.ID.VDI())
	}))
}

func (c *lonely) holder(id sheep.ObjectID) *nodetest.Machine {
	return c.Holders(sheep.Ref{ID: id, Policy: sheep.Replicated(1)})[0]
}

// snapshot starts a snapshot of the disk.
func (c *lonely) snapshot(tag string) <-chan error {
	done := make(chan error, 1)
	go func() {
		_, err := c.admin.TakeSnapshot(c.t.Context(), &proto.InodeHeader{Name: "disk"}, tag)
		done <- err
	}()
	return done
}

// wantOthersServed creates an unrelated disk while the plan of pending is open.
func (c *lonely) wantOthersServed(pending <-chan error) {
	c.t.Helper()
	_, err := c.admin.NewVDI(c.t.Context(), "other", proto.VDIBody{Size: objectSize})
	check(c.t, err)
	if len(pending) > 0 {
		c.t.Error("an unrelated disk has waited for the plan")
	}
}

func (c *lonely) wantShown(level health.Level, states ...string) {
	c.t.Helper()
	slow, err := remote.Report[report.Slow](c.t.Context(), c.admin, "")
	check(c.t, err)
	for _, state := range states {
		if !slices.ContainsFunc(slow.Requests, func(r report.SlowRequest) bool { return r.Op == "snapshot" && r.Name == "disk" && r.State == state }) {
			c.t.Errorf("no snapshot is in the state %q: %+v", state, slow)
		}
	}
	ctx, cancel := context.WithTimeout(c.t.Context(), 5*time.Second)
	defer cancel()
	if r := health.Diagnose(ctx, c.admin); r.Level != level || !strings.Contains(fmt.Sprint(r.Reasons), `'snapshot' on volume "disk"`) {
		c.t.Errorf("health is %v: %q", r.Level, r.Reasons)
	}
}

func wantHalt(t *testing.T, err error, reason string) {
	t.Helper()
	if !errors.Is(err, sheep.ErrHalt) || !strings.Contains(err.Error(), reason) {
		t.Errorf("got %v, want a halt because of %q", err, reason)
	}
}

func TestAPlanWhoseInodeIsAwayFailsAlone(t *testing.T) {
	withLonely(t, func(t *testing.T, c *lonely) {
		away := c.holder(sheep.InodeObject(c.disk))
		away.Kill()
		done := c.snapshot("")
		time.Sleep(15 * time.Second)
		c.wantShown(health.Degraded, "plan")
		c.wantOthersServed(done)
		wantHalt(t, <-done, sheep.InodeObject(c.disk).String())
		away.Start()
		check(t, <-c.snapshot(""))
	})
}

func TestAPlanThatCannotGoOnGivesItsDiskBack(t *testing.T) {
	withLonely(t, func(t *testing.T, c *lonely) {
		disk := openDisk(t, c.Machines[0])
		check(t, disk.WriteAt(t.Context(), []byte{1}, 0, true))
		c.holdWrites(inode.UnusedField, func(v sheep.VDIID) bool { return v == c.disk+1 })
		done := c.snapshot("s")
		time.Sleep(time.Second)
		c.wantOthersServed(done)
		check(t, disk.WriteAt(t.Context(), []byte{2}, 0, true))
		wantHalt(t, <-done, "abandoned")
		check(t, <-c.snapshot("s")) // under another number
		for _, m := range c.Machines {
			m.Stop()
		}
		for _, m := range c.Machines {
			m.Start()
		}
		c.AwaitRecovery()
		got := make([]byte, 1)
		if check(t, openDisk(t, c.Machines[0]).ReadAt(t.Context(), got, 0)); got[0] != 2 {
			t.Errorf("after a restart the disk has %v", got)
		}
	})
}

func TestAPlanThatWaitsForAClientsWriteGivesItsDiskBack(t *testing.T) {
	withLonely(t, func(t *testing.T, c *lonely) {
		disk := openDisk(t, c.Machines[0])
		check(t, disk.WriteAt(t.Context(), make([]byte, 2*objectSize), 0, true))
		c.refuse.Store(new(func(h proto.Header) bool {
			return h.Op == proto.OpPeerWrite && proto.DecodePeerBody(h.Body).ID == sheep.DataObject(c.disk, 0)
		}))
		waiting := make(chan error, 1)
		go func() { waiting <- disk.WriteAt(t.Context(), []byte{1}, 0, true) }()
		time.Sleep(time.Second)
		wantHalt(t, <-c.snapshot(""), "requests that clients have in flight")
		check(t, disk.WriteAt(t.Context(), []byte{2}, objectSize, true))
		c.refuse.Store(nil)
		check(t, <-waiting)
		check(t, <-c.snapshot(""))
	})
}

func TestACommittedPlanHoldsOnlyItsOwnDisk(t *testing.T) {
	withLonely(t, func(t *testing.T, c *lonely) {
		c.holdWrites(inode.SnapTimeField, func(v sheep.VDIID) bool { return v == c.disk })
		first := c.snapshot("first")
		time.Sleep(time.Second)
		second := c.snapshot("second")
		time.Sleep(15 * time.Second)
		c.wantShown(health.Stopped, "plan", "queue")
		wantHalt(t, <-second, `an earlier operation on "disk"`)
		wantHalt(t, <-c.snapshot("third"), `an earlier operation on "disk"`)
		c.wantOthersServed(first)
		c.refuse.Store(nil)
		check(t, <-first)
		check(t, <-c.snapshot("second"))
	})
}

// The drive is full when the old head is to get its time, or the new one its name.
func TestACommittedPlanWaitsForSpace(t *testing.T) {
	for _, off := range []uint32{inode.SnapTimeField, inode.NameField} {
		withLonely(t, func(t *testing.T, c *lonely) {
			until := time.Now().Add(time.Minute)
			c.Intercept(func(_, _ netip.AddrPort, h proto.Header) error {
				b := proto.DecodePeerBody(h.Body)
				if h.Op == proto.OpPeerWrite && b.ID.Kind() == sheep.KindInode && b.Off == off && b.Bits&proto.PeerCreate == 0 && time.Now().Before(until) {
					return sheep.ErrNoSpace
				}
				return nil
			})
			c.Machines[0].Stop() // only new connections are intercepted anew
			c.Machines[0].Start()
			c.admin = c.Machines[0].Admin()
			check(t, <-c.snapshot("s"))
			if time.Now().Before(until) {
				t.Error("no write was refused, so this test shows nothing")
			}
			check(t, openDisk(t, c.Machines[0]).WriteAt(t.Context(), []byte{1}, 0, true))
		})
	}
}

func TestHealthNamesTheNodeThatACommittedPlanWaitsFor(t *testing.T) {
	withLonely(t, func(t *testing.T, c *lonely) {
		c.holdWrites(inode.SnapTimeField, func(v sheep.VDIID) bool { return v == c.disk })
		done := c.snapshot("s")
		time.Sleep(time.Second)
		away := c.holder(sheep.InodeObject(c.disk))
		away.Kill()
		c.refuse.Store(nil)
		time.Sleep(time.Minute)
		c.wantShown(health.Stopped, "plan")
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		reasons := fmt.Sprint(health.Diagnose(ctx, c.admin).Reasons)
		if !strings.Contains(reasons, "holds the volume until then: start what is absent ("+away.Config.Addr.String()) {
			t.Errorf("health says %s", reasons)
		}
		away.Start()
		check(t, <-done)
	})
}

// The plan has committed when the only copy of the old or the new inode is lost for ever.
func TestAForcedRecoveryEndsAPlanThatHasLostAllCopies(t *testing.T) {
	for _, loseOld := range []bool{true, false} {
		withLonely(t, func(t *testing.T, c *lonely) {
			head := c.disk
			for ; c.holder(sheep.InodeObject(head)) == c.holder(sheep.InodeObject(head+1)); head++ {
				check(t, <-c.snapshot(""))
			}
			lost, left := head+1, head
			if loseOld {
				lost, left = left, lost
			}
			c.refuse.Store(new(func(h proto.Header) bool {
				b := proto.DecodePeerBody(h.Body)
				last := b.Off == inode.SnapTimeField || b.Off == inode.NameField && b.Bits&proto.PeerCreate == 0
				return h.Op == proto.OpPeerWrite && b.ID == sheep.InodeObject(lost) && last
			}))
			done := c.snapshot("s")
			time.Sleep(time.Second)
			c.holder(sheep.InodeObject(lost)).Kill()
			c.refuse.Store(nil)
			time.Sleep(time.Minute)
			c.wantShown(health.Stopped, "plan")
			check(t, c.Machines[0].Parts().Cluster.Recovery().ForceRecover(t.Context()))
			if err := <-done; !errors.Is(err, proto.ErrVDIWrite) {
				t.Errorf("the snapshot ends with %v", err)
			}
			if got, err := c.admin.Lookup(t.Context(), "disk", remote.Version{}); got != left || err != nil {
				t.Fatalf("the head is %v, %v; want %v", got, err, left)
			}
			check(t, openDisk(t, c.Machines[0]).WriteAt(t.Context(), []byte{1}, 0, true))
		})
	}
}

func TestAResumedPlanGivesUpUnlessItIsCommitted(t *testing.T) {
	for off, committed := range map[uint32]bool{inode.UnusedField: false, inode.SnapTimeField: true} {
		withLonely(t, func(t *testing.T, c *lonely) {
			c.holdWrites(off, func(sheep.VDIID) bool { return true })
			done := c.snapshot("s")
			time.Sleep(time.Second)
			away := c.holder(sheep.InodeObject(c.disk))
			away.Kill()
			c.Machines[0].Kill()
			<-done
			c.refuse.Store(nil)
			time.Sleep(time.Minute)
			if open := c.Running()[0].Parts().Cluster.Plans().Len() > 0; open != committed {
				t.Errorf("the plan is open: %t; it was committed: %t", open, committed)
			}
			away.Start()
			c.AwaitRecovery()
			if _, err := away.Admin().Lookup(t.Context(), "disk", remote.Version{Tag: "s"}); (err == nil) != committed {
				t.Errorf("the snapshot: %v; its plan was committed: %t", err, committed)
			}
			check(t, openDisk(t, away).WriteAt(t.Context(), []byte{1}, 0, true))
		})
	}
}

func TestADeletionLeavesWhatIsAwayForLater(t *testing.T) {
	withLonely(t, func(t *testing.T, c *lonely) {
		check(t, openDisk(t, c.Machines[0]).WriteAt(t.Context(), []byte{1}, 0, true))
		object := sheep.DataObject(c.disk, 0)
		c.refuse.Store(new(func(h proto.Header) bool { return h.Op == proto.OpPeerRemove }))
		check(t, c.admin.DeleteVDI(t.Context(), "disk", remote.Version{}))
		c.refuse.Store(nil)
		c.Until("the removal", func(context.Context) error {
			if c.holder(object).ReadCopy(object) != nil {
				return errors.New("the object exists")
			}
			return nil
		})
	})
}

func TestPlansSideBySideGetDifferentNumbers(t *testing.T) {
	withLonely(t, func(t *testing.T, c *lonely) {
		seen, names := map[sheep.VDIID]string{}, []string(nil)
		for i := 0; names == nil; i++ { // the successor of one has the first number of the other
			name := fmt.Sprint("vm-", i*7919)
			hash := placement.HashName(name)
			if seen[hash] = name; seen[hash-1] != "" {
				names = []string{seen[hash-1], name}
			}
		}
		first, err := c.admin.NewVDI(t.Context(), names[0], proto.VDIBody{Size: objectSize})
		check(t, err)
		c.holdWrites(inode.UnusedField, func(v sheep.VDIID) bool { return v == first+1 })
		done := make(chan error)
		go func() {
			_, err := c.admin.TakeSnapshot(t.Context(), &proto.InodeHeader{Name: names[0]}, "")
			done <- err
		}()
		time.Sleep(time.Second)
		second, err := c.admin.NewVDI(t.Context(), names[1], proto.VDIBody{Size: objectSize})
		c.refuse.Store(nil)
		if err := errors.Join(err, <-done); err != nil || second != first+2 {
			t.Errorf("got the number %v after %v and its successor: %v", second, first, err)
		}
	})
}
