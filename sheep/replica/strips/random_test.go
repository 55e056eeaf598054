package strips_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/node"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/sheeptest"
	"sheepdog/sheep/store/vfs/vfstest"
	"sheepdog/tests/lib/tier"
)

const stripes = 12 // that a writer uses of its object

// TestNoStripeIsEverTorn has clients write, flush and read while connections stall, nodes
// stop, crash and lose their disks, and the whole cluster loses its power.
func TestNoStripeIsEverTorn(t *testing.T) {
	for _, seed := range sheeptest.Seeds(t, tier.Size[uint64](4, 10)) {
		t.Run(fmt.Sprintf("SHEEP_TEST_SEED=%d", seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 0))
			policy := []sheep.Policy{{Data: 2, Parity: 1}, {Data: 2, Parity: 2}, {Data: 4, Parity: 2}}[rng.IntN(3)]
			delay := time.Duration(rng.IntN(2)) * time.Hour
			withDisk(t, policy.Width()+rng.IntN(3), policy.String(),
				func(t *testing.T, d *disk) { storm(t, d, rng) }, func(cfg *node.Config) { cfg.Defaults.HealDelay = delay })
		})
	}
}

func storm(t *testing.T, d *disk, rng *rand.Rand) {
	check(t, d.gateway.Admin().SetMinParity(t.Context(), rng.Uint32N(2)))
	var stop atomic.Bool
	var running sync.WaitGroup
	defer running.Wait()
	defer stop.Store(true)
	writers := make([]*writer, 4)
	for i := range writers {
		w := &writer{disk: *d, first: uint32(i % 2 * stripes), writeBack: i == 0, rng: rand.New(rand.NewPCG(rng.Uint64(), 0))}
		w.ref.ID += sheep.ObjectID(i / 2)
		check(t, w.write(sheep.Write{Data: make([]byte, sheep.StripeSize), Create: true}))
		for s := range w.allowed {
			w.allowed[s] = [][]byte{make([]byte, sheep.StripeSize)}
		}
		writers[i] = w
	}
	for _, w := range writers {
		running.Go(func() { w.run(&stop) })
	}
	for range 10 {
		injectFault(t, d, rng)
	}
	stop.Store(true)
	running.Wait()
	d.AwaitRecovery()
	for _, w := range writers {
		w.hangUp()
		check(t, w.do(w.verify))
		d.wantRebuilt(w.ref.ID, 0)
		if w.answered == 0 {
			t.Error("a writer got nothing done")
		}
	}
}

func injectFault(t *testing.T, d *disk, rng *rand.Rand) {
	pause := func(ms int) { time.Sleep(time.Duration(rng.IntN(ms*1000)) * time.Microsecond) }
	kind, victims := rng.IntN(6), rng.Perm(len(d.Machines))[:1+rng.IntN(int(d.policy.Parity))]
	if kind == 0 {
		d.AwaitRecovery() // only then does each object have all its parity
	}
	pause([]int{20, 2500}[rng.IntN(2)]) // a short pause hits the repair of the last fault
	for _, from := range d.Machines {
		for _, to := range d.Machines {
			if rng.IntN(4) == 0 {
				d.Stall(from, to, time.Duration(rng.IntN(300))*time.Millisecond)
			}
		}
	}
	pause(200)
	t.Log(time.Now(), "fault", kind, "of machines", victims)
	for _, i := range victims {
		switch m := d.Machines[i]; kind {
		case 0:
			if m.Crash(); len(victims) == 1 {
				m.Disk = vfstest.NewMemory(1 << 40)
			}
		case 1, 2:
			m.Crash()
		case 3:
			m.Stop()
		default:
			d.PowerCut(rng)
		}
	}
	pause(2500)
	d.startAll()
	if kind == 0 {
		d.AwaitRecovery()
	}
}

// A writer is the only client of some stripes. It knows what each may hold: the last
// durable write, or any later one.
type writer struct {
	disk
	first     uint32 // stripe
	writeBack bool   // only one client flushes, because only one hears of a write loss
	rng       *rand.Rand
	allowed   [stripes][][]byte
	answered  int
}

func (w *writer) run(stop *atomic.Bool) {
	for !stop.Load() {
		err := w.do(func(ctx context.Context, o *rpc.Objects) (err error) {
			for i := 0; i < 20 && err == nil && !stop.Load(); i++ {
				if err = w.burst(ctx, o); err == nil {
					err = w.verify(ctx, o)
				}
			}
			return err
		})
		if sheep.IsAny(err, sheep.ErrNoObject, sheep.ErrIO, sheep.ErrInvalid, errTorn, context.DeadlineExceeded) {
			w.t.Errorf("%v: object %v: %v", time.Now(), w.ref.ID, err)
			return
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// burst makes a few overlapping writes durable.
func (w *writer) burst(ctx context.Context, o *rpc.Objects) error {
	latest := make(map[uint32][]byte)
	for range 1 + w.rng.IntN(3) {
		time.Sleep(time.Duration(w.rng.IntN(80)) * time.Millisecond)
		s := w.rng.Uint32N(stripes - 3)
		write := sheep.Write{Off: (w.first + s) * sheep.StripeSize, Durable: !w.writeBack}
		write.Data = noise(byte(w.rng.Uint32()), (1+w.rng.IntN(4))*sheep.StripeSize)
		for stripe := range slices.Chunk(write.Data, sheep.StripeSize) {
			w.allowed[s], latest[s] = append(w.allowed[s], stripe), stripe
			s++
		}
		if err := o.Write(ctx, w.ref, &write); err != nil {
			return err
		}
	}
	if w.writeBack && o.Flush(ctx, w.ref.ID.VDI()) != nil {
		return nil // a flush may report a loss
	}
	for s, stripe := range latest {
		w.allowed[s] = [][]byte{stripe}
	}
	w.answered++
	return nil
}

var errTorn = errors.New("a stripe is torn or has lost a durable write")

func (w *writer) verify(ctx context.Context, o *rpc.Objects) error {
	p := make([]byte, stripes*sheep.StripeSize)
	if err := o.Read(ctx, w.ref, p, w.first*sheep.StripeSize); err != nil {
		return err
	}
	for s, allowed := range w.allowed {
		if !slices.ContainsFunc(allowed, func(b []byte) bool { return bytes.HasPrefix(p[s*sheep.StripeSize:], b) }) {
			return fmt.Errorf("%w: number %d", errTorn, int(w.first)+s)
		}
	}
	return nil
}
