package cache_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"sheepdog/sheep/sheeptest"
	"sheepdog/sheep/volume/blockdev"
	"sheepdog/tests/lib/history"
)

// TestASharedDiskIsLinearizable has clients at two gateways create, zero, discard and read the
// same objects, while a third node restarts. It runs in real time: requests to one object of a
// disk wait for a mutex, which would stop a simulated clock.
func TestASharedDiskIsLinearizable(t *testing.T) {
	for _, seed := range sheeptest.Seeds(t, 3) {
		t.Run(fmt.Sprintf("SHEEP_TEST_SEED=%d", seed), func(t *testing.T) {
			c, recorder := newNodes(t, 4), history.NewRecorder()
			createDisk(t, c, 3, 0)
			c.NoLatency()
			disks := []*blockdev.Disk{open(t, c.Machines[0], "disk"), open(t, c.Machines[1], "disk")}
			var clients errgroup.Group
			var restarted atomic.Bool
			for i := range 4 {
				clients.Go(func() (err error) {
					rng := rand.New(rand.NewPCG(seed, uint64(i)))
					for n := 0; (n < 500 || !restarted.Load()) && err == nil; n++ {
						err = witness(t.Context(), recorder, i, disks[i%2], rng)
					}
					return err
				})
			}
			c.Machines[2].Stop()
			c.Machines[2].Start()
			c.AwaitRecovery()
			restarted.Store(true)
			check(t, clients.Wait())
			check(t, recorder.Check(time.Minute, ""))
		})
	}
}

// witness makes and records one random request to the start of an object.
func witness(ctx context.Context, recorder *history.Recorder, client int, d *blockdev.Disk, rng *rand.Rand) error {
	b := history.Block(rng.IntN(3))
	p, off := make([]byte, block), uint64(b)*objectSize
	switch kind := rng.IntN(10); {
	case kind < 5:
		op := recorder.Read(client, b)
		err := d.ReadAt(ctx, p, off)
		op.Found(history.Value(binary.LittleEndian.Uint64(p)))
		return err
	case kind < 7:
		defer recorder.Zero(client, b)[0].Written()
		return d.Zero(ctx, off, []uint64{block, objectSize}[kind-5], blockdev.ZeroOptions{Durable: true})
	}
	op, value := recorder.Write(client, b)
	defer op.Written()
	binary.LittleEndian.PutUint64(p, uint64(value))
	return d.WriteAt(ctx, p, off, rng.IntN(2) == 0)
}
