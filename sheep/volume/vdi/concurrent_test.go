package vdi_test

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/inode"
	"sheepdog/sheep/volume/sharing"
)

const nativeClients = 4

// A native is a client of a real node that writes the map itself, as QEMU does.
type native struct {
	*remote.Cluster
	objects *rpc.Objects
	t       *testing.T
}

func dialNative(t *testing.T, nodes *nodetest.Cluster, i int) native {
	conn, err := nodes.Dial(t.Context(), nodes.Machines[i].Config.Addr.String())
	if err != nil {
		t.Fatal(err)
	}
	return native{nodes.Machines[i].Admin(), rpc.NewObjects(conn), t}
}

func (c native) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Error(err)
	}
}

func (c native) head() sheep.VDIID {
	id, err := c.Lookup(c.t.Context(), "test", remote.Version{})
	c.check(err)
	return id
}

func (c native) owner(v sheep.VDIID, block uint32) sheep.VDIID {
	slot := make([]byte, proto.MapEntrySize)
	c.check(c.Read(c.t.Context(), sheep.InodeObject(v), slot, inode.SlotOffset(block)))
	return inode.OwnerAt(slot, 0)
}

// store writes stamp into the block; 0 discards the block.
func (c native) store(v sheep.VDIID, block uint32, stamp byte) error {
	ctx, id, from := c.t.Context(), sheep.DataObject(v, block), sheep.ObjectID(0)
	switch owner := c.owner(v, block); {
	case stamp == 0:
		discard := &sheep.Write{Off: inode.SlotOffset(block), Zero: proto.MapEntrySize, Durable: true}
		return c.objects.Write(ctx, sheep.Ref{ID: sheep.InodeObject(v)}, discard)
	case owner == v:
		return c.Write(ctx, id, []byte{stamp}, 0, 0)
	case owner != 0:
		from = sheep.DataObject(owner, block)
	}
	if err := c.Create(ctx, id, from, []byte{stamp}, 0, 0); err != nil {
		return err
	}
	return c.WriteMap(ctx, v, block, []sheep.VDIID{v}, 0)
}

func (c native) load(v sheep.VDIID, block uint32) byte {
	var stamp [1]byte
	if owner := c.owner(v, block); owner != 0 {
		c.check(c.Read(c.t.Context(), sheep.DataObject(owner, block), stamp[:], 0))
	}
	return stamp[0]
}

func (c native) loadAll(v sheep.VDIID) (stamps [nativeClients]byte) {
	for block := range stamps {
		stamps[block] = c.load(v, uint32(block))
	}
	return stamps
}

// keepWriting changes the block until ctx ends, and returns its last stamp.
func (c native) keepWriting(ctx context.Context, block uint32) (stamp byte) {
	for v, n := c.head(), 1; ctx.Err() == nil && !c.t.Failed(); n++ {
		if stamp = byte(n); n%5 == 0 {
			stamp = 0
		}
		err := c.store(v, block, stamp)
		for errors.Is(err, sheep.ErrReadOnly) {
			v = c.head()
			err = c.store(v, block, stamp)
		}
		c.check(err)
	}
	return stamp
}

// takeSnapshots deletes some of them again. It returns what the others showed at first.
func (c native) takeSnapshots() map[sheep.VDIID][nativeClients]byte {
	shown, before := map[sheep.VDIID][nativeClients]byte{}, sheep.VDIID(0)
	for n := range uint32(12) {
		v := c.head()
		_, err := c.NewVDI(c.t.Context(), "test", proto.VDIBody{Size: 64 * mib, Base: v, SnapID: 1})
		c.check(err)
		shown[v] = c.loadAll(v)
		if n%3 == 2 {
			c.check(c.DeleteVDI(c.t.Context(), "test", remote.Version{ID: n}))
			delete(shown, before)
		}
		before = v
	}
	return shown
}

// TestSnapshotsWhileClientsWrite has clients of several nodes overwrite and discard a
// block each, while snapshots come and go. The head must have the last writes, no
// snapshot may change, and no object may leak.
func TestSnapshotsWhileClientsWrite(t *testing.T) {
	nodes := nodetest.New(t, 3)
	nodes.NoLatency()
	nodes.Format(1)
	admin := dialNative(t, nodes, 1)
	_, err := admin.NewVDI(t.Context(), "test", proto.VDIBody{Size: 64 * mib})
	admin.check(err)

	ctx, stop := context.WithCancel(t.Context())
	var last [nativeClients]byte
	var wg sync.WaitGroup
	for block := range last {
		c := dialNative(t, nodes, block%3)
		wg.Go(func() { last[block] = c.keepWriting(ctx, uint32(block)) })
	}
	shown := admin.takeSnapshots()
	stop()
	wg.Wait()

	for _, m := range nodes.Machines {
		admin.check(m.Parts().Guard.FinishReleases(t.Context()))
	}
	shown[admin.head()] = last
	sweep := sharing.NewSweep()
	for v, want := range shown {
		if got := admin.loadAll(v); got != want {
			t.Errorf("VDI %v: got %v, want %v", v, got, want)
		}
		admin.check(sweep.Add(t.Context(), admin.objects, sheep.VDI{ID: v}))
	}
	for _, m := range nodes.Machines {
		ids, err := m.Store().IDs(0)
		admin.check(err)
		for id := range sweep.All(slices.Values(ids)) {
			t.Errorf("%v leaks", id)
		}
	}
}

// The owner of the snapshot keeps its ledgers, and the guest's gateway cannot reach it for a while.
func TestAFirstWriteDoesNotWaitForTheLedgerButAStopDoes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const delay = 500 * time.Millisecond
		nodes := nodetest.New(t, 3)
		nodes.Intercept(func(_, _ netip.AddrPort, h proto.Header) error {
			if h.Op == proto.OpOwnerDecref {
				time.Sleep(delay)
			}
			return nil
		})
		nodes.Format(3)
		first, second := dialNative(t, nodes, 0), dialNative(t, nodes, 1)
		_, err := first.NewVDI(t.Context(), "test", proto.VDIBody{Size: 64 * mib})
		first.check(err)
		base := first.head()
		first.check(first.store(base, 1, 1))
		_, err = first.NewVDI(t.Context(), "test", proto.VDIBody{Size: 64 * mib, Base: base, SnapID: 1})
		first.check(err)
		head := first.head()
		_, err = nodes.Machines[0].Parts().Cluster.Owners().Own(t.Context(), base)
		first.check(err)

		began := time.Now()
		second.check(second.store(head, 1, 2))
		if took := time.Since(began); took >= delay {
			t.Errorf("the write took %v", took)
		}
		nodes.Machines[1].Stop()
		first.check(first.Read(t.Context(), sheep.DataObject(base, 1).Ledger(), make([]byte, 4), 0))
	})
}
