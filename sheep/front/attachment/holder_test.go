package attachment_test

import (
	"strings"
	"testing"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/front/attachment"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
)

func TestALookTakesNothing(t *testing.T) {
	run(t, func(t *testing.T, w world) {
		guest := w.open(0, alice)
		w.check(guest.write('1'))
		for gateway := range 2 {
			look := w.open(gateway, alice)
			w.check(look.flush())
			look.close()
			w.wantState(alice, sheep.Attached)
			w.check(guest.write('2'))
		}
	})
}

func TestAMigrationWaitsOnlyForTheSourceToClose(t *testing.T) {
	run(t, func(t *testing.T, w world) {
		source, target := w.open(0, alice), w.open(1, bob)
		for range 2 {
			w.check(source.write('1')) // after the target has opened the disk
			first := start(func() error { return target.write('2') })
			time.Sleep(attachment.HandOverTime / 2)
			if d := took(func() { source.close(); w.check(<-first) }); d > 50*time.Millisecond {
				t.Errorf("the hand-over took %v", d)
			}
			w.wantData('2')
			source, target = target, w.open(0, alice)
		}
	})
}

func TestASecondWriterIsRefusedForGood(t *testing.T) {
	run(t, func(t *testing.T, w world) {
		twin := withProcess(bob)
		first, second := w.open(0, alice), w.open(1, twin)
		w.check(first.write('1'))
		err := second.write('2')
		w.want(err, sheep.ErrVDILocked)
		if text := err.Error(); !strings.Contains(text, "since 2000-01-01") || !strings.Contains(text, "'dog vdi detach disk nbd@10.0.0.1'") {
			t.Errorf("got %q, want the holder, the time and the command", text)
		}
		first.close()
		w.want(second.write('2'), sheep.ErrVDILocked)
		w.want(w.open(0, twin).Admitted(), sheep.ErrVDILocked)
		w.wantData('1')
	})
}

func TestARestartOpensNoGap(t *testing.T) {
	for name, restart := range map[string]func(world){
		"its gateway":    func(w world) { w.restart((*nodetest.Machine).Crash, w.Machines[0]) },
		"all nodes stop": func(w world) { w.restart((*nodetest.Machine).Stop, w.Machines...) },
		"all nodes die":  func(w world) { w.restart((*nodetest.Machine).Crash, w.Machines...) },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, w world) {
				w.check(w.open(0, alice).write('1'))
				restart(w)
				intruder := w.open(1, bob)
				second := start(func() error { return intruder.write('2') })
				time.Sleep(attachment.GraceTime / 2)
				back := w.open(0, alice) // it has nothing to write yet
				w.want(<-second, sheep.ErrVDILocked)
				w.check(back.write('3'))
			})
		})
	}
}

func TestADisplacedClientStaysOut(t *testing.T) {
	run(t, func(t *testing.T, w world) {
		w.check(w.open(0, alice).write('1'))
		w.Machines[0].Crash()
		successor := w.open(1, bob)
		if d := took(func() { w.check(successor.write('2')) }); d < attachment.GraceTime {
			t.Errorf("the client was displaced after %v", d)
		}
		w.wantState(alice, sheep.Displaced)
		successor.close()
		w.restart((*nodetest.Machine).Stop, w.Machines...)
		zombie := w.open(1, alice)
		w.want(zombie.Admitted(), sheep.ErrVDILocked)
		w.want(zombie.write('1'), sheep.ErrVDILocked)
		w.check(w.order(sheep.OrderUnblock, alice.String()))
		w.check(w.open(1, alice).write('3'))
	})
}

func TestDetachIsAFence(t *testing.T) {
	for name, holder := range map[string]string{"the client": alice.String(), "its machine": alice.Machine.String()} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, w world) {
				guest := w.open(0, alice)
				for range 3 { // until its gateway owns the disk, and has the map
					w.check(guest.write('0'))
					time.Sleep(3 * time.Second)
				}
				w.isolate(0, 5*time.Second)
				admitted := start(func() error { return guest.write('1') })
				w.check(w.order(sheep.OrderDetach, holder))
				if len(admitted) == 0 {
					t.Error("detach has returned while a write was on its way")
				}
				w.check(<-admitted)
				w.want(guest.write('2'), sheep.ErrVDILocked)
				w.check(w.open(1, bob).write('3'))
				w.check(w.order(sheep.OrderDetach, holder)) // a late repetition
				w.wantState(bob, sheep.Attached)
			})
		})
	}
}

func TestADiskIsAllowedToMachines(t *testing.T) {
	run(t, func(t *testing.T, w world) {
		w.check(w.order(sheep.OrderAllow, alice.Machine.String()))
		w.check(w.open(0, alice).Admitted())
		w.want(w.open(0, bob).Admitted(), sheep.ErrVDILocked)
		w.check(w.order(sheep.OrderAllow, bob.Machine.String()))
		w.check(w.open(0, bob).write('1'))
		w.want(w.order(sheep.OrderAllow, "nonsense"), sheep.ErrInvalid)
		w.want(w.order(sheep.OrderDetach, "nbd@10.0.0.7"), sheep.ErrInvalid)
	})
}

func TestSharingIsAPropertyOfTheDisk(t *testing.T) {
	run(t, func(t *testing.T, w world) {
		w.check(w.order(sheep.OrderShare, ""))
		w.snapshot()
		a, b := w.open(0, alice), w.open(1, bob)
		for range 2 {
			w.check(a.write('1'))
			w.check(b.write('2'))
		}
		w.want(w.order(sheep.OrderUnshare, ""), sheep.ErrVDILocked)
		b.close()
		w.check(w.order(sheep.OrderUnshare, ""))
		w.want(w.open(1, bob).write('3'), sheep.ErrVDILocked)
	})
}

func TestANewDiskInheritsNothingThroughTheSnapshotsOfItsName(t *testing.T) {
	run(t, func(t *testing.T, w world) {
		w.check(w.order(sheep.OrderShare, ""))
		w.check(w.order(sheep.OrderDetach, alice.Machine.String()))
		w.snapshot()
		w.want(w.open(0, alice).Admitted(), sheep.ErrVDILocked)

		admin := w.Machines[storage].Admin()
		w.check(admin.DeleteVDI(t.Context(), "disk", remote.Version{}))
		_, err := admin.NewVDI(t.Context(), "disk", proto.VDIBody{Size: objectSize})
		w.check(err)
		if all := w.Machines[storage].Parts().Cluster.Attachments().All(); len(all) > 0 {
			t.Errorf("the new disk has %+v", all)
		}
	})
}

func TestABrokenConnectionKeepsTheDisk(t *testing.T) {
	run(t, func(t *testing.T, w world) {
		c := w.open(0, alice)
		w.check(c.write('1'))
		w.check(c.Close(t.Context(), false))
		w.wantState(alice, sheep.Away)
		w.check(w.open(0, alice).write('2'))
		w.wantState(alice, sheep.Attached)
	})
}

func TestACommandDisplacesNobody(t *testing.T) {
	run(t, func(t *testing.T, w world) {
		w.check(w.open(0, alice).write('1'))
		w.Machines[0].Crash()
		time.Sleep(2 * attachment.GraceTime)
		w.want(w.Machines[1].Admin().Lock(t.Context(), "disk", remote.Version{}), sheep.ErrVDILocked)
		w.wantState(alice, sheep.Away)
	})
}

// lock sends the LOCK_VDI of a native client, on a connection of its own.
func (w world) lock(gateway int, who sheep.Initiator) error {
	c := w.open(gateway, who)
	defer c.close()
	return c.Lock(w.t.Context())
}

func TestAReplacedNativeClientStaysOutBesideItsSuccessor(t *testing.T) {
	unknown := sheep.Initiator{Kind: sheep.KindNative, Machine: alice.Machine}
	process := func(pid uint32) sheep.Initiator {
		who := unknown
		who.Process = sheep.Process{Boot: 1, PID: pid}
		return who
	}
	for name, c := range map[string]struct {
		old, successor sheep.Initiator
		gateway        int // of the successor
	}{
		"another process": {process(1), process(2), 0},
		"another sheep":   {unknown, unknown, 1},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, w world) {
				w.check(w.lock(0, c.old))
				w.check(w.order(sheep.OrderDetach, c.old.String()))
				w.check(w.lock(c.gateway, c.successor))
				w.check(w.open(c.gateway, c.successor).write('1'))
				w.want(w.open(0, c.old).write('2'), sheep.ErrVDILocked)
				w.wantData('1')
			})
		})
	}
	t.Run("no difference", func(t *testing.T) {
		run(t, func(t *testing.T, w world) {
			w.check(w.lock(0, unknown))
			old := w.open(0, unknown)
			w.check(old.write('1'))
			w.check(w.order(sheep.OrderDetach, unknown.String()))
			w.want(w.lock(0, unknown), sheep.ErrVDILocked)
			old.close()
			w.check(w.lock(0, unknown))
		})
	})
}

// withProcess returns who as it looks while the sheep of its machine answers.
func withProcess(who sheep.Initiator) sheep.Initiator {
	who.Process = sheep.Process{Boot: 1, PID: 7}
	return who
}

// eachResemblance runs a test with two identities of one machine, of which only one has a process.
func eachResemblance(t *testing.T, test func(w world, first, second sheep.Initiator)) {
	run(t, func(_ *testing.T, w world) { test(w, withProcess(alice), alice) })
	run(t, func(_ *testing.T, w world) { test(w, alice, withProcess(alice)) })
}

func TestAClientThatResemblesTheHolderIsASecondWriter(t *testing.T) {
	for gateway := range 2 {
		eachResemblance(t, func(w world, first, second sheep.Initiator) {
			guest := w.open(0, first)
			w.check(guest.write('1'))
			w.open(gateway, second).close()
			w.wantState(first, sheep.Attached)
			w.want(w.open(gateway, second).write('2'), sheep.ErrVDILocked)
			w.wantData('1')
			w.check(guest.write('3'))
		})
	}
}

func TestARestartOpensNoGapForAClientThatResemblesTheHolder(t *testing.T) {
	eachResemblance(t, func(w world, first, second sheep.Initiator) {
		w.check(w.open(0, first).write('1'))
		w.Machines[0].Stop()
		twin := w.open(1, second)
		refusal := start(func() error { return twin.write('2') })
		w.Machines[0].Start()
		w.check(w.open(0, first).write('3'))
		w.want(<-refusal, sheep.ErrOvertaken)
		w.want(w.open(1, second).write('2'), sheep.ErrVDILocked)
		w.wantData('3')
	})
}

// The sheep of the two guests' machine is down, so both come without a process when they redial.
func TestARefusedClientDoesNotPassForTheHolderAfterARestart(t *testing.T) {
	run(t, func(_ *testing.T, w world) {
		guest := withProcess(alice)
		w.check(w.open(0, guest).write('1'))
		w.want(w.open(0, alice).write('2'), sheep.ErrVDILocked)
		w.Machines[0].Stop()
		w.Machines[0].Start()
		w.want(w.open(0, alice).write('2'), sheep.ErrVDILocked)
		w.check(w.open(0, guest).write('3')) // its sheep is back
		w.wantData('3')
	})
}

func TestAClientThatIsDisplacedByOneThatResemblesItStaysOut(t *testing.T) {
	eachResemblance(t, func(w world, first, second sheep.Initiator) {
		w.check(w.open(0, first).write('1'))
		w.Machines[0].Crash()
		successor := w.open(1, second)
		w.check(successor.write('2'))
		successor.close()
		w.Machines[0].Start()
		w.want(w.open(0, first).write('3'), sheep.ErrVDILocked)
	})
}

// The sheep of the guest's machine has stopped, or has started, between two of its connections.
func TestAGuestReturnsWithAnotherIdentity(t *testing.T) {
	for gateway, limit := range []time.Duration{time.Second, 2 * attachment.GraceTime} {
		eachResemblance(t, func(w world, before, after sheep.Initiator) {
			w.check(w.open(0, before).write('1'))
			w.restart((*nodetest.Machine).Crash, w.Machines[0], w.Machines[storage])
			back := w.open(gateway, after)
			time.Sleep(2 * time.Second) // simulated time for the patrol
			if d := took(func() { w.check(back.write('2')) }); d > limit {
				w.t.Errorf("at gateway %d it has waited %v", gateway, d)
			}
			w.want(back.flush(), sheep.ErrLostWrites)
		})
	}
}

func TestADetachedProcessStaysOffANewVolumeOfTheSameName(t *testing.T) {
	run(t, func(t *testing.T, w world) {
		guest, volumes := withProcess(alice), w.Client().Volumes()
		w.check(w.open(0, guest).write('1'))
		_, err := volumes.Delete(t.Context(), admin.DeleteRequest{Ref: admin.Ref{Name: "disk"}, Force: true})
		w.check(err)
		_, err = volumes.Create(t.Context(), admin.CreateRequest{Name: "disk", Size: objectSize})
		w.check(err)
		w.want(w.open(0, guest).write('2'), sheep.ErrVDILocked)
		_, err = volumes.Rename(t.Context(), "disk", "other")
		w.check(err)
		_, err = volumes.Create(t.Context(), admin.CreateRequest{Name: "disk", Size: objectSize})
		w.check(err)
		w.want(w.open(0, guest).write('2'), sheep.ErrVDILocked)
		guest.Process.PID++
		w.check(w.open(0, guest).write('3'))
	})
}
