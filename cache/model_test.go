package cache_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"sheepdog/cache"
	"sheepdog/sheep"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/sheeptest"
	"sheepdog/tests/lib/tier"
)

const (
	sector  = 512
	sectors = 24 // few, so that writes overlap
)

// A state says which write each sector holds. 0 is zeroes.
type state [sectors]uint32

type write struct {
	from, to          int
	label             uint32
	answered, durable bool
}

// A model is a disk with a volatile write cache.
type model struct {
	flushed state
	writes  []write // since the last flush, in order
	labels  uint32
}

func (m *model) apply(keep func(write) bool) state {
	s := m.flushed
	for _, w := range m.writes {
		for i := w.from; i < w.to && keep(w); i++ {
			s[i] = w.label
		}
	}
	return s
}

func (m *model) current() state { return m.apply(func(write) bool { return true }) }

func (m *model) settle(s state) { m.flushed, m.writes = s, nil }

// checkCrash checks the state after a crash. Each unflushed write may be missing, but only as a
// whole. If an answered write is missing, the client must have been told.
func (m *model) checkCrash(got state, told bool) error {
	want := m.apply(func(w write) bool { return w.answered && (w.durable || !told) || slices.Contains(got[:], w.label) })
	if got != want {
		return fmt.Errorf("told of a loss: %t\ngot     %v\nwant    %v\nflushed %v\nwrites  %v", told, got, want, m.flushed, m.writes)
	}
	return nil
}

func TestTheModelAllowsWhatAVolatileCacheMayDo(t *testing.T) {
	m := model{flushed: state{1, 1, 1, 1}, writes: []write{{0, 2, 2, true, false}, {1, 3, 3, true, false}, {4, 5, 4, true, true}}}
	for _, tt := range []struct {
		name     string
		got      state
		told, ok bool
	}{
		{"all writes are there", state{2, 3, 3, 1, 4}, false, true},
		{"an earlier write is missing", state{1, 3, 3, 1, 4}, true, true},
		{"a write is missing in silence", state{1, 3, 3, 1, 4}, false, false},
		{"a write is torn", state{2, 1, 1, 1, 4}, true, false},
		{"an older write lies over a newer one", state{2, 2, 3, 1, 4}, true, false},
		{"flushed data is missing", state{2, 3, 3, 0, 4}, true, false},
		{"a durable write is missing", state{2, 3, 3, 1, 0}, true, false},
	} {
		if err := m.checkCrash(tt.got, tt.told); (err == nil) != tt.ok {
			t.Errorf("%s: got %v", tt.name, err)
		}
	}
}

// A device is a disk under test.
type device interface {
	ReadAt(ctx context.Context, p []byte, off uint64) error
	WriteAt(ctx context.Context, p []byte, off uint64, durable bool) error
	Flush(ctx context.Context) error
}

func fill(label uint32, n int) []byte {
	return bytes.Repeat(binary.LittleEndian.AppendUint32(nil, label), n*sector/4)
}

var errWrongData = errors.New("wrong data")

func readState(ctx context.Context, d device) (s state, err error) {
	p := make([]byte, sectors*sector)
	if err := d.ReadAt(ctx, p, 0); err != nil {
		return s, err
	}
	for i := range s {
		if s[i] = binary.LittleEndian.Uint32(p[i*sector:]); !bytes.HasPrefix(p[i*sector:], fill(s[i], 1)) {
			return s, fmt.Errorf("%w: sector %d is torn", errWrongData, i)
		}
	}
	return s, nil
}

// step makes one random request. An answer does not count once ctx has ended.
func (m *model) step(ctx context.Context, d device, rng *rand.Rand) error {
	switch rng.IntN(8) {
	case 0:
		err := cmp.Or(d.Flush(ctx), ctx.Err())
		if err == nil {
			m.settle(m.current())
		}
		return err
	case 1:
		got, err := readState(ctx, d)
		if err = cmp.Or(ctx.Err(), err); err == nil && got != m.current() {
			err = fmt.Errorf("%w: got %v, want %v", errWrongData, got, m.current())
		}
		return err
	}
	m.labels++
	w := write{from: rng.IntN(sectors), label: m.labels, durable: rng.IntN(8) == 0}
	w.to = min(w.from+1+rng.IntN(10), sectors)
	err := cmp.Or(d.WriteAt(ctx, fill(w.label, w.to-w.from), uint64(w.from*sector), w.durable), ctx.Err())
	w.answered = err == nil
	m.writes = append(m.writes, w)
	return err
}

// work makes requests until ctx ends.
func (m *model) work(ctx context.Context, t *testing.T, d device, rng *rand.Rand) {
	for ctx.Err() == nil {
		if err := m.step(ctx, d, rng); err != nil && ctx.Err() == nil {
			t.Error(err)
			return
		}
	}
}

// firstObject is the device of a rig.
type firstObject struct{ cache *cache.Cache }

func (o firstObject) ReadAt(ctx context.Context, p []byte, off uint64) error {
	return o.cache.Read(ctx, ref(0), p, uint32(off))
}

func (o firstObject) WriteAt(ctx context.Context, p []byte, off uint64, durable bool) error {
	return o.cache.Write(ctx, ref(0), &sheep.Write{Off: uint32(off), Data: p, Durable: durable})
}

func (o firstObject) Flush(ctx context.Context) error { return o.cache.Flush(ctx, vdi) }

// TestACrashAtAnyStep ends the cache at a random call of its disk, its next link or the
// cluster log. An earlier call of the disk may have failed.
func TestACrashAtAnyStep(t *testing.T) {
	for _, seed := range sheeptest.Seeds(t, 50) {
		t.Run(fmt.Sprintf("SHEEP_TEST_SEED=%d", seed), func(t *testing.T) {
			r, rng := newRig(t, cache.MinSize, 1), rand.New(rand.NewPCG(seed, 0))
			var m model
			for range 100 {
				ctx, crash := context.WithCancel(t.Context())
				var calls atomic.Int64
				crashAt, faultAt := rng.Int64N(100), rng.Int64N(200)
				r.on(func(op string) error {
					switch n := calls.Add(1); {
					case n > crashAt:
						crash()
						return sheep.ErrKilled
					case n == faultAt && (op == "disk write" || op == "disk datasync"):
						return syscall.EIO
					}
					return nil
				})
				m.work(ctx, t, firstObject{r.Cache}, rng)
				r.kill()
				if rng.IntN(4) > 0 {
					r.disk, r.cfg.Boot = r.disk.Crash(rng), r.cfg.Boot+"1"
				}
				r.start(r.disk)
				got, err := readState(t.Context(), firstObject{r.Cache})
				check(t, cmp.Or(err, m.checkCrash(got, r.lost.Swap(false))))
				m.settle(got)
				r.ticket.Store(0) // as the next ownership does
			}
		})
	}
}

// TestCrashesAndTakeovers runs the model on whole nodes. At a random moment of its work the
// client's gateway, or another node, dies. The client goes on at a random node.
func TestCrashesAndTakeovers(t *testing.T) {
	for name, p := range map[string]struct{ width, policy uint8 }{"3 copies": {3, 0}, "4:2": {6, 0x22}} {
		for _, seed := range sheeptest.Seeds(t, tier.Size[uint64](1, 3)) {
			t.Run(fmt.Sprintf("%s/SHEEP_TEST_SEED=%d", name, seed), func(t *testing.T) {
				withPolicy(t, p.width, p.policy, func(t *testing.T, c *nodetest.Cluster) {
					var m model
					rng := rand.New(rand.NewPCG(seed, 0))
					for range 12 {
						crashRound(t, c, &m, rng)
					}
				})
			})
		}
	}
}

func crashRound(t *testing.T, c *nodetest.Cluster, m *model, rng *rand.Rand) {
	pick := func() *nodetest.Machine { return c.Machines[rng.IntN(len(c.Machines))] }
	pause := func() { time.Sleep(time.Duration(rng.IntN(20_000)) * time.Microsecond) }
	gateway, next, bystander := pick(), pick(), pick()
	d := own(t, gateway)
	ctx, stop := context.WithCancel(t.Context())
	var client sync.WaitGroup
	requests := rand.New(rand.NewPCG(rng.Uint64(), 0))
	client.Go(func() { m.work(ctx, t, uncancelled{d, t.Context()}, requests) })
	pause()
	switch rng.IntN(4) {
	case 0:
		snapshot(t, c, fmt.Sprint("tag", rng.Uint64()))
	case 1:
		if bystander != gateway {
			bystander.Crash()
			bystander.Start()
			c.AwaitRecovery()
		}
	}
	pause()
	stop()
	if rng.IntN(2) == 0 {
		gateway.Kill()
	} else {
		gateway.Crash()
	}
	client.Wait()
	if next == gateway || rng.IntN(2) == 0 {
		gateway.Start()
	}

	d = open(t, next, "disk")
	got, err := readState(t.Context(), d)
	check(t, err)
	if !gateway.Running() {
		gateway.Start()
	}
	c.AwaitRecovery()
	d = own(t, next)
	check(t, m.checkCrash(got, flush(t, d) != nil))
	check(t, flush(t, d))
	m.settle(got)
	if again, err := readState(t.Context(), open(t, gateway, "disk")); err != nil || again != got {
		t.Fatalf("after the gateway's return: got %v, %v; want %v", again, err, got)
	}
}

// uncancelled lets changes run to their end, as a front door does.
type uncancelled struct {
	device
	daemon context.Context
}

func (u uncancelled) WriteAt(_ context.Context, p []byte, off uint64, durable bool) error {
	return u.device.WriteAt(u.daemon, p, off, durable)
}
