package admin_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
	"sheepdog/sheep/volume/blockdev"
)

const mib = 1 << 20 // the size of nodetest's objects

// must takes the results of a call that has to succeed.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func openAt(t *testing.T, m *nodetest.Machine, name string) *blockdev.Disk {
	return must(blockdev.Open(t.Context(), m.Host(), name, "", 0, blockdev.Config{Caller: new(sheep.NewCaller(sheep.Client{}))}))
}

// scribble writes n bytes of b at the start of each of the objects.
func scribble(t *testing.T, m *nodetest.Machine, name string, b byte, n int, objects ...uint64) {
	t.Helper()
	d := openAt(t, m, name)
	for _, i := range objects {
		ok(t, d.WriteAt(t.Context(), slices.Repeat([]byte{b}, n), i*mib, true))
	}
	ok(t, d.Close(t.Context()))
}

func firstWord(t *testing.T, m *nodetest.Machine, ref admin.Ref, off uint64) uint64 {
	t.Helper()
	d := must(blockdev.Open(t.Context(), m.Host(), ref.Name, ref.Tag, 0, blockdev.Config{}))
	defer d.Close(t.Context())
	b := make([]byte, 8)
	ok(t, d.ReadAt(t.Context(), b, off))
	return binary.LittleEndian.Uint64(b)
}

// restartAll restarts all nodes with an empty cluster log.
func restartAll(t *testing.T, cluster *nodetest.Cluster) *admin.Client {
	for _, m := range cluster.Machines {
		m.Stop()
	}
	cluster.LoseLog()
	for _, m := range cluster.Machines {
		m.Start()
	}
	cluster.AwaitRecovery()
	return dial(t, cluster, nil)
}

func TestLabelsAreFoundWithOneRequestAfterARestart(t *testing.T) {
	simulate(t, 2, func(t *testing.T, cluster *nodetest.Cluster, c *admin.Client) {
		ctx := t.Context()
		for i := range 6 {
			must(c.Volumes().Create(ctx, admin.CreateRequest{Name: fmt.Sprint("v", i), Size: mib, Labels: sheep.Labels(fmt.Sprint("n=", i%3))}))
		}
		must(c.Volumes().SnapshotGroup(ctx, admin.GroupRequest{Names: []string{"v1"}, Tag: "s", Labels: "keep="}))
		must(c.Volumes().Label(ctx, admin.LabelRequest{Ref: admin.Ref{Name: "v4"}, Set: "a=b", Remove: []string{"n"}}))
		_, err := c.Volumes().Create(ctx, admin.CreateRequest{Name: "v0", Size: mib, Labels: "n=7"})
		wantCode(t, "a repetition with other labels", err, admin.Exists)
		restartAll(t, cluster)

		var requests atomic.Int32
		volumes := dial(t, cluster, func(proto.Header, int) { requests.Add(1) }).Volumes()
		must(volumes.Search(ctx, admin.SearchRequest{}))
		requests.Store(0)
		selector := must(sheep.ParseSelector("n notin (0,2)"))
		var got []string
		for _, m := range must(volumes.Search(ctx, admin.SearchRequest{Selector: selector})) {
			got = append(got, fmt.Sprint(m.Name, "@", m.SnapshotID, " ", m.Labels))
		}
		if want := []string{"v1@0 n=1", "v1@1 keep=,n=1", "v4@0 a=b"}; !slices.Equal(got, want) || requests.Swap(0) != 1 {
			t.Errorf("got %q, want %q with one request", got, want)
		}
		list := must(volumes.List(ctx, admin.ListRequest{Selector: selector}))
		if n := requests.Load(); len(list.Volumes) != 3 || n != 1+3 {
			t.Errorf("%d requests list %+v", n, list)
		}
	})
}

func TestAVolumeInUseIsClonedInOneStep(t *testing.T) {
	simulate(t, 2, func(t *testing.T, cluster *nodetest.Cluster, c *admin.Client) {
		ctx, volumes, m := t.Context(), c.Volumes(), cluster.Machines[1]
		must(volumes.Create(ctx, admin.CreateRequest{Name: "db", Size: mib, Labels: "a=1"}))
		guest := openAt(t, m, "db")
		ok(t, guest.WriteAt(ctx, []byte{1}, 0, false))
		r := admin.CloneRequest{Source: admin.Ref{Name: "db"}, Name: "copy", Size: 3 * mib, Redundancy: sheep.Replicated(1), Labels: "b=2"}
		v := twice(t, func() (admin.Volume, error) { return volumes.Clone(ctx, r) })
		ok(t, guest.WriteAt(ctx, []byte{2}, 0, true))
		if got := firstWord(t, m, v.Ref, 0); got != 1 || v.Size != 3*mib || v.Redundancy != "1" || v.Labels != "b=2" {
			t.Errorf("%+v has %d", v, got)
		}
		if all := must(volumes.Search(ctx, admin.SearchRequest{Name: "db"})); len(all) != 1 || all[0].Labels != "a=1" {
			t.Errorf("the source has %+v", all)
		}
		r.Name, r.Size = "small", 512
		_, err := volumes.Clone(ctx, r)
		wantCode(t, "a smaller clone", err, admin.Invalid)
	})
}

func TestARepetitionIsNotOneAboutANamesake(t *testing.T) {
	simulate(t, 1, func(t *testing.T, _ *nodetest.Cluster, c *admin.Client) {
		ctx, volumes := t.Context(), c.Volumes()
		for _, name := range []string{"db", "log"} {
			must(volumes.Create(ctx, admin.CreateRequest{Name: name, Size: mib}))
		}
		group := admin.GroupRequest{Names: []string{"db", "log"}, Tag: "nightly"}
		clone := admin.CloneRequest{Source: admin.Ref{Name: "log"}, Name: "copy"}
		for range 2 {
			must(volumes.SnapshotGroup(ctx, group))
			must(volumes.Clone(ctx, clone))
		}
		must(volumes.Delete(ctx, admin.DeleteRequest{Ref: admin.Ref{Name: "log"}}))
		must(volumes.Create(ctx, admin.CreateRequest{Name: "log", Size: mib}))
		_, err := volumes.SnapshotGroup(ctx, group)
		wantCode(t, "the tag of an earlier volume", err, admin.Exists)
		_, err = volumes.Clone(ctx, clone)
		wantCode(t, "a clone of an earlier volume", err, admin.Exists)
	})
}

// TestAGroupKeepsTheOrderOfDependentWrites has a client write a counter to one volume, and after the
// answer to a second one, through another gateway. One of the gateways learns of each freeze late.
func TestAGroupKeepsTheOrderOfDependentWrites(t *testing.T) {
	simulate(t, 3, func(t *testing.T, cluster *nodetest.Cluster, c *admin.Client) {
		ctx, volumes, names := t.Context(), c.Volumes(), []string{"log", "data"}
		var disks []*blockdev.Disk
		for i, name := range names {
			must(volumes.Create(ctx, admin.CreateRequest{Name: name, Size: mib, Redundancy: sheep.Replicated(1)}))
			disks = append(disks, openAt(t, cluster.Machines[1+i], name))
		}
		writing, stop := context.WithCancel(ctx)
		done := make(chan error)
		go func() {
			var err error
			for n := uint64(2); writing.Err() == nil && err == nil; n++ {
				err = disks[n%2].WriteAt(ctx, binary.LittleEndian.AppendUint64(nil, n/2), 0, false)
				time.Sleep(10 * time.Millisecond)
			}
			done <- err
		}()
		last := uint64(0)
		for round := range 4 {
			time.Sleep(55 * time.Millisecond)
			cluster.Machines[1+round%2].LagAtOnce(100 * time.Millisecond)
			slices.Reverse(names)
			tag := fmt.Sprint("round", round)
			twice(t, func() ([]admin.Volume, error) {
				return volumes.SnapshotGroup(ctx, admin.GroupRequest{Names: names, Tag: tag})
			})
			first := firstWord(t, cluster.Machines[0], admin.Ref{Name: "log", Tag: tag}, 0)
			second := firstWord(t, cluster.Machines[0], admin.Ref{Name: "data", Tag: tag}, 0)
			if first != second && first != second+1 || first <= last {
				t.Errorf("round %d: the log has write %d, and the data %d; the last group had %d", round, first, second, last)
			}
			last = first
		}
		stop()
		ok(t, <-done)
	})
}

// settings returns the limit, the machine rules and the deadline of a volume.
func settings(t *testing.T, rc *remote.Cluster, name string) string {
	id := must(rc.Lookup(t.Context(), name, remote.Version{}))
	return fmt.Sprint(must(remote.Report[report.Limits](t.Context(), rc, ""))[name].IOPS,
		len(must(rc.Attachments(t.Context()))[name].Machines), must(rc.Status(t.Context(), id)).Deadline)
}

func restrict(t *testing.T, rc *remote.Cluster, name string) {
	ok(t, rc.SetLimit(t.Context(), name, sheep.Limit{IOPS: 500, Burst: time.Second}))
	ok(t, rc.SetAccess(t.Context(), name, sheep.OrderDetach, "10.0.0.9"))
}

func TestARenameTakesEverythingAlong(t *testing.T) {
	simulate(t, 3, func(t *testing.T, cluster *nodetest.Cluster, c *admin.Client) {
		ctx, volumes, m, rc := t.Context(), c.Volumes(), cluster.Machines[1], cluster.Machines[0].Admin()
		v := must(volumes.Create(ctx, admin.CreateRequest{Name: "old", Size: mib, Redundancy: sheep.Replicated(1), Labels: "a=1"}))
		restrict(t, rc, "old")
		ok(t, rc.SetDeadline(ctx, sheep.VDIID(v.ID), time.Minute))
		attr := proto.Attr{AttrHeader: proto.AttrHeader{Name: proto.Label("old"), Key: proto.Label("k")}, Value: []byte("v")}
		must(rc.Attr(ctx, &attr, proto.FlagAttrCreate))
		scribble(t, m, "old", 1, 1, 0)
		must(volumes.Snapshot(ctx, admin.SnapshotRequest{Name: "old", Tag: "s"}))
		scribble(t, m, "old", 2, 1, 0)

		ok(t, rc.Lock(ctx, "old", remote.Version{}))
		_, err := volumes.Rename(ctx, "old", "new")
		if wantCode(t, "an attached volume", err, admin.InUse); !strings.Contains(fmt.Sprint(err), "dog vdi attachments") {
			t.Errorf("the refusal names no next step: %v", err)
		}
		ok(t, rc.UnlockAll(ctx))
		v = twice(t, func() (admin.Volume, error) { return volumes.Rename(ctx, "old", "new") })
		must(volumes.Create(ctx, admin.CreateRequest{Name: "old", Size: mib}))
		if now, namesake := settings(t, rc, "new"), settings(t, rc, "old"); now != "500 1 1m0s" || namesake != "0 0 -1ns" || v.Labels != "a=1" {
			t.Errorf("the volume has %s and %q, and a new one of its old name %s", now, v.Labels, namesake)
		}

		restartAll(t, cluster)
		rc, attr.Name = cluster.Machines[0].Admin(), proto.Label("new")
		if value := must(rc.AttrValue(ctx, must(rc.Attr(ctx, &attr, 0)))); string(value) != "v" {
			t.Errorf("the attribute is %q", value)
		}
		if now, was := firstWord(t, m, v.Ref, 0), firstWord(t, m, admin.Ref{Name: "new", Tag: "s"}, 0); now != 2 || was != 1 {
			t.Errorf("the volume has %d, and its snapshot %d", now, was)
		}
	})
}

func TestLimitsAndBlocklistsGoByTheID(t *testing.T) {
	simulate(t, 1, func(t *testing.T, cluster *nodetest.Cluster, c *admin.Client) {
		ctx, rc := t.Context(), cluster.Machines[0].Admin()
		remove := func() { must(c.Volumes().Delete(ctx, admin.DeleteRequest{Ref: admin.Ref{Name: "web"}})) }
		must(c.Volumes().Create(ctx, admin.CreateRequest{Name: "web", Size: mib}))
		must(c.Volumes().Snapshot(ctx, admin.SnapshotRequest{Name: "web", Tag: "first"}))
		restrict(t, rc, "web")
		remove()
		must(c.Volumes().Create(ctx, admin.CreateRequest{Name: "web", Size: mib}))
		if got := settings(t, rc, "web"); got != "0 0 -1ns" {
			t.Errorf("a namesake has %s", got)
		}
		ok(t, rc.SetLimit(ctx, "web", sheep.Limit{IOPS: 7, Burst: time.Second}))
		remove()
		c, rc = restartAll(t, cluster), cluster.Machines[0].Admin()
		must(c.Volumes().Rollback(ctx, admin.RollbackRequest{To: admin.Ref{Name: "web", Tag: "first"}}))
		if got := settings(t, rc, "web"); got != "500 1 -1ns" {
			t.Errorf("the first volume is back with %s", got)
		}
	})
}

func TestDiffReadsOnlyMaps(t *testing.T) {
	simulate(t, 1, func(t *testing.T, cluster *nodetest.Cluster, c *admin.Client) {
		ctx, m := t.Context(), cluster.Machines[0]
		var received atomic.Int64
		counted := dial(t, cluster, func(_ proto.Header, n int) { received.Add(int64(n)) }).Volumes()
		for name, r := range map[string]admin.CreateRequest{"plain": {Size: 64<<20 + 512, BlockShift: 22}, "hyper": {Size: 1<<50 + 512, Hyper: true}} {
			r.Name = name
			const object = 4 * mib
			last := r.Size - 512
			must(c.Volumes().Create(ctx, r))
			scribble(t, m, name, 1, 1, 0, 4, 16)
			base := must(c.Volumes().Snapshot(ctx, admin.SnapshotRequest{Name: name, Tag: "a"})).Snapshot.Ref
			scribble(t, m, name, 2, 1, 4, 8, last/mib)
			ok(t, cluster.Machines[0].Parts().Guard.Discard(ctx, sheep.Ref{ID: sheep.DataObject(must(m.Admin().Lookup(ctx, name, remote.Version{})), 4)}))
			to := must(c.Volumes().Snapshot(ctx, admin.SnapshotRequest{Name: name, Tag: "b"})).Snapshot.Ref

			received.Store(0)
			page := must(counted.Diff(ctx, admin.DiffRequest{Base: base, To: to, Limit: 2}))
			rest := must(counted.Diff(ctx, admin.DiffRequest{Base: base, To: to, Offset: page.Next}))
			want := [][]admin.Extent{{{Offset: object, Length: 2 * object}, {Offset: 4 * object, Length: object, Zero: true}}, {{Offset: last, Length: 512}}}
			if got := [][]admin.Extent{page.Extents, rest.Extents}; !reflect.DeepEqual(got, want) || rest.Next != 0 || received.Load() > 512<<10 {
				t.Errorf("%s: %+v for %d bytes, want %+v", name, got, received.Load(), want)
			}
			if all := must(counted.Diff(ctx, admin.DiffRequest{To: base})).Extents; len(all) != 2 || all[0].Length != 2*object {
				t.Errorf("%s has data at %+v", name, all)
			}
		}
	})
}

func TestUsageIsWhatADeletionFrees(t *testing.T) {
	simulate(t, 2, func(t *testing.T, cluster *nodetest.Cluster, c *admin.Client) {
		ctx, volumes, m := t.Context(), c.Volumes(), cluster.Machines[0]
		const n = 128 << 10 // a write that goes straight to its file
		must(volumes.Create(ctx, admin.CreateRequest{Name: "web", Size: 8 * mib}))
		scribble(t, m, "web", 1, n, 0, 1, 2)
		base := must(volumes.Snapshot(ctx, admin.SnapshotRequest{Name: "web", Tag: "s"})).Snapshot.Ref
		must(volumes.Clone(ctx, admin.CloneRequest{Source: base, Name: "clone"}))
		discard := func(name string, objects ...uint32) {
			for _, i := range objects {
				ok(t, m.Parts().Guard.Discard(ctx, sheep.Ref{ID: sheep.DataObject(must(m.Admin().Lookup(ctx, name, remote.Version{})), i)}))
			}
		}
		discard("web", 0, 1)
		discard("clone", 0, 2)
		scribble(t, m, "web", 2, n, 3, 4)
		objects := func(name string) (all [][2]uint64) {
			u := must(volumes.Usage(ctx, name))
			for _, v := range append(u.Versions, admin.VersionUsage{Footprint: u.Total}) {
				all = append(all, [2]uint64{v.Referenced / (2 * n), v.Exclusive / (2 * n)})
			}
			return all
		}
		if got, want := objects("web"), [][2]uint64{{3, 1}, {3, 2}, {5, 4}}; !slices.Equal(got, want) {
			t.Errorf("the snapshot, the volume and both have %v objects of two copies, want %v", got, want)
		}
		must(volumes.Delete(ctx, admin.DeleteRequest{Ref: base}))
		if web, clone := objects("web"), objects("clone"); web[0] != [2]uint64{3, 3} || clone[0] != [2]uint64{1, 1} {
			t.Errorf("without the snapshot the volume has %v, and the clone %v", web, clone)
		}
	})
}

func TestFlattenLetsGoOfTheImageWhileAClientWrites(t *testing.T) {
	simulate(t, 2, func(t *testing.T, cluster *nodetest.Cluster, c *admin.Client) {
		ctx, volumes, m := t.Context(), c.Volumes(), cluster.Machines[1]
		must(volumes.Create(ctx, admin.CreateRequest{Name: "image", Size: 5 * mib}))
		scribble(t, m, "image", 1, 128<<10, 0, 1, 2, 3)
		base := must(volumes.Snapshot(ctx, admin.SnapshotRequest{Name: "image", Tag: "s"})).Snapshot.Ref
		web := must(volumes.Clone(ctx, admin.CloneRequest{Source: base, Name: "web"})).Ref
		scribble(t, m, "web", 2, 1, 0, 4)
		guest, calls := openAt(t, m, "web"), 0
		r := must(volumes.Flatten(ctx, "web", func(uint64, uint64) {
			if calls++; calls == 1 {
				ok(t, guest.WriteAt(ctx, []byte{3}, 3*mib, true))
			}
		}))
		for i, want := range []uint64{0x0101010101010102, 0x0101010101010101, 0x0101010101010101, 0x0101010101010103, 2} {
			if got := firstWord(t, m, web, uint64(i)*mib); got != want {
				t.Errorf("object %d begins with %x, want %x", i, got, want)
			}
		}
		u := must(volumes.Usage(ctx, "web"))
		if r.Copied < 3*mib || r.Copied > 4*mib || len(u.Versions) != 1 || u.Total.Exclusive != u.Total.Referenced {
			t.Errorf("%+v has left %+v", r, u)
		}
		if again := must(volumes.Flatten(ctx, "web", nil)); again.Copied != 0 {
			t.Errorf("a repetition: %+v", again)
		}
	})
}

func TestAConversionDeletesNoSnapshotOfAUser(t *testing.T) {
	simulate(t, 2, func(t *testing.T, cluster *nodetest.Cluster, c *admin.Client) {
		ctx, volumes := t.Context(), c.Volumes()
		must(volumes.Create(ctx, admin.CreateRequest{Name: "web", Size: mib, Redundancy: sheep.Replicated(1)}))
		scribble(t, cluster.Machines[0], "web", 1, 8, 0)
		tags := []string{"flatten.1", "alter-copy.2", "flatten.3.20260101", "flatten.before", "alter-copy.before"}
		for _, tag := range tags {
			must(volumes.Snapshot(ctx, admin.SnapshotRequest{Name: "web", Tag: tag}))
		}
		must(volumes.Flatten(ctx, "web", nil))
		if r := must(must(volumes.PrepareConversion(ctx, "web", sheep.Replicated(2))).Run(ctx, nil)); !r.Freed {
			t.Errorf("the conversion has kept its own snapshot: %+v", r)
		}
		for _, tag := range tags {
			if _, err := volumes.Get(ctx, admin.Ref{Name: "web", Tag: tag}); err != nil {
				t.Error(err)
			}
		}
	})
}

func TestASnapshotWithOtherLabelsIsNoRepetition(t *testing.T) {
	simulate(t, 2, func(t *testing.T, _ *nodetest.Cluster, c *admin.Client) {
		ctx, volumes := t.Context(), c.Volumes()
		must(volumes.Create(ctx, admin.CreateRequest{Name: "web", Size: mib, Labels: "app=shop"}))
		r := admin.GroupRequest{Names: []string{"web"}, Tag: "one", Labels: "x=y"}
		must(volumes.SnapshotGroup(ctx, r))
		must(volumes.SnapshotGroup(ctx, r))
		for _, r.Labels = range []sheep.Labels{"x=z", "q=1,x=y"} {
			if _, err := volumes.SnapshotGroup(ctx, r); admin.CodeOf(err) != admin.Exists {
				t.Errorf("with %s: got %v, want the code Exists", r.Labels, err)
			}
		}
	})
}
