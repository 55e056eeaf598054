package node_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/sheeptest"
	"sheepdog/sheep/store/vfs/vfstest"
	"sheepdog/tests/lib/history"
	"sheepdog/tests/lib/tier"
)

const (
	objectSize      = 1 << 20 // as nodetest formats clusters
	blockSize       = 4096    // enters the overlay; its value lies in one sector, which no disk tears
	objects         = 3
	blocksPerObject = 2

	maxStall = 3 * time.Second
)

// TestForwardedWritesAreLinearizable has clients share a disk through all gateways of
// whole nodes. The clients give requests up and go on elsewhere. Meanwhile connections
// stall, and nodes lag behind the log, stop, lose their power and lose their disks.
//
// The seed decides the faults and the requests, not the order of goroutines.
func TestForwardedWritesAreLinearizable(t *testing.T) {
	for _, seed := range sheeptest.Seeds(t, tier.Size[uint64](8, 20)) {
		t.Run(fmt.Sprintf("SHEEP_TEST_SEED=%d", seed), func(t *testing.T) {
			recorder := simulate(t, seed)
			if n := recorder.Counts(); n.Writes == 0 || n.Reads == 0 {
				t.Errorf("the clients got too little done: %+v", n)
			}
			if err := recorder.Check(time.Minute, ""); err != nil {
				t.Error(err)
			}
		})
	}
}

func simulate(t *testing.T, seed uint64) (recorder *history.Recorder) {
	synctest.Test(t, func(t *testing.T) {
		recorder = history.NewRecorder()
		c := nodetest.New(t, 4)
		c.Format(2 + uint8(seed%2))
		disk := createDisk(t, c, "shared")
		check(t, c.Machines[0].Admin().SetAccess(t.Context(), "shared", sheep.OrderShare, ""))
		ctx, stop := context.WithCancel(t.Context())
		var guests sync.WaitGroup
		defer guests.Wait()
		defer stop()
		for i := range 3 {
			g := guest{id: i, disk: disk, recorder: recorder, rng: rand.New(rand.NewPCG(seed, uint64(i+1)))}
			guests.Go(func() { g.run(ctx, t, c) })
		}
		rng := rand.New(rand.NewPCG(seed, 0))
		for range 12 {
			injectFault(t, c, rng)
		}
		stop()
		guests.Wait()
		time.Sleep(2 * maxStall) // simulated time: writes that the guests gave up are still on their way
		c.AwaitRecovery()
		wantEqualCopies(t, c, disk)
	})
	return recorder
}

// injectFault breaks something and lets the clients work with that for a while.
func injectFault(t *testing.T, c *nodetest.Cluster, rng *rand.Rand) {
	pause := func() { time.Sleep(time.Duration(rng.IntN(1500)) * time.Millisecond) }
	m, kind := c.Machines[rng.IntN(len(c.Machines))], rng.IntN(6)
	if kind == 0 {
		c.AwaitRecovery() // the disk that is lost below must not have the only copy
	}
	for _, to := range c.Machines {
		if rng.IntN(2) == 0 {
			c.Stall(m, to, time.Duration(rng.Int64N(int64(maxStall))))
		}
		if rng.IntN(3) == 0 {
			to.Lag(time.Duration(rng.Int64N(int64(maxStall))))
		}
	}
	pause()
	switch kind {
	case 0:
		t.Log(time.Now(), m.Config.Addr, "loses its disk")
		m.Crash()
		m.Disk = vfstest.NewMemory(1 << 40)
	case 1:
		t.Log(time.Now(), m.Config.Addr, "loses its power")
		m.Crash()
	case 2:
		t.Log(time.Now(), m.Config.Addr, "stops")
		m.Stop()
	}
	pause()
	if !m.Running() {
		m.Start()
	}
}

// A guest is a write-through client that changes its gateway after a time-out.
type guest struct {
	id       int
	disk     sheep.VDIID
	recorder *history.Recorder
	rng      *rand.Rand
}

func (g *guest) run(ctx context.Context, t *testing.T, c *nodetest.Cluster) {
	for ctx.Err() == nil {
		conn, err := c.Dial(ctx, c.Machines[g.rng.IntN(len(c.Machines))].Config.Addr.String())
		if err != nil {
			continue
		}
		for err = g.lock(ctx, conn); err == nil; {
			time.Sleep(time.Duration(1+g.rng.IntN(100)) * time.Millisecond)
			err = g.request(ctx, rpc.NewObjects(conn))
		}
		context.AfterFunc(ctx, func() { conn.Close() }) // the gateway sees no hang-up
		if !sheep.IsAny(err, sheep.ErrNetwork, sheep.ErrWaitForJoin, sheep.ErrWaitForFormat, context.DeadlineExceeded, context.Canceled) {
			t.Errorf("guest %d sees an error of its disk: %v", g.id, err)
		}
	}
}

// lock names the guest on a new connection, as sheepfs does.
func (g *guest) lock(ctx context.Context, conn *rpc.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	body := proto.VDIBody{Type: proto.LockSession, Size: uint64(g.id + 1)}
	h := proto.Header{Version: proto.OpLockVDI.Version(), Op: proto.OpLockVDI, Flags: proto.FlagWrite, Body: body.Body()}
	resp, _, err := conn.Do(ctx, h, proto.AppendLookup(nil, "shared", ""), nil)
	if err != nil {
		return err
	}
	return resp.Result.Err()
}

// request reads or writes one block, and records that.
func (g *guest) request(ctx context.Context, gateway sheep.Objects) error {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(50+g.rng.IntN(1500))*time.Millisecond)
	defer cancel()
	block := g.rng.Uint32N(objects * blocksPerObject)
	ref := sheep.Ref{ID: sheep.DataObject(g.disk, block/blocksPerObject), Size: objectSize}
	p, off := make([]byte, blockSize), block%blocksPerObject*blockSize
	if g.rng.IntN(2) == 0 {
		op := g.recorder.Read(g.id, history.Block(block))
		err := gateway.Read(ctx, ref, p, off)
		if err == nil {
			op.Found(history.Value(binary.LittleEndian.Uint64(p)))
		}
		return err
	}
	op, value := g.recorder.Write(g.id, history.Block(block))
	binary.LittleEndian.PutUint64(p, uint64(value))
	err := gateway.Write(ctx, ref, &sheep.Write{Data: p, Off: off, Durable: true})
	if err == nil {
		op.Written()
	}
	return err
}
