package node_test

import (
	"bytes"
	"context"
	"errors"
	"net/netip"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/health"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
	"sheepdog/sheep/store/vfs"
	"sheepdog/sheep/store/vfs/vfstest"
)

// withSlowDrive restarts m with the drives /a and /b. While slow is set, the directory dir of
// m's disk takes 5 syncs a second. A drive lets a sync pass at once after a pause.
func withSlowDrive(m *nodetest.Machine, dir string, slow *atomic.Bool) {
	m.Stop()
	var last atomic.Int64 // when the previous sync ended
	m.DiskHook = func(op vfstest.Op, name string) error {
		if slow.Load() && op == vfstest.OpDataSync && (name == path.Join(dir, ".disk") || dir == "journal" && path.Dir(name) == dir) {
			if dir == "journal" || time.Since(time.Unix(0, last.Load())) < time.Second {
				time.Sleep(200 * time.Millisecond)
			}
			last.Store(time.Now().UnixNano())
		}
		return nil
	}
	m.Config.Store.Disks = []string{"/a", "/b"}
	m.Config.Store.OpenDisk = func(name string) (vfs.FS, error) { return vfstest.Subdisks(vfstest.Hooked(m.Disk, m.DiskHook))(name) }
	m.Start()
}

func TestASlowDriveIsNamedAndTakenOutWhileTheCopiesAllow(t *testing.T) {
	for name, test := range map[string]struct {
		dir       string
		copies    uint8
		slowNodes int
		named     string // by health, within 30 s
		out       bool
	}{
		"a data drive":                {"a", 2, 1, "/a of node 127.0.0.1:7000", true},
		"the journal":                 {"journal", 2, 1, "drive /srv/sheep of node 127.0.0.1:7000 is slow", true},
		"not the last copies":         {"a", 1, 1, "drive /a of node 127.0.0.1:7000 is slow", false},
		"not the last of three zones": {"journal", 3, 1, "drive /srv/sheep of node 127.0.0.1:7000 is slow", false},
		"not two at a time":           {"a", 2, 2, "drive /a of node 127.0.0.1:7001 is slow", false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, ctx := nodetest.New(t, 3), t.Context()
				var slow atomic.Bool
				defer slow.Store(false)
				for _, m := range c.Machines[:test.slowNodes] {
					withSlowDrive(m, test.dir, &slow)
				}
				c.Format(test.copies)
				admin := c.Machines[2].Admin()
				vdi, err := admin.NewVDI(ctx, "disk", proto.VDIBody{Size: 16 << 20})
				for i := range uint32(16) {
					err = errors.Join(err, admin.Create(ctx, sheep.DataObject(vdi, i), 0, []byte("data"), 0, 0))
				}
				if err != nil {
					t.Fatal(err)
				}
				slow.Store(true)
				time.Sleep(29 * time.Second)
				if r := health.Diagnose(ctx, admin); r.Level != health.Degraded || !strings.Contains(strings.Join(r.Worst, "\n"), test.named) {
					t.Errorf("health is %v: %q", r.Level, r.Reasons)
				}
				time.Sleep(30 * time.Second)
				failed := slices.ContainsFunc(c.Machines[0].Store().DiskSpaces(), func(d report.DiskSpace) bool { return d.State == report.DiskFailed })
				if drained := len(c.View().Drained) > 0; (failed || drained) != test.out || failed && drained {
					t.Errorf("the drive has failed: %t; the node is drained: %t", failed, drained)
				}
				slow.Store(false)
				c.AwaitRecovery()
				for i := range uint32(16) {
					ref := sheep.Ref{ID: sheep.DataObject(vdi, i), Policy: sheep.Replicated(test.copies)}
					for _, m := range c.Holders(ref) {
						c.Until("a good copy", func(context.Context) error { return m.Store().Read(ref.ID, 0, make([]byte, 1), 0) })
						if !bytes.HasPrefix(m.ReadCopy(ref.ID), []byte("data")) {
							t.Errorf("the copy of %v on %v is wrong", ref.ID, m.Config.Addr)
						}
					}
				}
			})
		})
	}
}

// The drive recovers after its node has begun to ask the others, and the node is slow to act. Another
// node that saw a sound drive now could take its own out as well.
func TestADriveCountsAsSlowUntilItsNodeHasDecided(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 3)
		m := c.Machines[0]
		var slow atomic.Bool
		defer slow.Store(false)
		isSlow := func(l report.Latency) bool { return l.Slow }
		c.Intercept(func(from, _ netip.AddrPort, h proto.Header) error {
			asks := from == m.Config.Addr && h.Op == proto.OpGetReport
			if asks && slices.ContainsFunc(m.Store().Latencies(), isSlow) && slow.Swap(false) {
				m.LagAtOnce(2 * time.Minute)
			}
			return nil
		})
		withSlowDrive(m, "journal", &slow)
		c.Format(2)
		reportedSlow := func() bool {
			latencies, err := remote.Report[report.Latencies](t.Context(), m.Admin(), "")
			check(t, err)
			return slices.ContainsFunc(latencies, isSlow)
		}
		slow.Store(true)
		time.Sleep(100 * time.Second)
		if slow.Load() || slices.ContainsFunc(m.Store().Latencies(), isSlow) {
			t.Fatal("the node has not asked, or the drive has not recovered, so this test shows nothing")
		}
		if !reportedSlow() {
			t.Error("the node reports a sound drive while it takes that drive out")
		}
		time.Sleep(2 * time.Minute)
		if reportedSlow() {
			t.Error("the node still reports a slow drive after it has acted")
		}
	})
}
