package recovery_test

import (
	"errors"
	"fmt"
	"net/netip"
	"testing"
	"time"

	"sheepdog/recovery"
	"sheepdog/sheep"
	"sheepdog/sheep/node"
)

// TestChangesOfTheCluster has all kinds of changes happen, one after the other or
// all before recovery has dealt with the first.
func TestChangesOfTheCluster(t *testing.T) {
	changes := []struct {
		name string
		fn   func(r *rig)
	}{
		{"a node leaves", func(r *rig) { r.nodes[0].Crash() }},
		{"a node weighs more", func(r *rig) { r.weigh(r.nodes[1], 300) }},
		{"a node changes its zone", func(r *rig) { r.rezone(r.nodes[2], r.nodes[3].Config.Zone) }},
		{"the node is back", func(r *rig) { r.start(r.nodes[0]) }},
		{"a node weighs less", func(r *rig) { r.weigh(r.nodes[1], 12) }},
		{"a node is drained", func(r *rig) { r.drain(r.nodes[4]) }},
		{"the zone is another again", func(r *rig) { r.rezone(r.nodes[2], 77) }},
		{"the drained node leaves", func(r *rig) { r.nodes[4].Stop() }},
		{"another node restarts", func(r *rig) { r.nodes[3].Crash(); r.start(r.nodes[3]) }},
		{"the drain is undone", func(r *rig) { r.undrain() }},
		{"the drained node is back", func(r *rig) { r.start(r.nodes[4]) }},
	}
	t.Run("one after the other", func(t *testing.T) {
		inRig(t, func(t *testing.T, r *rig) {
			for _, change := range changes {
				writeAll(t, r.gateway.Fanout)
				change.fn(r)
				r.allCopies(t)
				if t.Failed() {
					t.Fatal(change.name)
				}
			}
		})
	})
	t.Run("during recovery", func(t *testing.T) {
		inRig(t, func(t *testing.T, r *rig) {
			writeAll(t, r.gateway.Fanout)
			for _, change := range changes {
				change.fn(r)
				for _, m := range r.nodes {
					if m.Running() {
						m.Parts().Recovery.SetThrottle(recovery.Throttle{Max: 5, Interval: time.Second})
					}
				}
				time.Sleep(500 * time.Millisecond)
			}
			r.allCopies(t)
		})
	})
}

// TestAFullDiskDoesNotStopTheOthers: a node that is to hold more has no room.
func TestAFullDiskDoesNotStopTheOthers(t *testing.T) {
	inRig(t, func(t *testing.T, r *rig) {
		writeAll(t, r.gateway.Fanout)
		gateway := r.gateway
		if err := gateway.Fanout.Flush(t.Context(), disk.ID); err != nil {
			t.Fatal(err)
		}
		r.disable(true)
		r.Holders(reference(0))[0].Stop()
		full := r.Holders(reference(0))[2]
		full.Disk.SetFree(0)
		r.disable(false)
		time.Sleep(10 * time.Second)
		waiting := full.Parts().Recovery.Waiting()
		if len(waiting) == 0 || r.completed(full) {
			t.Fatalf("%d objects wait on the full node; complete: %t", len(waiting), r.completed(full))
		}
		for _, o := range waiting {
			if !errors.Is(o.Err, sheep.ErrNoSpace) {
				t.Errorf("object %v waits because of %v", o.ID, o.Err)
			}
		}
		for _, m := range r.nodes {
			if m.Running() && m != full && !r.completed(m) {
				t.Errorf("%v is not complete: %+v", m.Config.Addr, m.Parts().Recovery.Waiting())
			}
		}
		for i := range objects {
			p := make([]byte, slotSize)
			if err := gateway.Fanout.Read(t.Context(), reference(i), p, 0); err != nil || p[0] != byte(i+1) {
				t.Errorf("object %d: read version %d, %v", i, p[0], err)
			}
		}
		full.Disk.SetFree(1 << 40)
		r.allCopies(t)
	})
}

// TestALostFileIsReplacedOnFirstContact: who reads or writes notices nothing.
func TestALostFileIsReplacedOnFirstContact(t *testing.T) {
	contacts := map[string]func(t *testing.T, l node.Parts, ref sheep.Ref, version uint64) error{
		"write": func(t *testing.T, l node.Parts, ref sheep.Ref, version uint64) error {
			return l.Fanout.Write(t.Context(), ref, &sheep.Write{Data: content(version)})
		},
		"read": func(t *testing.T, l node.Parts, ref sheep.Ref, version uint64) error {
			p := make([]byte, slotSize)
			for range 3 { // whichever is asked first
				if err := l.Fanout.Read(t.Context(), ref, p, 0); err != nil || p[0] != byte(version) {
					return fmt.Errorf("read version %d, %r", p[0], err)
				}
			}
			return nil
		},
	}
	for name, contact := range contacts {
		for lost := range 3 {
			t.Run(fmt.Sprintf("%s, %d lost", name, lost), func(t *testing.T) {
				inRig(t, func(t *testing.T, r *rig) {
					writeAll(t, r.gateway.Fanout)
					ref := reference(0)
					for _, m := range r.Holders(ref)[:lost] {
						if _, err := m.Store().Remove(ref.ID, r.View().Epoch); err != nil {
							t.Fatal(err)
						}
					}
					if err := contact(t, r.gateway, ref, 1); err != nil {
						t.Error(err)
					}
					time.Sleep(10 * time.Second)
					r.allCopies(t)
				})
			})
		}
	}
}

// TestAnObjectThatNobodyHasStaysAway: to ask for it again and again ends each time.
func TestAnObjectThatNobodyHasStaysAway(t *testing.T) {
	inRig(t, func(t *testing.T, r *rig) {
		l, ref := r.gateway, reference(objects+1)
		for range 3 {
			if err := l.Fanout.Write(t.Context(), ref, &sheep.Write{Data: content(1)}); !errors.Is(err, sheep.ErrNoObject) {
				t.Errorf("write: got %v, want %v", err, sheep.ErrNoObject)
			}
			if err := l.Fanout.Read(t.Context(), ref, make([]byte, 1), 0); !errors.Is(err, sheep.ErrNoObject) {
				t.Errorf("read: got %v, want %v", err, sheep.ErrNoObject)
			}
		}
		if got := r.copies(ref); got != 0 {
			t.Errorf("it has %d copies", got)
		}
	})
}

// TestASourceThatCannotBeReadIsReplacedByAnother: of the two copies that are left
// one is torn.
func TestASourceThatCannotBeReadIsReplacedByAnother(t *testing.T) {
	inRig(t, func(t *testing.T, r *rig) {
		writeAll(t, r.gateway.Fanout)
		holders := r.Holders(reference(0))
		torn := holders[1]
		torn.Parts().Recovery.MarkBad(reference(0).ID)
		holders[0].Crash()
		r.allCopies(t)
	})
}

// TestAFileThatIsGoneHoldsUpNobody: the store has it open, and believes that it exists. Then
// another holder has to compare its copy with it.
func TestAFileThatIsGoneHoldsUpNobody(t *testing.T) {
	inRig(t, func(t *testing.T, r *rig) {
		writeAll(t, r.gateway.Fanout)
		r.heal()
		ref := reference(0)
		holders := r.Holders(ref)
		if err := holders[0].Disk.Remove("obj/" + ref.ID.String()); err != nil {
			t.Fatal(err)
		}
		holders[1].Parts().Recovery.MarkUnverified(ref.ID)
		time.Sleep(time.Minute)
		for _, m := range holders {
			if !m.Parts().Recovery.State(ref.ID).UpToDate || !m.Store().Has(ref.ID) {
				t.Errorf("a minute later %v has no good copy", m.Config.Addr)
			}
		}
	})
}

// TestFilesThatAreGoneTakeNoOthersWithThem: two of three files of an object are gone, and nobody
// has noticed. Then the third cannot be read for a moment.
func TestFilesThatAreGoneTakeNoOthersWithThem(t *testing.T) {
	inRig(t, func(t *testing.T, r *rig) {
		writeAll(t, r.gateway.Fanout)
		r.nextEpoch()
		r.heal()
		ref, gateway := reference(0), r.gateway
		holders := r.Holders(ref)
		for _, m := range holders[:2] {
			if _, err := m.Store().Discard(ref.ID); err != nil { // which says nothing of the others
				t.Fatal(err)
			}
		}
		holders[2].Parts().Recovery.MarkBad(ref.ID)
		time.Sleep(time.Minute)
		p := make([]byte, slotSize)
		if err := gateway.Fanout.Read(t.Context(), ref, p, 0); err != nil || p[0] != 1 {
			t.Errorf("read version %d, %v; want 1", p[0], err)
		}
		if err := gateway.Fanout.Write(t.Context(), ref, &sheep.Write{Data: content(1)}); err != nil {
			t.Error(err)
		}
		r.allCopies(t)
	})
}

// TestZonesThatAreAMistakeCostNoCopies: all nodes start with the same zone, so that each
// object is to have one copy. The others stay, and are used when the zones are right again.
func TestZonesThatAreAMistakeCostNoCopies(t *testing.T) {
	inRig(t, func(t *testing.T, r *rig) {
		writeAll(t, r.gateway.Fanout)
		r.heal()
		r.must(r.gateway.Cluster.Shutdown(t.Context()))
		for _, m := range r.Machines {
			m.Wait()
		}
		for _, m := range r.Machines {
			m.Config.Zone = 77
			r.start(m)
		}
		r.gateway = r.Machines[5].Parts()
		r.must(r.gateway.Cluster.VDITable().AddVDI(t.Context(), 0, disk, true)) // it has no inode to be found by
		r.heal()
		time.Sleep(time.Minute)
		stored := func(i int) (copies int) {
			for _, m := range r.nodes {
				if m.Store().Has(reference(i).ID) {
					copies++
				}
			}
			return copies
		}
		for i := range objects {
			if got := stored(i); got < 3 {
				t.Errorf("object %d has %d copies left", i, got)
			}
		}
		r.must(r.gateway.Fanout.Write(t.Context(), reference(1), &sheep.Write{Off: slotSize, Data: content(9)}))
		r.nextEpoch()
		r.heal()
		if got := stored(1); got != 1 {
			t.Errorf("an object has %d copies after a write that only one has taken", got)
		}
		r.must(r.gateway.Fanout.Write(t.Context(), reference(0), &sheep.Write{Data: content(1)}))
		for i, m := range r.nodes {
			r.rezone(m, sheep.ZoneID(i))
		}
		r.allCopies(t)
	})
}

// TestAddressesChange has all nodes start with other addresses, one after the other
// during recovery, and all at once.
func TestAddressesChange(t *testing.T) {
	inRig(t, func(t *testing.T, r *rig) {
		writeAll(t, r.gateway.Fanout)
		r.heal()
		for range 2 {
			for _, m := range r.nodes {
				m.Crash()
				time.Sleep(50 * time.Millisecond)
				m.Config.Addr = netip.AddrPortFrom(m.Config.Addr.Addr().Next(), m.Config.Addr.Port())
				r.start(m)
				time.Sleep(50 * time.Millisecond)
			}
		}
		r.allCopies(t)
		for _, m := range r.nodes {
			m.Stop()
		}
		next := netip.MustParseAddrPort("127.0.1.1:7000")
		for _, m := range r.nodes { // each takes the address of the one before
			m.Config.Addr, next = next, m.Config.Addr
		}
		for _, m := range r.nodes {
			r.start(m)
		}
		r.allCopies(t)
	})
}
