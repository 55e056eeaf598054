package node_test

import (
	"errors"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/store/vfs/vfstest"
)

// TestADepartedHolderAnswersNoRead reads through a gateway that has heard neither of a holder's
// departure nor of the next owner. The holder has stopped in order and has not heard of its
// own leave yet. It alone is still in the gateway's epoch, and it has missed the owner's write.
func TestADepartedHolderAnswersNoRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 4, nodetest.GatewayAt(3))
		c.Format(3)
		writer, departed, reader := c.Machines[0], c.Machines[1], c.Machines[3]
		ref := sheep.Ref{ID: sheep.DataObject(createDisk(t, c, "disk"), 0)}
		check(t, writer.Host().Write(t.Context(), ref, &sheep.Write{Data: []byte("old"), Create: true}))
		writer.Stop() // nobody owns the disk from now on
		writer.Start()
		c.AwaitRecovery()
		epoch := c.View().Epoch

		reader.Lag(3 * time.Second)
		departed.Lag(3 * time.Second)
		departed.BeginStop()
		check(t, writer.Parts().Cluster.WaitEpoch(t.Context(), epoch+1))
		check(t, writer.Host().Write(t.Context(), ref, &sheep.Write{Data: []byte("new"), Durable: true}))
		got := make([]byte, 3)
		check(t, reader.Host().Read(t.Context(), ref, got, 0))
		if string(got) != "new" {
			t.Errorf("read %q after the answered write of %q", got, "new")
		}
	})
}

// TestAStoppedHolderDoesNotVouchForACrashedOne stops one holder of a deferred write in order, and
// takes the power from the other. Either copy may win when both are back.
func TestAStoppedHolderDoesNotVouchForACrashedOne(t *testing.T) {
	for name, ownerDies := range map[string]bool{"the owner lives": false, "the owner dies": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := nodetest.New(t, 4, nodetest.GatewayAt(3))
				c.Format(2)
				disk := createDisk(t, c, "disk")
				ref := sheep.Ref{ID: sheep.DataObject(disk, 0), Policy: sheep.Replicated(2)}
				crashed, stopped, owner := c.Holders(ref)[0], c.Holders(ref)[1], c.Machines[3]
				check(t, owner.Host().Write(t.Context(), ref, &sheep.Write{Data: []byte("old"), Create: true}))
				check(t, owner.Host().Write(t.Context(), ref, &sheep.Write{Data: []byte("new")}))

				for _, m := range c.Running() {
					m.Lag(time.Second) // nobody flushes or recovers between the two departures
				}
				stopped.Lag(0)
				stopped.Stop()
				crashed.Crash()
				if ownerDies {
					owner.Crash()
				}
				crashed.Start()
				stopped.Start()
				c.AwaitRecovery()
				if err := stopped.Host().Flush(t.Context(), disk); !sheep.IsAny(err, sheep.ErrLostWrites, sheep.ErrIO) {
					t.Errorf("the flush returns %v, and hides the loss", err)
				}
			})
		})
	}
}

func TestEveryNodeServesOnceTheFormatHasReturned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 4)
		late := c.Machines[2]
		late.Lag(5 * time.Second)
		c.Machines[3].Stop() // the lag begins with a departure
		check(t, c.Machines[0].Admin().Control().Format(t.Context(), "plain", proto.ClusterBody{Flags: proto.ClusterAutoVNodes}))
		_, err := late.Admin().NewVDI(t.Context(), "disk", proto.VDIBody{Size: 1 << 20})
		check(t, err)
	})
}

// One holder of a deferred write loses its power, and the other one then fails to sync. It
// replaces its copy by that of the first.
func TestAHolderThatFailedToSyncDoesNotVouchForACrashedOne(t *testing.T) {
	for name, owner := range map[string]int{"the owner lives": 2, "the owner dies": 0} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := nodetest.New(t, 3, nodetest.GatewayAt(2))
				c.Format(2)
				disk := createDisk(t, c, "disk")
				crashed, failing, owner := c.Machines[0], c.Machines[1], c.Machines[owner]
				ref := sheep.Ref{ID: sheep.DataObject(disk, 0)}
				var armed atomic.Bool
				failing.Stop()
				failing.DiskHook = func(op vfstest.Op, name string) error {
					if (op == vfstest.OpSync || op == vfstest.OpDataSync) && strings.Contains(name, ref.ID.String()) && armed.Swap(false) {
						return syscall.EIO
					}
					return nil
				}
				failing.Start()
				c.AwaitRecovery()
				check(t, owner.Host().Write(t.Context(), ref, &sheep.Write{Data: []byte("old"), Create: true}))
				crashed.Stop() // its journal no longer has the creation
				crashed.Start()
				c.AwaitRecovery()
				check(t, owner.Host().Write(t.Context(), ref, &sheep.Write{Data: make([]byte, 128<<10)})) // past the journal

				armed.Store(true)
				gateway := c.Machines[2]
				check(t, gateway.Parts().Cluster.Recovery().SetRecovery(t.Context(), false)) // the flush itself finds the loss
				crashed.Crash()
				_ = failing.Store().Flush(t.Context(), disk) // fails, unless the owner's flush was faster
				crashed.Start()
				synctest.Wait()
				gateway.LagAtOnce(time.Second)
				if err := gateway.Host().Flush(t.Context(), disk); !errors.Is(err, sheep.ErrLostWrites) || armed.Load() {
					t.Errorf("the flush returns %v, and hides the loss; a sync has failed: %t", err, !armed.Load())
				}
			})
		})
	}
}

// The owner holds a strip, and loses a deferred write with its power. Another strip is bad, so the
// write rolls back.
func TestABadStripDoesNotVouchForACrashedOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := nodetest.New(t, 3), t.Context()
		c.Format(2)
		policy, body := sheep.Policy{Data: 2, Parity: 1}, proto.VDIBody{Size: objectSize}
		body.Copies, body.CopyPolicy = policy.Wire()
		owner, failing := c.Machines[0], c.Machines[1]
		disk, err := owner.Admin().NewVDI(ctx, "disk", body)
		check(t, err)
		ref := sheep.Ref{ID: sheep.DataObject(disk, 0), Policy: policy, Size: objectSize}
		check(t, owner.Parts().Guard.Write(ctx, ref, &sheep.Write{Data: []byte("old"), Create: true}))
		check(t, owner.Parts().Guard.Flush(ctx, disk))
		check(t, owner.Parts().Guard.Write(ctx, ref, &sheep.Write{Data: []byte("new")}))
		for _, m := range c.Running() {
			m.Lag(time.Second) // nobody settles the write before the strip is bad
		}
		owner.Crash()
		failing.Parts().Recovery.MarkBad(ref.ID)
		owner.Start()
		c.AwaitRecovery()
		got := make([]byte, 3)
		if check(t, owner.Parts().Guard.Read(ctx, ref, got, 0)); string(got) != "old" {
			t.Fatalf("the object has %q, so this test shows nothing", got)
		}
		if err := owner.Host().Flush(ctx, disk); !errors.Is(err, sheep.ErrLostWrites) {
			t.Errorf("the flush returns %v, and hides the loss", err)
		}
	})
}
