package recovery_test

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
)

// waits is what rig.read returns if the object waits for absent nodes.
const waits = -1

// read returns the version of object 0 that a machine's fan-out finds.
func (r *rig) read(m *nodetest.Machine) int { return r.readWith(m.Parts().Fanout.Read) }

// readAt is read from the machine's own copy.
func (r *rig) readAt(m *nodetest.Machine) int { return r.readWith(m.Parts().Replica.Read) }

func (r *rig) readWith(read func(context.Context, sheep.Ref, []byte, uint32) error) int {
	ctx, cancel := context.WithTimeout(r.t.Context(), 10*time.Second)
	defer cancel()
	ref, p := reference(0), make([]byte, slotSize)
	ref.Epoch, ref.Generation = r.View().Epoch, 0
	err := read(ctx, ref, p, 0)
	if ctx.Err() != nil {
		return waits
	}
	r.must(err)
	return int(p[0])
}

func (r *rig) wantVersion(got, want int) {
	r.t.Helper()
	if got != want {
		r.t.Errorf("read version %d, want %d (%d means that it waits)", got, want, waits)
	}
}

// writeOnly lets version 1 of object 0 reach only some copies.
func (r *rig) writeOnly(machines ...*nodetest.Machine) {
	for _, m := range machines {
		m.WriteCopy(reference(0).ID, r.View().Epoch, sheep.Write{Data: content(1), Durable: true})
	}
}

func (r *rig) restart(machines ...*nodetest.Machine) {
	for _, m := range machines {
		m.Stop()
		r.start(m)
	}
}

// restartAll cuts the power. The nodes come back in the same epoch, and begin no pass.
func (r *rig) restartAll() {
	r.PowerCut(nil)
	r.hold(func(_, _ netip.AddrPort, h proto.Header) bool { return h.Op == proto.OpPeerList })
	for _, m := range r.Machines {
		m.Start()
	}
	r.View()
	r.must(r.Machines[5].Parts().Cluster.VDITable().AddVDI(r.t.Context(), 0, disk, true))
}

// withEachHolderFirst runs fn three times without background recovery.
func withEachHolderFirst(t *testing.T, name string, fn func(r *rig, holders []*nodetest.Machine)) {
	for i := range 3 {
		t.Run(fmt.Sprint(name, " ", i), func(t *testing.T) {
			inRig(t, func(_ *testing.T, r *rig) {
				r.disable(true)
				holders := r.Holders(reference(0))
				fn(r, slices.Concat(holders[i:], holders[:i]))
			})
		})
	}
}

// A write without an answer has reached one copy. Either version may win, but the one that
// a client has read must stay.
func TestAReadOutlastsTheHolderThatServedIt(t *testing.T) {
	for name, interrupt := range map[string]func(*rig){
		"the gateway dies":              func(r *rig) { r.Machines[5].Crash() },
		"all restart in the same epoch": (*rig).restartAll,
	} {
		for written := range 3 {
			withEachHolderFirst(t, name, func(r *rig, holders []*nodetest.Machine) {
				r.writeOnly(holders[written])
				interrupt(r)
				first := r.readAt(holders[0])
				if first == waits {
					r.t.Fatal("the read waits although all holders are there")
				}
				holders[0].Crash()
				r.wantVersion(r.read(holders[1]), first)
			})
		}
	}
}

func TestACopyThatRefusedAWriteLosesTies(t *testing.T) {
	withEachHolderFirst(t, "holder", func(r *rig, holders []*nodetest.Machine) {
		r.writeOnly(holders[1:]...)
		holders[0].Parts().Recovery.MarkRefused(reference(0).ID)
		r.Machines[5].Crash()
		r.wantVersion(r.read(holders[0]), 1)
	})
}

// A holder loses deferred writes, the other two flush them and leave, and the first one
// returns. The new holders have seen no write, but do not know of the flush.
func TestAStandInDoesNotVouchForACopyThatLostWrites(t *testing.T) {
	for name, drained := range map[string]bool{"holders flush": false, "former holders flush": true} {
		withEachHolderFirst(t, name, func(r *rig, holders []*nodetest.Machine) {
			for v := range uint64(3) {
				r.must(r.gateway.Fanout.Write(r.t.Context(), reference(0), &sheep.Write{Data: content(v)}))
			}
			if drained {
				r.drain(holders[1:]...)
			}
			holders[0].Crash()
			r.must(r.gateway.Fanout.Flush(r.t.Context(), disk.ID))
			holders[1].Crash()
			holders[2].Crash()
			r.start(holders[0])
			r.wantVersion(r.read(holders[0]), waits)
			r.restart(holders[1:]...)
			r.wantVersion(r.read(holders[0]), 2)
		})
	}
}

// replaceHolders ends the last n holders of object 0 for good, and returns the new ones. The
// fetched copies are in no intent log.
func (r *rig) replaceHolders(n int) []*nodetest.Machine {
	for _, m := range r.Holders(reference(0))[3-n:] {
		m.Crash()
	}
	r.heal()
	r.disable(true)
	return r.Holders(reference(0))
}

func TestAStandInDoesNotVouchForACopyWithoutIntent(t *testing.T) {
	inRig(t, func(_ *testing.T, r *rig) {
		holders := r.replaceHolders(1)
		r.writeOnly(holders[:2]...)
		holders[2].Crash()
		r.wantVersion(r.readAt(holders[0]), 1)
		holders[0].Crash()
		holders[1].Crash()
		r.start(holders[2])
		r.wantVersion(r.read(holders[2]), waits)
	})
}

func TestTheCopyThatFailedLastWins(t *testing.T) {
	inRig(t, func(_ *testing.T, r *rig) {
		holders := r.replaceHolders(2)
		r.writeOnly(holders[0])
		holders[0].Crash()
		r.wantVersion(r.readAt(holders[1]), 0)
		r.restart(holders...)
		r.wantVersion(r.read(holders[1]), 0)
	})
}

func TestARestartOfAllIsNoLaterFailure(t *testing.T) {
	withEachHolderFirst(t, "holder", func(r *rig, holders []*nodetest.Machine) {
		r.restartAll()
		for _, m := range holders {
			r.wantVersion(r.readAt(m), 0)
		}
		r.writeOnly(holders[1:]...) // a deferred write, which the crash takes from the first
		r.Machines[5].Crash()
		holders[0].Crash()
		r.start(holders[0])
		r.wantVersion(r.read(holders[0]), 1)
	})
}
