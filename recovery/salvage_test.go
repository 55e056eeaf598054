package recovery_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
	"sheepdog/sheep/store/vfs/vfstest"
)

// A rack is a cluster whose three storing nodes have the drives /a and /b. Its disk has eight objects.
type rack struct {
	*rig
	bay   vfstest.Bay // the drives of all nodes drop off together
	admin *remote.Cluster
	ids   []sheep.ObjectID
}

func inRack(t *testing.T, policy sheep.Policy, fn func(*testing.T, *rack)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rack{rig: &rig{Cluster: nodetest.New(t, 4, nodetest.GatewayAt(3)), t: t}}
		r.nodes, r.admin = r.Machines[:3], r.Machines[3].Admin()
		for _, m := range r.nodes {
			m.Stop()
			m.Config.Store.Disks = []string{"/a", "/b"}
			m.Config.Store.OpenDisk = r.bay.Disks(m.Disk)
			m.Start()
		}
		r.Format(uint8(policy.Width()))
		body := proto.VDIBody{Size: 32 << 20, BlockShift: 22}
		body.Copies, body.CopyPolicy = policy.Wire()
		vdi, err := r.admin.NewVDI(t.Context(), "disk", body)
		r.must(err)
		for i := range uint32(8) {
			r.ids = append(r.ids, sheep.DataObject(vdi, i))
			r.must(r.admin.Create(t.Context(), r.ids[i], 0, []byte("created"), 0, 0))
		}
		fn(t, r)
	})
}

// drop takes the drive /a from all nodes for a minute.
func (r *rack) drop() {
	var disks []*vfstest.Memory
	for _, m := range r.nodes {
		disks = append(disks, m.Disk)
	}
	r.bay.Drop("/a", nil, disks...)
	time.Sleep(time.Minute)
	r.bay.Mount("/a")
}

// dropAndReturn is drop that plugs the drives again.
func (r *rack) dropAndReturn() {
	r.drop()
	for _, m := range r.nodes {
		r.must(m.Store().Plug([]string{"/a"}))
	}
	time.Sleep(time.Minute)
}

// unreadable returns the objects that answer an I/O error. The others must begin with want.
func (r *rack) unreadable(want string) (ids []sheep.ObjectID) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), time.Minute)
	defer cancel()
	for _, id := range r.ids {
		got := make([]byte, len(want))
		if err := r.admin.Read(ctx, id, got, 0); errors.Is(err, sheep.ErrIO) {
			ids = append(ids, id)
		} else if err != nil || string(got) != want {
			r.t.Errorf("object %v has %q, %v; want %q", id, got, err, want)
		}
	}
	return ids
}

func TestADriveThatDropsOffInEveryNodeCostsNoSmallWrite(t *testing.T) {
	for _, policy := range []sheep.Policy{sheep.Replicated(1), sheep.Replicated(3), {Data: 2, Parity: 1}} {
		t.Run(policy.String(), func(t *testing.T) {
			inRack(t, policy, func(t *testing.T, r *rack) {
				for _, id := range r.ids {
					r.must(r.admin.Write(t.Context(), id, []byte("upd"), 0, 0))
				}
				r.dropAndReturn()
				if lost := r.unreadable("updated"); len(lost) > 0 {
					t.Errorf("unreadable: %v", lost)
				}
			})
		})
	}
}

func TestADriveThatReturnsWithARestartIsCaughtUp(t *testing.T) {
	inRack(t, sheep.Replicated(1), func(t *testing.T, r *rack) {
		r.drop()
		for _, m := range r.nodes {
			m.Stop()
			m.Start()
		}
		time.Sleep(time.Minute)
		if lost := r.unreadable("created"); len(lost) > 0 {
			t.Errorf("unreadable: %v", lost)
		}
	})
}

func TestAnOperatorSalvagesWhatTheJournalLacks(t *testing.T) {
	inRack(t, sheep.Replicated(1), func(t *testing.T, r *rack) {
		ctx, large := t.Context(), report.Range{Start: 1 << 20, End: 2 << 20}
		for _, id := range r.ids {
			r.must(r.admin.Write(ctx, id, bytes.Repeat([]byte{1}, 1<<20), uint32(large.Start), proto.FlagCache))
		}
		r.dropAndReturn()
		lost := r.unreadable("created")
		if len(lost) == 0 {
			t.Fatal("copies that lack an answered write are in use")
		}
		for _, m := range r.nodes {
			all, err := remote.Report[report.Salvageable](ctx, m.Admin(), "")
			r.must(err)
			for _, d := range all {
				if !slices.Contains(lost, d.ID) || !slices.Equal(d.Doubts, report.Ranges{large}) {
					t.Errorf("to salvage: %+v; want one of %v with %v", d, lost, large)
				}
				r.must(m.Admin().Control().Salvage(ctx, d.ID))
				if err := m.Admin().Control().Salvage(ctx, d.ID); !errors.Is(err, sheep.ErrInvalid) {
					t.Errorf("the salvage of a good copy: %v", err)
				}
			}
		}
		if lost := r.unreadable("created"); len(lost) > 0 {
			t.Errorf("still unreadable: %v", lost)
		}
		if loss := r.nodes[0].Parts().Cluster.Losses().PossibleLoss(lost[0].VDI()); !loss.Unverifiable {
			t.Error("the next flush would succeed over the writes that the copies lack")
		}
	})
}

// One holder stamps its copy in a new epoch, and loses it before the others have verified theirs.
func TestALostCopyThatWasOnlyStampedCondemnsNoOther(t *testing.T) {
	inRig(t, func(t *testing.T, r *rig) {
		ref := reference(0)
		holders := r.Holders(ref)
		r.disable(true)
		r.crashInTurn(r.nodes[slices.IndexFunc(r.nodes, func(m *nodetest.Machine) bool { return !slices.Contains(holders, m) })])
		r.must(holders[0].Store().Stamp(t.Context(), ref.ID, r.View().Epoch))
		holders[0].Disk.Corrupt("obj/"+ref.ID.String(), 1, 1)
		holders[0].Parts().Recovery.MarkBad(ref.ID)
		r.wantVersion(r.read(holders[1]), 0)
	})
}
