package recovery_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
)

// An object with two copies moves to a new node, and its other holder dies. The former
// holder's copy is right, unless the object was written meanwhile.
func TestAHolderThatHasYetToFetchIsAWitness(t *testing.T) {
	for name, written := range map[string]bool{"unchanged": false, "written, and the new copy lost": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &rig{Cluster: nodetest.New(t, 4, nodetest.GatewayAt(3)), t: t}
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				dying, joiner, admin := r.Machines[0], r.Machines[2], r.Machines[3].Admin()
				joiner.Stop()
				r.Format(2)
				vdi, err := admin.NewVDI(ctx, "disk", proto.VDIBody{Size: 16 << 20})
				r.must(err)
				var ids []sheep.ObjectID
				for i := range uint32(16) {
					ids = append(ids, sheep.DataObject(vdi, i))
					r.must(admin.Create(ctx, ids[i], 0, []byte("old"), 0, 0))
				}
				r.must(admin.Control().Simple(ctx, proto.OpDisableRecover, ""))
				joiner.Start()
				id := ids[slices.IndexFunc(ids, func(id sheep.ObjectID) bool {
					return !slices.Contains(r.Holders(sheep.Ref{ID: id, Policy: sheep.Replicated(2)}), r.Machines[1])
				})]
				if written {
					r.must(admin.Write(ctx, id, []byte("new"), 0, 0))
					joiner.DropCopy(id)
				}
				dying.Crash()
				got := make([]byte, 3)
				err = admin.Read(ctx, id, got, 0)
				if served := err == nil && string(got) == "old"; served == written {
					t.Errorf("read %q, %v", got, err)
				}
			})
		})
	}
}

// A holder returns and takes a write, and its store is set back to before that. Its old copy then
// suggests that nothing was written, and only the other holder, which has died, knows better.
func TestARestartedHolderIsNoWitness(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{Cluster: nodetest.New(t, 4, nodetest.GatewayAt(3)), t: t}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		r.Format(2)
		admin := r.Machines[3].Admin()
		vdi, err := admin.NewVDI(ctx, "disk", proto.VDIBody{Size: 16 << 20})
		r.must(err)
		id := sheep.DataObject(vdi, 0)
		holders := r.Holders(sheep.Ref{ID: id, Policy: sheep.Replicated(2)})
		dying, returning := holders[0], holders[1]
		r.must(admin.Create(ctx, id, 0, []byte("one"), 0, 0))
		returning.Stop()
		r.must(admin.Write(ctx, id, []byte("two"), 0, 0))
		r.must(admin.Control().Simple(ctx, proto.OpDisableRecover, ""))
		returning.Start()
		time.Sleep(cluster.LineageLag + time.Second) // between two marks
		before := returning.Disk.Crash(nil)
		r.must(admin.Write(ctx, id, []byte("new"), 0, 0))
		returning.Crash()
		dying.Crash()
		returning.Disk = before
		returning.Start()
		got := make([]byte, 3)
		if err := admin.Read(ctx, id, got, 0); ctx.Err() == nil {
			t.Errorf("read %q, %v; want it to wait", got, err)
		}
		if returning.Store().Inherited() != 0 {
			t.Fatal("the lineage has noticed, so this test shows nothing")
		}
	})
}

// One holder restarts. Before anybody has verified its copy, another one dies, and the remaining
// two restart.
func TestTwoRestartedHoldersDoNotWaitForTheThird(t *testing.T) {
	withEachHolderFirst(t, "holder", func(r *rig, holders []*nodetest.Machine) {
		r.drain(slices.DeleteFunc(slices.Clone(r.nodes), func(m *nodetest.Machine) bool { return slices.Contains(holders, m) })...)
		r.restart(holders[1])
		holders[2].Crash()
		r.restart(holders[:2]...)
		r.wantVersion(r.read(holders[0]), 0)
	})
}

// Two nodes die at once, so the second is a member of one more epoch. The intent logs still name
// the objects that were removed before.
func TestRemovedObjectsDoNotWaitForAbsentNodes(t *testing.T) {
	withEachHolderFirst(t, "holder", func(r *rig, holders []*nodetest.Machine) {
		for i := range objects {
			r.must(r.gateway.Fanout.Remove(r.t.Context(), reference(i)))
		}
		r.crashInTurn(holders[:2]...)
		r.disable(false)
		r.heal()
	})
}

// An object is removed, and made again in an epoch whose holders are all absent now.
func TestAnObjectThatWasMadeAgainWaitsForItsHolders(t *testing.T) {
	withEachHolderFirst(t, "holder", func(r *rig, holders []*nodetest.Machine) {
		r.must(r.gateway.Fanout.Remove(r.t.Context(), reference(0)))
		r.drain(holders[0])
		r.must(r.gateway.Fanout.Write(r.t.Context(), reference(0), &sheep.Write{Create: true, Data: content(1), Durable: true}))
		later := r.Holders(reference(0))
		r.undrain()
		r.crashInTurn(later...)
		r.wantVersion(r.read(holders[0]), waits)
		r.start(later[0])
		r.start(later[1])
		r.start(later[2])
		r.wantVersion(r.read(holders[0]), 1)
	})
}

// crashInTurn gives each crash an epoch of its own.
func (r *rig) crashInTurn(machines ...*nodetest.Machine) {
	for _, m := range machines {
		m.Crash()
		r.View()
	}
}
