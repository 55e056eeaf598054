package recovery_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/sheeptest"
	"sheepdog/tests/lib/tier"
)

const (
	objects  = 12
	slotSize = 512 // a disk does not tear it
	slots    = objectSize / slotSize
)

// A slot is what is known of a piece of an object: versions that only grow. Version 0
// is what a new object has.
type slot struct {
	past    uint64 // may have been written before the object was made
	top     uint64 // may have been written
	acked   uint64 // answered
	durable uint64 // on stable storage
}

// may reports whether the slot may have version v, of which at least is known.
func (s *slot) may(v, atLeast uint64) bool {
	return v >= atLeast && v <= s.top && (v == 0 || v > s.past)
}

// An existence is what is known of an object: one of the two at least.
type existence struct{ mayExist, mayBeGone bool }

// A history is what the objects of the disk may hold.
type history struct {
	mu     sync.Mutex
	slots  [objects][slots]slot
	exists [objects]existence
}

// recreate notes that object i, which is gone, is about to be made.
func (h *history) recreate(i int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.exists[i] = existence{true, true}
	for k := range h.slots[i] {
		s := &h.slots[i][k]
		*s = slot{past: s.top, top: s.top}
	}
}

// is returns or, if now is not nil, sets what is known of object i.
func (h *history) is(i int, now *existence) existence {
	h.mu.Lock()
	defer h.mu.Unlock()
	if now != nil {
		h.exists[i] = *now
	}
	return h.exists[i]
}

// change calls fn with a slot.
func (h *history) change(i, k int, fn func(s *slot)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	fn(&h.slots[i][k])
}

// flushed notes that what was answered at the time of before is durable, or, if
// writes were lost, that what was not may be gone.
func (h *history) flushed(before [objects][slots]slot, lost bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for i := range h.slots {
		for k := range h.slots[i] {
			s := &h.slots[i][k]
			if s.past != before[i][k].past {
				continue // it was made since
			}
			if !lost {
				s.durable = max(s.durable, before[i][k].acked)
			} else if s.acked == before[i][k].acked {
				s.acked = s.durable
			}
		}
	}
}

func (h *history) copy() [objects][slots]slot {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.slots
}

func reference(i int) sheep.Ref {
	return sheep.Ref{ID: sheep.DataObject(disk.ID, uint32(i)), Policy: disk.Policy, Size: objectSize, Generation: 1}
}

func content(v uint64) []byte {
	p := make([]byte, slotSize)
	for off := 0; off < slotSize; off += 8 {
		binary.LittleEndian.PutUint64(p[off:], v)
	}
	return p
}

// version returns which version p holds, and whether it holds one as a whole.
func version(p []byte) (uint64, bool) {
	v := binary.LittleEndian.Uint64(p)
	for off := 0; off < slotSize; off += 8 {
		if binary.LittleEndian.Uint64(p[off:]) != v {
			return 0, false
		}
	}
	return v, true
}

// work writes objects, read now and then, through the gateway, each object by
// one worker, until stop is closed.
func work(t *testing.T, l *daemon, h *history, rng *rand.Rand, mine []int, stop <-chan struct{}) {
	for {
		select {
		case <-stop:
			return
		default:
		}
		i, k := mine[rng.IntN(len(mine))], rng.IntN(slots)
		if h.is(i, nil).mayBeGone || rng.IntN(30) == 0 {
			if !removeOrMake(t, l, h, rng, i) {
				return
			}
			continue
		}
		if rng.IntN(4) == 0 {
			p := make([]byte, slotSize)
			err := l.fan.Read(l.ctx, reference(i), p, uint32(k*slotSize))
			v, whole := version(p)
			if l.ctx.Err() != nil {
				return
			}
			h.change(i, k, func(s *slot) {
				// What all holders have lost is not there; the next flush will say so.
				if err != nil || !whole || !s.may(v, s.durable) {
					t.Errorf("object %d, slot %d: read version %d (whole %t), %v; want %d to %d", i, k, v, whole, err, s.durable, s.top)
				}
			})
			continue
		}
		w := &sheep.Write{Off: uint32(k * slotSize), Durable: rng.IntN(3) == 0}
		var v uint64
		h.change(i, k, func(s *slot) { s.top++; v = s.top })
		w.Data = content(v)
		err := l.fan.Write(l.ctx, reference(i), w)
		if l.ctx.Err() != nil {
			return // it may have been written
		}
		if err != nil {
			t.Errorf("write object %d, slot %d: %v", i, k, err)
			return
		}
		h.change(i, k, func(s *slot) {
			s.acked = v
			if w.Durable {
				s.durable = v
			}
		})
	}
}

// removeOrMake removes object i, or makes it if that is certain to be done. It reports
// whether the gateway still runs.
func removeOrMake(t *testing.T, l *daemon, h *history, rng *rand.Rand, i int) bool {
	ref, then := reference(i), existence{mayBeGone: true}
	var err error
	if h.is(i, nil).mayExist || rng.IntN(4) == 0 {
		h.is(i, &existence{h.is(i, nil).mayExist, true})
		if err = l.fan.Remove(l.ctx, ref); errors.Is(err, sheep.ErrNoObject) {
			err = nil
		}
	} else {
		h.recreate(i)
		then = existence{mayExist: true}
		err = l.fan.Write(l.ctx, ref, &sheep.Write{Create: true})
	}
	if l.ctx.Err() != nil {
		return false
	}
	if err != nil {
		t.Errorf("remove or make object %d: %v", i, err)
		return false
	}
	h.is(i, &then)
	return true
}

// flush flushes the disk and notes what that says.
func flush(t *testing.T, l *daemon, h *history) {
	before := h.copy()
	err := l.fan.Flush(l.ctx, disk.ID)
	sheep.Acked(err)
	if err != nil && !errors.Is(err, sheep.ErrLostWrites) {
		t.Errorf("flush: %v", err)
		return
	}
	h.flushed(before, err != nil)
}

// verify compares every copy in the cluster with the history and the others.
func verify(t *testing.T, w *world, h *history) {
	t.Helper()
	for i := range objects {
		ref := reference(i)
		if !verifyExistence(t, w, h, i) {
			continue
		}
		seen := make(map[int]uint64)
		for _, m := range w.machines {
			if m.daemon == nil {
				continue
			}
			st, err := m.daemon.replica.States(t.Context(), w.epoch, []sheep.ObjectID{ref.ID})
			if err != nil {
				t.Fatal(err)
			}
			if !st[0].UpToDate || !st[0].Exists {
				continue
			}
			p := make([]byte, objectSize)
			if err := m.daemon.store.Read(ref.ID, 0, p, 0); err != nil {
				t.Fatal(err)
			}
			for k := range slots {
				v, whole := version(p[k*slotSize:][:slotSize])
				s := h.slots[i][k]
				if first, ok := seen[k]; !whole || !s.may(v, s.acked) || ok && first != v {
					t.Errorf("object %d, slot %d on %v: version %d (whole %t), want %d to %d, of which %d is durable, on another copy %d", i, k, m.node, v, whole, s.acked, s.top, s.durable, first)
				}
				seen[k] = v
			}
		}
		if len(seen) == 0 {
			t.Errorf("object %d has no up-to-date copy", i)
		}
	}
}

// verifyExistence reports whether object i exists. All its holders have it, and nobody
// else, or nobody has.
func verifyExistence(t *testing.T, w *world, h *history, i int) bool {
	t.Helper()
	holders := w.holders(reference(i))
	copies, width := 0, len(holders)
	for _, m := range w.machines {
		if m.daemon == nil || !m.daemon.store.Has(reference(i).ID) {
			continue
		}
		if copies++; !slices.Contains(holders, m) {
			t.Errorf("object %d is on %v, which is not to hold it", i, m.node)
		}
	}
	if is := h.is(i, nil); copies != 0 && !is.mayExist || copies != width && !is.mayBeGone || copies != 0 && copies != width {
		t.Errorf("object %d has %d copies of %d: %+v", i, copies, width, is)
	}
	return copies > 0
}

// script lets nodes lose their power, stop and come back while workers write,
// with up to pause milliseconds between: recovery seldom comes to an end in 50.
// The last storage node that is up stays so.
func script(t *testing.T, w *world, rng *rand.Rand, steps, pause int) {
	storage := w.machines[:len(w.machines)-1]
	for range steps {
		time.Sleep(time.Duration(rng.IntN(pause)) * time.Millisecond)
		var up, down []*machine
		for _, m := range storage {
			if m.daemon != nil {
				up = append(up, m)
			} else {
				down = append(down, m)
			}
		}
		switch victim := up[rng.IntN(len(up))]; {
		case rng.IntN(8) == 0:
			w.administer(rng, up)
		case rng.IntN(4) == 0:
			w.revokeCopy(rng, up)
			continue
		case len(down) > 0 && (len(up) == 1 || rng.IntN(2) == 0):
			if rng.IntN(4) == 0 {
				w.move(down...)
			}
			w.start(down[rng.IntN(len(down))], false)
		case !slices.ContainsFunc(up, func(m *machine) bool { return m != victim && !w.isDrained(m) }):
			// The others are to hold nothing.
		default:
			w.stop(victim, rng.IntN(4) == 0)
		}
		w.begin()
		if t.Failed() {
			break
		}
	}
	for _, m := range storage {
		if m.daemon == nil {
			w.start(m, false)
			w.begin()
		}
	}
}

// administer does what operators do: a node is drained or is not any more, is to be
// waited for, or does not weigh what it did.
func (w *world) administer(rng *rand.Rand, up []*machine) {
	m := up[rng.IntN(len(up))]
	others := slices.ContainsFunc(up, func(o *machine) bool { return o != m && !w.isDrained(o) })
	switch rng.IntN(4) {
	case 0:
		w.beginWith(func() { w.drained = nil })
	case 1:
		if others && !w.isDrained(m) {
			w.beginWith(func() { w.drained = append(w.drained, m.node) })
		}
	case 2:
		w.change(func() { w.maintained = map[sheep.StoreID]time.Duration{m.node.Store: time.Minute} })
	case 3:
		w.beginWith(func() { m.node.VNodes = uint16(1 + rng.IntN(200)) })
	}
}

// revokeCopy has a node compare a copy again, because it had no room for a change, or replace
// it, because somebody has found it wrong.
func (w *world) revokeCopy(rng *rand.Rand, up []*machine) {
	m, from, id := up[rng.IntN(len(up))], up[rng.IntN(len(up))], reference(rng.IntN(objects)).ID
	l := m.daemon
	if m == from {
		l.rec.MarkUnverified(id)
		return
	}
	l.running.Go(func() { _ = l.rec.Repair(l.ctx, id, from.node.Addr) })
}

func (w *world) isDrained(m *machine) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return m.node.In(w.drained)
}

// TestNothingAcknowledgedIsLostWhileTheGatewayLives runs random scripts. The
// gateway lives through all of it: what it has answered is in every up-to-date
// copy at the end, durable or not, unless a flush has said that it was lost.
func TestNothingAcknowledgedIsLostWhileTheGatewayLives(t *testing.T) {
	for _, seed := range sheeptest.Seeds(t, tier.Size[uint64](30, 200)) {
		t.Run(fmt.Sprintf("SHEEP_TEST_SEED=%d", seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { live(t, rand.New(rand.NewPCG(seed, 1))) })
		})
	}
}

func live(t *testing.T, rng *rand.Rand) {
	nodes := 4 + rng.IntN(2)
	w := newWorld(t, rand.New(rand.NewPCG(rng.Uint64(), 2)), nodes)
	w.slow = []int{0, 20, 200}[rng.IntN(3)]
	w.delay = []time.Duration{0, 0, 100 * time.Millisecond, time.Second, time.Hour}[rng.IntN(5)]
	gateway := w.machines[nodes].daemon
	watchdog := time.AfterFunc(time.Hour, func() { panic("the requests do not end") })
	h := &history{}
	createAll(t, w)
	h.existAll()
	stop := make(chan struct{})
	var workers sync.WaitGroup
	for k := range 4 {
		rng := rand.New(rand.NewPCG(rng.Uint64(), 3))
		workers.Go(func() { work(t, gateway, h, rng, []int{k, k + 4, k + 8}, stop) })
	}
	workers.Go(func() {
		for {
			select {
			case <-stop:
				return
			case <-time.After(700 * time.Millisecond):
				flush(t, gateway, h)
			}
		}
	})
	script(t, w, rng, 80, []int{50, 100, 400}[rng.IntN(3)])
	w.beginWith(func() { w.drained = nil })
	close(stop)
	workers.Wait()
	flush(t, gateway, h)
	awaitHealed(w)
	verify(t, w, h)
	watchdog.Stop()
	for _, m := range w.machines {
		w.stop(m, true)
	}
}

// awaitHealed returns when all nodes are complete, and surplus copies are gone.
func awaitHealed(w *world) {
	for {
		if w.isComplete() {
			time.Sleep(3 * time.Second)
			return
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// TestCopiesAreEqualWhenTheirWriterHasDied kills the gateway in the middle of
// its writes, and sometimes a storage node with it. What has reached some
// copies only is at all or none afterwards.
func TestCopiesAreEqualWhenTheirWriterHasDied(t *testing.T) {
	seed := sheeptest.Seed(t)
	synctest.Test(t, func(t *testing.T) {
		rng := rand.New(rand.NewPCG(seed, 4))
		w := newWorld(t, rand.New(rand.NewPCG(rng.Uint64(), 5)), 5)
		h := &history{}
		createAll(t, w)
		h.existAll()
		for range 20 {
			m := w.machines[5]
			l := m.daemon
			var workers sync.WaitGroup
			for k := range 4 {
				rng := rand.New(rand.NewPCG(rng.Uint64(), 6))
				workers.Go(func() { work(t, l, h, rng, []int{k, k + 4, k + 8}, nil) })
			}
			time.Sleep(time.Duration(rng.IntN(300)) * time.Millisecond)
			dead := []*machine{m}
			if rng.IntN(2) == 0 {
				dead = append(dead, w.machines[rng.IntN(5)])
			}
			for _, m := range dead {
				w.stop(m, false)
			}
			workers.Wait()
			h.flushed(h.copy(), true)
			for _, m := range dead {
				w.begin()
				w.start(m, false)
				w.begin()
			}
			awaitHealed(w)
			verify(t, w, h)
			if t.Failed() {
				break
			}
		}
		for _, m := range w.machines {
			w.stop(m, true)
		}
	})
}

// TestWhatWasRemovedStaysAwayWhenAllStop has all nodes stop or lose their power while one is away,
// or has just come back, or when all are complete, and then one loses its disk. What was
// answered outlasts that.
func TestWhatWasRemovedStaysAwayWhenAllStop(t *testing.T) {
	for _, seed := range sheeptest.Seeds(t, tier.Size[uint64](10, 50)) {
		t.Run(fmt.Sprintf("SHEEP_TEST_SEED=%d", seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { stopAll(t, rand.New(rand.NewPCG(seed, 7))) })
		})
	}
}

func stopAll(t *testing.T, rng *rand.Rand) {
	w := newWorld(t, rand.New(rand.NewPCG(rng.Uint64(), 8)), 5)
	h := &history{}
	createAll(t, w)
	h.existAll()
	awaitHealed(w)
	for round := 0; round < 6 && !t.Failed(); round++ {
		gateway, storage := w.machines[5].daemon, w.machines[:5]
		var workers sync.WaitGroup
		for k := range 4 {
			rng := rand.New(rand.NewPCG(rng.Uint64(), 9))
			workers.Go(func() { work(t, gateway, h, rng, []int{k, k + 4, k + 8}, nil) })
		}
		victim, emptied := storage[rng.IntN(5)], rng.IntN(3) == 0
		if !emptied {
			w.stop(victim, rng.IntN(2) == 0)
			w.begin()
		}
		time.Sleep(time.Duration(rng.IntN(400)) * time.Millisecond)
		if !emptied && rng.IntN(2) == 0 {
			w.start(victim, false)
			w.begin()
			time.Sleep(time.Duration(rng.IntN(100)) * time.Millisecond)
		}
		for _, i := range rng.Perm(len(w.machines)) {
			if m := w.machines[i]; m.daemon != nil {
				w.stop(m, rng.IntN(2) == 0)
			}
		}
		workers.Wait()
		h.flushed(h.copy(), true)
		if emptied {
			w.replace(victim)
		}
		for _, m := range w.machines {
			w.start(m, emptied && m == victim)
		}
		w.begin()
		awaitHealed(w)
		verify(t, w, h)
	}
	for _, m := range w.machines {
		w.stop(m, true)
	}
}

// existAll notes that all objects exist.
func (h *history) existAll() {
	for i := range objects {
		h.is(i, &existence{mayExist: true})
	}
}

// createAll creates the objects.
func createAll(t *testing.T, w *world) {
	t.Helper()
	l := w.machines[len(w.machines)-1].daemon
	for i := range objects {
		if err := l.fan.Write(l.ctx, reference(i), &sheep.Write{Create: true}); err != nil {
			t.Fatal(err)
		}
	}
}
