package csi_test

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"

	"sheepdog/sheep/admin"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

func TestCreation(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	source := w.claim(claim{name: "source", kind: block, size: 1181116007})
	for _, test := range []struct {
		claim
		want int64
	}{
		{*source, 1181118464},
		{claim{name: "default"}, 1 << 30},
		{claim{name: "xfs", kind: "xfs", size: mib}, 300 * mib},
		{claim{name: "smaller", size: mib, source: source.asSource()}, source.size},
		{claim{name: "larger", size: 2 << 30, source: source.snapshot("1")}, 2 << 30},
		{claim{name: "odd/ @:name", kind: block, size: 1}, 4096},
		{claim{name: "hyper", size: 5 << 40, parameters: map[string]string{"hyper": "true"}}, 5 << 40},
	} {
		test.w = w
		for range 2 {
			if v, err := test.create(); v.GetCapacityBytes() != test.want || v.GetContentSource().String() != test.source.String() {
				t.Errorf("%s: got %v, %v, want %d bytes", test.name, v, err, test.want)
			}
		}
	}
	w.c.Dog("vdi", "create", "foreign", "1G")
	for _, test := range []struct {
		claim
		code  codes.Code
		words string
	}{
		{claim{name: "bad", mode: rwx}, codes.InvalidArgument, "volumeMode: Block"},
		{claim{name: "bad", kind: "vfat"}, codes.InvalidArgument, "use ext4 or xfs"},
		{claim{name: "bad", size: -1}, codes.InvalidArgument, "no size"},
		{claim{name: "bad", size: 5 << 40}, codes.OutOfRange, "4.0 TB"},
		{claim{name: "bad", parameters: map[string]string{"copies": "3"}}, codes.InvalidArgument, "knows redundancy"},
		{claim{name: "bad", parameters: map[string]string{"iops": "many"}}, codes.InvalidArgument, `iops="many"`},
		{claim{name: "bad", parameters: map[string]string{"redundancy": "many"}}, codes.InvalidArgument, "such as 4:2"},
		{claim{name: "bad", parameters: map[string]string{"redundancy": "4:2"}}, codes.ResourceExhausted, "needs 6 zones, and the cluster has 1"},
		{claim{name: "bad", parameters: map[string]string{"class": "SSD"}}, codes.InvalidArgument, "small letters"},
		{claim{name: "bad", parameters: map[string]string{"class": "sdd"}}, codes.ResourceExhausted, "No node has drives of the class sdd"},
		{claim{name: "default", parameters: map[string]string{"class": "tape"}}, codes.AlreadyExists, "class"},
		{claim{name: "smaller", size: mib}, codes.AlreadyExists, "another size, source"},
		{claim{name: "foreign"}, codes.AlreadyExists, "owner"},
	} {
		test.w = w
		_, err := test.create()
		w.want(err, test.code, test.words)
	}
	if _, err := w.admin.Volumes().Lookup(w.ctx, admin.Ref{Name: "bad"}); admin.CodeOf(err) != admin.NotFound {
		t.Errorf("a refused volume: %v", err)
	}
	if ours := w.c.Dog("vdi", "list", "--selector", "csi/driver"); !strings.Contains(ours, "larger") || strings.Contains(ours, "foreign") {
		t.Errorf("the list in which to look for orphans:\n%s", ours)
	}
	w.c.Kill() // after a final code Kubernetes would forget a volume that is half made
	_, err := (&claim{w: w, name: "late"}).create()
	w.want(err, codes.Unavailable, "")
}

func TestParameters(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3, "--class", "ssd")
	c := w.claim(claim{name: "tuned", kind: block, size: 8 * mib, parameters: map[string]string{
		"redundancy": "2", "class": "ssd", "iops": "5000", "bandwidth": "100Mi", "cache": "false",
		"csi.storage.k8s.io/pvc/namespace": "shop", "csi.storage.k8s.io/pvc/name": "orders",
	}})
	data := rig.Noise(mib)
	w.write(c.name, 0, data)
	check := func(want string) {
		t.Helper()
		v, e1 := w.admin.Volumes().Get(w.ctx, admin.Ref{Name: c.name})
		l, e2 := w.admin.Volumes().Limit(w.ctx, c.name)
		claim, _ := v.Labels.Get("csi/claim")
		if got := fmt.Sprint(claim, " ", v.Redundancy, " ", v.Class, " ", l.IOPS, l.Bandwidth/mib); got != want {
			t.Errorf("got %q, %v, %v, want %q", got, e1, e2, want)
		}
	}
	check("shop/orders 2 ssd 5000 100")
	w.want(c.modify(map[string]string{"redundancy": "3", "class": "hdd"}), codes.ResourceExhausted, "class hdd")
	check("shop/orders 2 ssd 5000 100")
	coded := map[string]string{"redundancy": "2:1", "iops": "0"}
	rig.NoError(t, c.modify(coded), c.modify(coded))
	check("shop/orders 2:1 ssd 0 100")
	rig.NoError(t, c.modify(map[string]string{"class": "none"}))
	check("shop/orders 2:1 none 0 100")
	rig.NoError(t, rig.SameBytes(w.read(c.name, mib), data, 0))
	c = w.claim(claim{name: "clone", kind: block, source: c.asSource(), parameters: map[string]string{"class": "ssd"}})
	check(" 2:1 ssd 0 0")
	wantCapacities(w)
}

func wantCapacities(w *world) {
	t := w.t
	capacity := func(req *csi.GetCapacityRequest) int64 {
		resp, err := w.GetCapacity(w.ctx, req)
		rig.NoError(t, err)
		return resp.GetAvailableCapacity()
	}
	three, coded := capacity(&csi.GetCapacityRequest{}), capacity(&csi.GetCapacityRequest{Parameters: map[string]string{"redundancy": "2:1"}})
	if away := capacity(&csi.GetCapacityRequest{AccessibleTopology: &csi.Topology{}}); three <= 0 || coded <= three || away != 0 {
		t.Errorf("capacity: %d with three copies, %d with 2:1, %d without the driver", three, coded, away)
	}
	for class, want := range map[string]bool{"ssd": true, "hdd": false} {
		if got := capacity(&csi.GetCapacityRequest{Parameters: map[string]string{"class": class}}); got > 0 != want {
			t.Errorf("capacity: %d on %s", got, class)
		}
	}
}

func TestParentsMayGoFirst(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	c := w.claim(claim{name: "first", kind: block, size: mib})
	w.write(c.name, 0, sector(1))
	for i := range tier.Size(5, 40) {
		snapshot := c.snapshot(fmt.Sprint("snapshot-", i))
		rig.NoError(t, c.delete(), c.delete())
		c = w.claim(claim{name: fmt.Sprint("clone-", i), kind: block, source: snapshot})
		w.ok(w.DeleteSnapshot(w.ctx, &csi.DeleteSnapshotRequest{SnapshotId: snapshot.GetSnapshot().GetSnapshotId()}))
		w.ok(c.create()) // its answer was lost
	}
	rig.NoError(t, rig.SameBytes(w.read(c.name, 4096), sector(1), 0), c.delete())
	if left := w.c.Dog("vdi", "list", "-r"); left != "" {
		t.Errorf("left:\n%s", left)
	}
}

func TestAVolumeVisitsManyNodes(t *testing.T) {
	t.Parallel()
	tier.NightlyOnly(t)
	c := newWorld(t, 1).claim(claim{name: "traveller"})
	for i := range 260 {
		node := fmt.Sprintf("2001:db8::1:%x", i)
		rig.NoError(t, c.attach(node), c.detach(node))
	}
}

func TestGroupSnapshots(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	groups := csi.NewGroupControllerClient(w.conn)
	take := func(names ...string) (ids []string, _ error) {
		resp, err := groups.CreateVolumeGroupSnapshot(w.ctx, &csi.CreateVolumeGroupSnapshotRequest{Name: "group", SourceVolumeIds: names})
		for _, s := range resp.GetGroupSnapshot().GetSnapshots() {
			ids = append(ids, s.GetSnapshotId())
		}
		return ids, err
	}
	w.claim(claim{name: "log"})
	w.claim(claim{name: "data"})
	_, err := take("log", "missing")
	w.want(err, codes.NotFound, "")
	want := []string{"data@group", "log@group"}
	for range 2 {
		if ids, err := take("log", "data"); !slices.Equal(ids, want) {
			t.Fatalf("got %q, %v, want %q", ids, err, want)
		}
	}
	_, err = take("log")
	w.want(err, codes.AlreadyExists, "data@group")
	_, err = w.DeleteSnapshot(w.ctx, &csi.DeleteSnapshotRequest{SnapshotId: want[0]})
	w.want(err, codes.InvalidArgument, "part of the group")
	_, err = groups.DeleteVolumeGroupSnapshot(w.ctx, &csi.DeleteVolumeGroupSnapshotRequest{GroupSnapshotId: "group", SnapshotIds: want[:1]})
	w.want(err, codes.InvalidArgument, "also has the snapshot log@group")
	w.ok(groups.GetVolumeGroupSnapshot(w.ctx, &csi.GetVolumeGroupSnapshotRequest{GroupSnapshotId: "group", SnapshotIds: want}))
	for range 2 {
		w.ok(groups.DeleteVolumeGroupSnapshot(w.ctx, &csi.DeleteVolumeGroupSnapshotRequest{GroupSnapshotId: "group", SnapshotIds: want}))
	}
	if left, err := w.ListSnapshots(w.ctx, &csi.ListSnapshotsRequest{}); err != nil || len(left.GetEntries()) > 0 {
		t.Errorf("left: %v, %v", left, err)
	}
}

// extents reads a stream of changed blocks, and returns its messages, in MiB.
func extents[M interface{ GetBlockMetadata() []*csi.BlockMetadata }](receive func() (M, error)) (string, error) {
	var text strings.Builder
	for {
		m, err := receive()
		if errors.Is(err, io.EOF) {
			return text.String(), nil
		} else if err != nil {
			return "", err
		}
		for _, e := range m.GetBlockMetadata() {
			fmt.Fprintf(&text, "%d+%d ", e.GetByteOffset()/mib, e.GetSizeBytes()/mib)
		}
		text.WriteString("|")
	}
}

func TestChangedBlocks(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	c := w.claim(claim{name: "v", kind: block, size: 64 * mib})
	w.write(c.name, 0, sector(1))
	c.snapshot("a")
	w.write(c.name, 9*mib, sector(2))
	w.write(c.name, 40*mib, sector(3))
	c.snapshot("b")
	metadata := csi.NewSnapshotMetadataClient(w.conn)
	allocated, err := metadata.GetMetadataAllocated(w.ctx, &csi.GetMetadataAllocatedRequest{SnapshotId: "v@b", MaxResults: 2})
	rig.NoError(t, err)
	if got, err := extents(allocated.Recv); got != "0+4 8+4 |40+4 |" {
		t.Errorf("allocated: %q, %v", got, err)
	}
	delta := func(from int64) (string, error) {
		stream, err := metadata.GetMetadataDelta(w.ctx, &csi.GetMetadataDeltaRequest{BaseSnapshotId: "v@a", TargetSnapshotId: "v@b", StartingOffset: from})
		rig.NoError(t, err)
		return extents(stream.Recv)
	}
	for from, want := range map[int64]string{0: "8+4 40+4 |", 9*mib + 1: "8+4 40+4 |", 12 * mib: "40+4 |", 64 * mib: "|"} {
		if got, err := delta(from); got != want {
			t.Errorf("from %d: got %q, %v, want %q", from, got, err, want)
		}
	}
	for _, from := range []int64{-1, 65 * mib} {
		_, err = delta(from)
		w.want(err, codes.OutOfRange, "outside")
	}
}
