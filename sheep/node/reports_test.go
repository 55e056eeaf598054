package node_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"sheepdog/recovery/scrub"
	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/node"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

// awaitReport returns the first report of m that satisfies ok.
func awaitReport[R report.Report](c *nodetest.Cluster, m *nodetest.Machine, ok func(R) bool) (r R) {
	admin := m.Admin()
	c.Until(fmt.Sprintf("the expected %T", r), func(ctx context.Context) (err error) {
		if r, err = remote.Report[R](ctx, admin, ""); err == nil && !ok(r) {
			err = fmt.Errorf("got %+v", r)
		}
		return err
	})
	return r
}

func TestANodeThatDoesNotServeReportsNoGoodNews(t *testing.T) {
	admin := nodetest.New(t, 1).Machines[0].Admin()
	if r, err := remote.Report[report.Damage](t.Context(), admin, ""); !errors.Is(err, sheep.ErrWaitForFormat) {
		t.Errorf("damage: got %+v, %v; want %v", r, err, sheep.ErrWaitForFormat)
	}
	_, err := remote.Report[report.Slow](t.Context(), admin, "")
	check(t, err)
}

func TestAStalledWriteIsReportedWithItsPeer(t *testing.T) {
	withDisk(t, 3, func(t *testing.T, c *nodetest.Cluster, disk sheep.VDIID) {
		gateway, peer := c.Machines[0], c.Machines[2]
		c.Stall(gateway, peer, 5*time.Second)
		done := make(chan error, 1)
		go func() { done <- gateway.Admin().Write(t.Context(), sheep.DataObject(disk, 0), []byte("x"), 0, 0) }()
		// A new client first waits a second for the stalled peer to settle. Only then are the holders asked.
		got := awaitReport(c, gateway, func(r report.Slow) bool { return r.Total == 1 && r.Requests[0].Age > 2*time.Second }).Requests[0]
		if got.Name != "disk" || got.Op != "write" || !slices.Equal(got.Nodes, []netip.AddrPort{peer.Config.Addr}) {
			t.Errorf("got %+v, want a write to disk that waits for %v", got, peer.Config.Addr)
		}
		check(t, <-done)
	})
}

func TestTheStatusOfVDIsIsWhatTheLogSays(t *testing.T) {
	withDisk(t, 3, func(t *testing.T, c *nodetest.Cluster, disk sheep.VDIID) {
		admin := c.Machines[1].Admin()
		check(t, admin.Lock(t.Context(), "disk", remote.Version{}))
		check(t, admin.SetDeadline(t.Context(), 0, time.Minute))
		got, err := admin.Status(t.Context(), disk)
		check(t, err)
		if got.Owner != c.Machines[0].Config.Addr || got.Generation == 0 || !got.Bound || got.Deadline != proto.AsCluster ||
			len(got.Holders) != 1 || got.Holders[0].Node != c.Machines[1].Config.Addr || got.Holders[0].Since == 0 {
			t.Errorf("got %+v, want a disk that node 0 owns and node 1 has locked", got)
		}
		want := report.VDIs{Deadline: time.Minute, VDIs: []report.VDIStatus{got}}
		awaitReport(c, c.Machines[2], func(r report.VDIs) bool { return reflect.DeepEqual(r, want) })
	})
}

func TestAnAbsentNodeWithTheOnlyCopiesIsReported(t *testing.T) {
	withDisk(t, 1, func(t *testing.T, c *nodetest.Cluster, _ sheep.VDIID) {
		present, absent := c.Machines[0], c.Machines[2]
		absent.Crash()
		awaitReport(c, present, func(r report.Healing) bool {
			return r.Delay == time.Hour && !r.Complete && len(r.Absent) == 1 && r.Absent[0].Node.Addr == absent.Config.Addr
		})
		awaitReport(c, present, func(r report.Waiting) bool {
			return r.Total > 0 && strings.Contains(r.Objects[0].Reason, absent.Config.Addr.String())
		})
	}, func(cfg *node.Config) { cfg.Defaults.HealDelay = time.Hour })
}

func TestTheScrubRepairsAFlippedBitAndReportsIt(t *testing.T) {
	withDisk(t, 3, func(t *testing.T, c *nodetest.Cluster, disk sheep.VDIID) {
		id := sheep.DataObject(disk, 0)
		check(t, c.Machines[0].Admin().Write(t.Context(), id, []byte("data"), 0, 0))
		c.Machines[1].Disk.Corrupt("obj/"+id.String(), 0, 1)
		var repaired uint64
		for _, m := range c.Machines {
			repaired += awaitReport(c, m, func(r report.Scrub) bool { return r.On && r.Last.Ended != 0 }).Last.Repaired
		}
		if repaired != 1 {
			t.Errorf("the nodes report %d repairs, want 1", repaired)
		}
		wantData(t, c, id, "data")
	}, func(cfg *node.Config) { cfg.Scrub = scrub.Config{Every: 30 * time.Second} })
}
