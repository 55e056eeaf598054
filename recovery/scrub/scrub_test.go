package scrub_test

import (
	"bytes"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/recovery/scrub"
	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/node"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
)

const (
	objects    = 200
	objectSize = 4 << 10
	every      = 10 * time.Minute
	onePass    = every + every/2 // the first pass is over by then, and the second has not begun
)

// disk has small objects and no inode, so a pass reads little.
var disk = sheep.VDI{ID: 7, Name: "disk", Policy: sheep.Replicated(3), BlockShift: 12}

func object(i int) sheep.ObjectID { return sheep.DataObject(disk.ID, uint32(i)) }

// A fixture is three real nodes, each with a copy of every object of disk.
type fixture struct {
	*nodetest.Cluster
	t        *testing.T
	reads    atomic.Int64 // of copies on other nodes: two for each comparison
	isolated atomic.Bool  // recovery of the last node gets no list of objects
}

func withNodes(t *testing.T, cfg scrub.Config, fn func(*testing.T, *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{Cluster: nodetest.New(t, 3, func(c *node.Config) { c.Scrub = cfg }), t: t}
		f.Intercept(func(from, _ netip.AddrPort, h proto.Header) error {
			switch {
			case h.Op == proto.OpGetCopy:
				f.reads.Add(1)
			case h.Op == proto.OpPeerList && f.isolated.Load() && f.At(from) == f.Machines[2]:
				return sheep.ErrNetwork
			}
			return nil
		})
		f.Format(3)
		parts := f.Machines[0].Parts()
		f.must(parts.Cluster.VDITable().AddVDI(t.Context(), 0, disk, true))
		for i := range objects {
			f.must(parts.Fanout.Write(t.Context(), disk.Ref(object(i)), &sheep.Write{Data: []byte(object(i).String()), Create: true}))
		}
		fn(t, f)
	})
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) report(m *nodetest.Machine) report.Scrub {
	f.t.Helper()
	r, err := remote.Report[report.Scrub](f.t.Context(), m.Admin(), "")
	f.must(err)
	return r
}

// findings adds up the last passes of all nodes, and collects the objects that they list.
func (f *fixture) findings() (sum report.ScrubPass, listed []sheep.ObjectID) {
	for _, m := range f.Machines {
		r := f.report(m)
		sum.Compared += r.Last.Compared
		sum.Differing += r.Last.Differing
		sum.Repaired += r.Last.Repaired
		listed = append(listed, r.Left...)
	}
	slices.Sort(listed)
	return sum, listed
}

func TestScrubFindsAndMends(t *testing.T) {
	withNodes(t, scrub.Config{Every: every}, func(t *testing.T, f *fixture) {
		tie := object(30)
		for i, m := range f.Machines {
			m.WriteCopy(object(i), 1, sheep.Write{Data: []byte("something else")})
			m.WriteCopy(tie, 1, sheep.Write{Data: []byte{byte(i)}})
			f.Holders(disk.Ref(object(10 + i)))[i].DropCopy(object(10 + i))
		}
		time.Sleep(onePass)
		// Both other holders may find the object that its first holder has lost.
		got, listed := f.findings()
		if got.Differing < 7 || got.Differing > 8 || got.Repaired != got.Differing-1 || got.Compared < objects {
			t.Errorf("got %+v; of %d objects 7 differ, one of them in a tie", got, objects)
		}
		if !slices.Equal(listed, []sheep.ObjectID{tie}) {
			t.Errorf("listed are %v, want %v", listed, tie)
		}
		for k, m := range f.Machines {
			for i := range objects {
				want := []byte(object(i).String())
				if object(i) == tie {
					want[0] = byte(k)
				}
				if got := m.ReadCopy(object(i)); !bytes.HasPrefix(got, want) {
					t.Errorf("node %d has %.16q, want %q", k, got, want)
				}
			}
		}
	})
}

func TestScrubComparesEachObjectOnceInAPass(t *testing.T) {
	withNodes(t, scrub.Config{Every: every}, func(t *testing.T, f *fixture) {
		time.Sleep(onePass)
		if got, _ := f.findings(); got.Compared != objects || f.reads.Load() != 2*objects {
			t.Errorf("compared %d objects with %d remote reads, want %d and %d", got.Compared, f.reads.Load(), objects, 2*objects)
		}
	})
}

func TestScrubWaitsForRecoveryAndForItsHours(t *testing.T) {
	start := time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC).Local() // of the simulated clock
	hours := scrub.Hours{From: (start.Hour() + 1) % 24, To: (start.Hour() + 2) % 24}
	withNodes(t, scrub.Config{Every: every, Hours: hours}, func(t *testing.T, f *fixture) {
		during := func(d time.Duration, when string, want bool) {
			t.Helper()
			f.reads.Store(0)
			time.Sleep(d)
			if got := f.reads.Load(); (got > 0) != want {
				t.Errorf("the scrub read %d copies %s", got, when)
			}
		}
		during(time.Duration(59-start.Minute())*time.Minute, "before its hours", false)
		f.isolated.Store(true)
		f.Machines[2].Stop()
		f.Machines[2].Start()
		during(onePass, "while a node was in recovery", false)
		f.isolated.Store(false)
		during(62*time.Minute-onePass, "after recovery", true)
		during(onePass, "after its hours", false)
	})
}

func TestScrubKeepsToItsRateAndGoesOnAfterARestart(t *testing.T) {
	withNodes(t, scrub.Config{Every: every, Rate: objectSize}, func(t *testing.T, f *fixture) {
		time.Sleep(every + 40*time.Second)
		if got := f.reads.Load() / 2; got < 3*35 || got > 3*43 {
			t.Fatalf("compared %d objects in 40 seconds, want one a second on each of three nodes", got)
		}
		for _, m := range f.Machines {
			m.Crash()
			m.Start()
			f.AwaitRecovery()
		}
		time.Sleep(every / 2)
		// A node repeats the work of at most 15 seconds.
		if got, _ := f.findings(); got.Compared != objects || f.reads.Load()/2 > objects+3*16 {
			t.Errorf("the pass counts %d objects after %d comparisons, want %d", got.Compared, f.reads.Load()/2, objects)
		}
	})
}

func TestScrubBeginsAnewInAnotherCluster(t *testing.T) {
	withNodes(t, scrub.Config{Every: every}, func(t *testing.T, f *fixture) {
		m := f.Machines[0]
		time.Sleep(onePass)
		if f.report(m).Last.Ended == 0 {
			t.Fatal("there was no pass")
		}
		settings := f.View().Settings
		settings.Ctime++
		f.must(m.Parts().Cluster.Format(t.Context(), settings))
		time.Sleep(time.Minute)
		if r := f.report(m); r.Last.Ended != 0 || r.Next == 0 {
			t.Errorf("after a format the report is %+v", r)
		}
	})
}

func TestANodeWithoutAScheduleDoesNotScrub(t *testing.T) {
	withNodes(t, scrub.Config{}, func(t *testing.T, f *fixture) {
		time.Sleep(time.Minute)
		if r := f.report(f.Machines[0]); r.On || r.Running || r.Held || r.Next != 0 || f.reads.Load() != 0 {
			t.Errorf("got %+v after %d reads", r, f.reads.Load())
		}
	})
}

// A map names three objects, and only the first exists.
func TestScrubCountsWhatNobodyHas(t *testing.T) {
	withNodes(t, scrub.Config{Every: every}, func(t *testing.T, f *fixture) {
		admin := f.Machines[0].Admin()
		vdi, err := admin.NewVDI(t.Context(), "mapped", proto.VDIBody{Size: 3 << 20})
		f.must(err)
		for i := range uint32(3) {
			f.must(admin.Create(t.Context(), sheep.DataObject(vdi, i), 0, []byte("data"), 0, 0))
		}
		f.must(admin.WriteMap(t.Context(), vdi, 0, []sheep.VDIID{vdi, vdi, vdi}, 0))
		lost := []sheep.ObjectID{sheep.DataObject(vdi, 1), sheep.DataObject(vdi, 2)}
		for _, m := range f.Machines {
			m.DropCopy(lost[0])
			m.DropCopy(lost[1])
		}
		time.Sleep(onePass)
		if _, got := f.findings(); !slices.Equal(got, lost) {
			t.Errorf("listed are %v, want %v", got, lost)
		}
		for _, m := range f.Machines {
			m.WriteCopy(lost[0], 1, sheep.Write{Create: true})
		}
		time.Sleep(time.Minute)
		if _, got := f.findings(); !slices.Equal(got, lost[1:]) {
			t.Errorf("after one was recreated, listed are %v, want %v", got, lost[1:])
		}
	})
}
