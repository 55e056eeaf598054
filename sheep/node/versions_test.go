package node_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/node"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
)

// The lineage knows nothing of a store's last change. All machines lose their power after it, and
// one store is set back to just before it.
func TestAStoreThatIsSetBackByOneChangeUndoesNothing(t *testing.T) {
	small, large := bytes.Repeat([]byte("new!"), 256), bytes.Repeat([]byte("new!"), 32<<10)
	changes := []struct {
		name  string
		write *sheep.Write // nil removes the object
	}{
		{"a durable write", &sheep.Write{Data: small, Durable: true}},
		{"a large durable write", &sheep.Write{Data: large, Durable: true}},
		{"a flushed write", &sheep.Write{Data: small}},
		{"a large flushed write", &sheep.Write{Data: large}},
		{"a creation", &sheep.Write{Data: small, Create: true}},
		{"a removal", nil},
	}
	for _, policy := range []sheep.Policy{sheep.Replicated(2), sheep.Replicated(3), {Data: 2, Parity: 1}} {
		for _, change := range changes {
			t.Run(fmt.Sprint(policy, ": ", change.name), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := nodetest.New(t, 3)
					c.Format(2)
					body := proto.VDIBody{Size: objects * objectSize}
					body.Copies, body.CopyPolicy = policy.Wire()
					disk, err := c.Machines[0].Admin().NewVDI(t.Context(), "disk", body)
					check(t, err)
					for i, restart := range []restartFunc{restartWithoutLog, restartAsTheLastToFail, restartAsTheFirstToStay} {
						setBackByOne(t, c, sheep.Ref{ID: sheep.DataObject(disk, uint32(i)), Policy: policy, Size: objectSize}, change.write, restart)
					}
				})
			})
		}
	}
}

func setBackByOne(t *testing.T, c *nodetest.Cluster, ref sheep.Ref, w *sheep.Write, restart restartFunc) {
	ctx, m, guard := t.Context(), c.Holders(ref)[0], c.Machines[0].Parts().Guard
	check(t, guard.Write(ctx, ref, &sheep.Write{Data: []byte("old"), Create: true}))
	time.Sleep(11 * time.Second)
	old, want := m.Disk.Crash(nil), []byte(nil)
	if w == nil {
		check(t, guard.Remove(ctx, ref))
	} else if check(t, guard.Write(ctx, ref, w)); !w.Durable {
		check(t, guard.Flush(ctx, ref.ID.VDI()))
	}
	if w != nil {
		want = w.Data
	}
	restart(c, m, func() { m.Disk = old })
	c.AwaitRecovery()
	if m.Store().Inherited() != 0 {
		t.Fatal("the lineage has noticed, so this test shows nothing")
	}
	got := make([]byte, max(1, len(want)))
	err := c.Machines[0].Parts().Fanout.Read(ctx, ref, got, 0)
	if w == nil && !errors.Is(err, sheep.ErrNoObject) || w != nil && (err != nil || !bytes.Equal(got, want)) {
		t.Errorf("object %v: read %.8q, %v; want %.8q", ref.ID, got, err, want)
	}
}

// The intent logs are full of other objects, both when the store is copied and after the write.
func TestAStoreThatIsSetBackUndoesNoWriteThatHasLeftTheIntentLogs(t *testing.T) {
	alone := func(_ *nodetest.Cluster, m *nodetest.Machine, whileDown func()) { m.Crash(); whileDown(); m.Start() }
	for name, restart := range map[string]restartFunc{"all restart": restartWithoutLog, "it fails last": restartAsTheLastToFail, "it restarts alone": alone} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, ctx := nodetest.New(t, 3, func(cfg *node.Config) { cfg.Store.MaxIntents = 1 }), t.Context()
				c.Format(3)
				disk, m := createDisk(t, c, "disk"), c.Machines[1]
				writeAll := func(data string) {
					for i := range uint32(objects) {
						check(t, c.Machines[0].Parts().Guard.Write(ctx, sheep.Ref{ID: sheep.DataObject(disk, i)}, &sheep.Write{Data: []byte(data), Durable: true}))
					}
				}
				writeAll("old")
				time.Sleep(71 * time.Second)
				first, old := sheep.DataObject(disk, 0), m.Disk.Crash(nil)
				writeAll("new")
				restart(c, m, func() { m.Disk = old })
				c.AwaitRecovery()
				if m.Store().Inherited() != 0 {
					t.Fatal("the lineage has noticed, so this test shows nothing")
				}
				for _, holder := range c.Machines {
					if got := holder.ReadCopy(first)[:3]; string(got) != "new" {
						t.Errorf("%v has %q", holder.Config.Addr, got)
					}
				}
			})
		})
	}
}

// A restartFunc takes the power from all machines, calls whileDown, and starts them. Each gives
// the copy of m the advantage in a tie.
type restartFunc func(c *nodetest.Cluster, m *nodetest.Machine, whileDown func())

// restartWithoutLog makes m the oldest member.
func restartWithoutLog(c *nodetest.Cluster, m *nodetest.Machine, whileDown func()) {
	c.PowerCut(nil)
	c.LoseLog()
	whileDown()
	m.Start()
	for _, other := range c.Machines {
		if other != m {
			other.Start()
		}
	}
}

// restartAsTheLastToFail lets the log say that m has outlived the others.
func restartAsTheLastToFail(c *nodetest.Cluster, m *nodetest.Machine, whileDown func()) {
	i := slices.Index(c.Machines, m)
	last := len(c.Machines) - 1
	c.Machines[i], c.Machines[last] = c.Machines[last], m
	c.PowerCut(nil)
	whileDown()
	for _, m := range c.Machines {
		m.Start()
	}
}

// restartAsTheFirstToStay makes m a member of epochs that the others miss. It verifies no copy in them.
func restartAsTheFirstToStay(c *nodetest.Cluster, m *nodetest.Machine, whileDown func()) {
	recovery := func(on bool) {
		c.Until("recovery to be switched", func(ctx context.Context) error { return m.Parts().Cluster.Recovery().SetRecovery(ctx, on) })
		synctest.Wait()
	}
	recovery(false)
	restartWithoutLog(c, m, whileDown)
	for _, other := range c.Machines {
		if other != m {
			other.Crash()
			other.Start()
		}
	}
	recovery(true)
}

// Each holder gets one of two durable writes first, and the store that has the later one is copied
// then. Whichever writes are answered by the time of the crash must be there afterwards.
func TestWritesThatOvertakeEachOtherSurviveAStoreThatIsSetBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := nodetest.New(t, 3, nodetest.GatewayAt(0)), t.Context()
		var held sync.Map // offset → heldWrite
		type heldWrite struct {
			to    netip.AddrPort
			until chan error
		}
		c.Intercept(func(_, to netip.AddrPort, h proto.Header) error {
			if w, ok := held.Load(proto.DecodePeerBody(h.Body).Off); ok && h.Op == proto.OpPeerWrite && w.(heldWrite).to == to {
				return <-w.(heldWrite).until
			}
			return nil
		})
		c.Format(2)
		ref := sheep.Ref{ID: sheep.DataObject(createDisk(t, c, "disk"), 0), Policy: sheep.Replicated(2), Size: objectSize}
		m, guard := c.Machines[1], c.Machines[0].Parts().Guard
		first, never := make(chan error), make(chan error)
		held.Store(uint32(512), heldWrite{m.Config.Addr, first})
		held.Store(uint32(1024), heldWrite{c.Machines[2].Config.Addr, never})
		answers := make(chan error, 3)
		for _, off := range []uint32{512, 1024, 1536} {
			go func() { answers <- guard.Write(ctx, ref, &sheep.Write{Off: off, Data: []byte("new"), Durable: true}) }()
			time.Sleep(100 * time.Millisecond)
		}
		if len(answers) > 0 {
			t.Error("a write is answered before the earlier ones")
		}
		old := m.Disk.Crash(nil)
		close(first)
		check(t, <-answers)
		restartWithoutLog(c, m, func() { m.Disk = old; close(never) })
		c.AwaitRecovery()
		for _, holder := range c.Machines[1:] {
			if got := holder.ReadCopy(ref.ID)[512:][:3]; string(got) != "new" {
				t.Errorf("%v has %q", holder.Config.Addr, got)
			}
		}
	})
}

// The catalog of a store with one drive lacks the newest files. One of them vanishes after a crash,
// while the only other holder is away.
func TestANewFileThatVanishesIsNoRemoval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := nodetest.New(t, 3), t.Context()
		c.Format(2)
		ref := sheep.Ref{ID: sheep.DataObject(createDisk(t, c, "disk"), objects), Policy: sheep.Replicated(2), Size: objectSize}
		holders := c.Holders(ref)
		m, away := holders[0], holders[1]
		check(t, m.Parts().Guard.Write(ctx, ref, &sheep.Write{Data: bytes.Repeat([]byte("data"), 32<<10), Create: true}))
		away.Crash()
		m.Crash()
		check(t, m.Disk.Remove("obj/"+ref.ID.String()))
		m.Start()
		time.Sleep(10 * time.Minute)
		if c.View().Complete() {
			t.Error("the cluster has healed without the object")
		}
		away.Start()
		c.AwaitRecovery()
		wantData(t, c, ref.ID, "data")
	})
}
