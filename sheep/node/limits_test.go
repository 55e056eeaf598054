package node_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
	"sheepdog/tests/lib/nbdclient"
)

var (
	fiftyIOPS = sheep.Limit{IOPS: 50, Burst: 100 * time.Millisecond}
	trickle   = sheep.Limit{Bandwidth: 4 << 10, Burst: 100 * time.Millisecond}
)

// hammer repeats a request of one block for four seconds, through all clients at once. It
// returns how many answers each client has got.
func hammer(t *testing.T, id sheep.ObjectID, write bool, clients ...*remote.Cluster) []int {
	counts, end := make([]int, len(clients)), time.Now().Add(4*time.Second)
	var wg sync.WaitGroup
	for i, client := range clients {
		do := client.Read
		if write {
			do = func(ctx context.Context, id sheep.ObjectID, p []byte, off uint32) error {
				return client.Write(ctx, id, p, off, 0)
			}
		}
		wg.Go(func() {
			for p := make([]byte, blockSize); time.Now().Before(end) && counts[i] < 1000; counts[i]++ {
				if err := do(t.Context(), id, p, 0); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
	return counts
}

func wantEach(t *testing.T, counts []int, want int) {
	t.Helper()
	for _, got := range counts {
		if got < want*9/10 || got > want*11/10 {
			t.Errorf("the clients got %v answers, want about %d each", counts, want)
			return
		}
	}
}

func setLimit(t *testing.T, c *nodetest.Cluster, name string, limit sheep.Limit) {
	t.Helper()
	c.NoLatency()
	check(t, c.Machines[0].Admin().SetLimit(t.Context(), name, limit))
	c.View()
}

func wantLimits(t *testing.T, c *nodetest.Cluster, want report.Limits) {
	t.Helper()
	for _, m := range c.Running() {
		if got, err := remote.Report[report.Limits](t.Context(), m.Admin(), ""); err != nil || !maps.Equal(got, want) {
			t.Errorf("node %v: got %v, %v; want %v", m.Config.Addr, got, err, want)
		}
	}
}

func TestGatewaysShareALimit(t *testing.T) {
	for _, tt := range []struct {
		name           string
		limit          sheep.Limit
		write          bool
		gateways, want int
	}{
		{"one gateway gets all", fiftyIOPS, false, 1, 205},
		{"three gateways read", fiftyIOPS, false, 3, 69},
		{"three gateways write", fiftyIOPS, true, 3, 69},
		{"the tighter part decides", sheep.Limit{IOPS: 500, Bandwidth: 20 * blockSize, Burst: time.Second}, true, 1, 100},
		{"a burst comes on top", sheep.Limit{IOPS: 50, Burst: 6 * time.Second}, false, 1, 500},
	} {
		t.Run(tt.name, func(t *testing.T) {
			withDisk(t, 2, func(t *testing.T, c *nodetest.Cluster, disk sheep.VDIID) {
				setLimit(t, c, "disk", tt.limit)
				var clients []*remote.Cluster
				for _, m := range c.Machines[:tt.gateways] {
					clients = append(clients, m.Admin())
				}
				wantEach(t, hammer(t, sheep.DataObject(disk, 0), tt.write, clients...), tt.want)
			})
		})
	}
}

func TestALimitFollowsSnapshotsAndEndsWithItsName(t *testing.T) {
	withDisk(t, 2, func(t *testing.T, c *nodetest.Cluster, disk sheep.VDIID) {
		ctx, admin, shared := t.Context(), c.Machines[0].Admin(), sheep.DataObject(disk, 0)
		setLimit(t, c, "disk", fiftyIOPS)
		head, err := admin.NewVDI(ctx, "disk", proto.VDIBody{Size: objects * objectSize, Base: disk, SnapID: 1})
		check(t, err)
		check(t, admin.Create(ctx, sheep.DataObject(head, 0), 0, []byte("data"), 0, 0))
		wantEach(t, hammer(t, sheep.DataObject(head, 0), true, admin), 205)
		wantEach(t, hammer(t, shared, false, admin), 200)

		clone, err := admin.NewVDI(ctx, "clone", proto.VDIBody{Size: objects * objectSize, Base: disk})
		check(t, err)
		own := sheep.Limit{IOPS: 20, Burst: time.Second}
		setLimit(t, c, "clone", own)
		_, err = admin.Header(ctx, clone)
		check(t, err)
		wantEach(t, hammer(t, shared, false, admin), 100) // the clone pays, not its base

		check(t, admin.DeleteVDI(ctx, "disk", remote.Version{})) // the first half of a rollback
		wantLimits(t, c, report.Limits{"disk": fiftyIOPS, "clone": own})
		check(t, admin.DeleteVDI(ctx, "disk", remote.Version{ID: 1}))
		wantLimits(t, c, report.Limits{"clone": own})
		if err := admin.SetLimit(ctx, "disk", own); !errors.Is(err, sheep.ErrNoVDI) {
			t.Errorf("a limit for a deleted disk: got %v, want %v", err, sheep.ErrNoVDI)
		}
		if err := admin.SetLimit(ctx, "clone", sheep.Limit{IOPS: 1}); !errors.Is(err, sheep.ErrInvalid) {
			t.Errorf("a limit without a burst: got %v, want %v", err, sheep.ErrInvalid)
		}
	})
}

func TestTheNewestLimitsOutliveAPowerFailure(t *testing.T) {
	for _, want := range []report.Limits{{"disk": trickle}, {}} {
		withDisk(t, 3, func(t *testing.T, c *nodetest.Cluster, _ sheep.VDIID) {
			setLimit(t, c, "disk", fiftyIOPS)
			c.Machines[2].Stop() // keeps the old limit
			setLimit(t, c, "disk", want["disk"])
			for _, m := range c.Running() {
				m.Crash()
			}
			for _, m := range slices.Backward(c.Machines) {
				m.Start()
			}
			c.AwaitRecovery()
			wantLimits(t, c, want)
		})
	}
}

func TestThrottledNativeClientsHoldUpNobody(t *testing.T) {
	withDisk(t, 2, func(t *testing.T, c *nodetest.Cluster, disk sheep.VDIID) {
		other, m := createDisk(t, c, "other"), c.Machines[0]
		setLimit(t, c, "disk", trickle)
		admin := m.Admin()
		var wg sync.WaitGroup
		for range 40 { // more than one connection may hold
			wg.Go(func() {
				if err := admin.Read(t.Context(), sheep.DataObject(disk, 0), make([]byte, objectSize), 0); err != nil {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		begin := time.Now()
		check(t, admin.Read(t.Context(), sheep.DataObject(other, 0), make([]byte, objectSize), 0))
		_, err := admin.NewVDI(t.Context(), "disk", proto.VDIBody{Size: objects * objectSize, Base: disk, SnapID: 1})
		check(t, err)
		m.Stop()
		wg.Wait()
		if took := time.Since(begin); took > time.Second {
			t.Errorf("a read of another disk, a snapshot and a stop took %v", took)
		}
	})
}

func TestThrottledNBDClientsHoldUpNobody(t *testing.T) {
	c, _ := exportDisk(t)
	setLimit(t, c, "disk", trickle)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	conn, err := nbdclient.Dial(ctx, socket(0), "disk")
	check(t, err)
	defer conn.Close()
	const requests = 80 // of 1 MiB: more than one connection may hold
	answers, data := make(chan error, requests), make([]byte, objectSize)
	for range requests {
		go func() { answers <- conn.WriteAt(ctx, data, 0) }()
	}
	peer := c.Machines[1].Admin()
	c.Until("all writes to reach the copies", func(ctx context.Context) error {
		if stat, err := peer.Control().Stat(ctx, ""); err != nil || stat.PeerRx < requests*objectSize {
			return fmt.Errorf("%d bytes so far, %v", stat.PeerRx, err)
		}
		return nil
	})
	check(t, conn.Flush(ctx))
	if len(answers) > 0 {
		t.Errorf("%d writes were answered beyond the limit", len(answers))
	}
	setLimit(t, c, "disk", sheep.Limit{})
	for range requests {
		check(t, <-answers)
	}
}
