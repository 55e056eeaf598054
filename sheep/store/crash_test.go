package store_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/sheeptest"
	"sheepdog/sheep/store"
	"sheepdog/sheep/store/vfs/vfstest"
)

const (
	modelSize  = 160 << 10
	sectorSize = 512
)

// A version is what an object was at one moment.
type version struct {
	exists bool
	epoch  sheep.Epoch // of the latest write, or of the removal
	data   []byte      // shared by copies; replaced, not changed
}

// A history is what an object may be after a crash.
type history struct {
	versions []version // the last one is what the object is now
	durable  []int     // for each sector the index of a durable version; it is of that or of a later one
	answered int       // likewise for existence and epoch, which deferred writes make durable, too
	logged   bool      // a change was answered, so the intent log names the object
}

// A model knows what a store must hold.
type model struct {
	mu      sync.Mutex
	objects map[sheep.ObjectID]history
	trash   map[store.TrashKey]version // what was removed to the trash; only added to
	strips  stripHistories
}

func newModel() *model {
	return &model{objects: map[sheep.ObjectID]history{}, trash: map[store.TrashKey]version{}, strips: stripHistories{}}
}

func (m *model) snapshot() map[sheep.ObjectID]history {
	out := make(map[sheep.ObjectID]history)
	for id, h := range m.objects {
		h.versions = slices.Clip(h.versions)
		h.durable = slices.Clone(h.durable)
		out[id] = h
	}
	return out
}

// start notes that the object is about to become v.
func (m *model) start(id sheep.ObjectID, v version) {
	m.mu.Lock()
	defer m.mu.Unlock()
	h := m.objects[id]
	if h.versions == nil {
		h.versions = []version{{}}
		h.durable = make([]int, modelSize/sectorSize)
	}
	h.versions = append(h.versions, v)
	m.objects[id] = h
}

// end notes that the last change of the object was answered, durable in n
// bytes at off, or in all if the object was made, removed or installed.
func (m *model) end(id sheep.ObjectID, off, n int, all, logged bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	h := m.objects[id]
	h.answered = len(h.versions) - 1
	h.logged = h.logged || logged
	for i := off / sectorSize; i < (off+n)/sectorSize; i++ {
		h.durable[i] = h.answered
	}
	if all {
		h.settle()
	}
	m.objects[id] = h
}

// settle notes that all is durable.
func (h *history) settle() {
	h.versions = slices.Clone(h.versions[len(h.versions)-1:])
	h.answered = 0
	clear(h.durable)
}

func (m *model) now(id sheep.ObjectID) version {
	m.mu.Lock()
	defer m.mu.Unlock()
	if h := m.objects[id]; len(h.versions) > 0 {
		return h.versions[len(h.versions)-1]
	}
	return version{}
}

// check compares a store with what it may be.
func check(t *testing.T, s *store.Store, want map[sheep.ObjectID]history) {
	t.Helper()
	intents := s.Intents()
	for id, h := range want {
		if h.logged && !slices.Contains(intents, id) {
			t.Errorf("%v was written, but the intent log does not name it", id)
		}
		info, err := s.Stat(id)
		if err != nil {
			info.WriteEpoch = s.Removed(id)
		}
		// Of a creation that was not answered the file may be there and nothing else. Of such
		// a removal the file may be gone and nothing else: a tombstone is that of an earlier one.
		matches := func(v version) bool {
			half := h.begun() && info.WriteEpoch == 0 || h.ended() && err != nil && info.WriteEpoch < v.epoch
			return v.exists == (err == nil) && (v.epoch == info.WriteEpoch || half)
		}
		if !slices.ContainsFunc(h.versions[h.answered:], matches) {
			t.Errorf("%v: got %v, %v, want one of %s", id, info, err, describe(h.versions[h.answered:]))
			continue
		}
		if err != nil {
			continue
		}
		got := make([]byte, modelSize)
		if err := s.Read(id, 0, got, 0); err != nil {
			t.Error(err)
			continue
		}
		checkSectors(t, id, got, h)
	}
}

func checkSectors(t *testing.T, id sheep.ObjectID, got []byte, h history) {
	t.Helper()
	for off := 0; off < modelSize; off += sectorSize {
		sector := got[off : off+sectorSize]
		if h.begun() && isZero(sector) {
			continue
		}
		if !slices.ContainsFunc(h.versions[h.durable[off/sectorSize]:], func(v version) bool {
			return v.exists && bytes.Equal(v.data[off:off+sectorSize], sector)
		}) {
			t.Errorf("%v: the sector at %d is %x…, want one of %s", id, off, sector[:8], describe(h.versions[h.durable[off/sectorSize]:]))
			return
		}
	}
}

// checkTrash compares what is in the trash with what was removed, and returns how many
// objects that are.
func checkTrash(t *testing.T, s *store.Store, removed map[store.TrashKey]version) int {
	t.Helper()
	all := s.Trashed(store.TrashKey{}, false, 1<<30)
	for _, e := range all {
		got, want := make([]byte, modelSize), removed[e.Key]
		if err := s.ReadTrash(e.Key, got, 0); err != nil {
			t.Error(err)
		}
		if !bytes.Equal(got, want.data) || e.Epoch != want.epoch {
			t.Errorf("%v in the trash is not what was removed, or not of epoch %d but %d", e.ID, want.epoch, e.Epoch)
		}
	}
	return len(all)
}

// begun reports whether the creation of the object was not answered.
func (h history) begun() bool {
	n := len(h.versions)
	return n > 1 && h.answered == n-2 && !h.versions[n-2].exists && h.versions[n-1].exists
}

// ended reports whether the removal of the object was not answered.
func (h history) ended() bool {
	n := len(h.versions)
	return n > 1 && h.answered == n-2 && h.versions[n-2].exists && !h.versions[n-1].exists
}

func isZero(p []byte) bool { return len(bytes.Trim(p, "\x00")) == 0 }

func describe(versions []version) string {
	var b bytes.Buffer
	for _, v := range versions {
		fmt.Fprintf(&b, "{%t %d} ", v.exists, v.epoch)
	}
	return b.String()
}

// A worker changes some objects at random.
type worker struct {
	t     *testing.T
	s     *store.Store
	m     *model
	rng   *rand.Rand
	vdi   sheep.VDIID
	epoch *atomic.Uint32
}

func (w *worker) run(steps int) {
	for range steps {
		if w.rng.IntN(40) == 0 {
			w.epoch.Add(1)
		}
		if w.t.Failed() {
			return
		}
		w.step(sheep.DataObject(w.vdi, w.rng.Uint32N(4)), sheep.Epoch(w.epoch.Load()))
	}
}

func (w *worker) step(id sheep.ObjectID, epoch sheep.Epoch) {
	now := w.m.now(id)
	switch n := w.rng.IntN(20); {
	case n == 0:
		w.flush()
	case !now.exists && n < 4:
		w.install(id, epoch)
	case !now.exists && n == 4:
		w.remove(id, epoch)
	case !now.exists || n == 1:
		w.write(id, epoch, version{true, epoch, make([]byte, modelSize)}, w.change(true))
	case n == 2:
		w.remove(id, epoch)
	case n == 3:
		w.install(id, epoch)
	default:
		now.epoch = max(now.epoch, epoch)
		w.write(id, epoch, now, w.change(false))
	}
}

// change returns a random change.
func (w *worker) change(create bool) *sheep.Write {
	c := &sheep.Write{Create: create, Durable: w.rng.IntN(3) == 0}
	if create && w.rng.IntN(4) == 0 {
		return c
	}
	sectors := 1 + w.rng.Uint32N(20)
	if w.rng.IntN(4) == 0 {
		sectors = 100 + w.rng.Uint32N(modelSize/sectorSize-100)
	}
	n := sectors * sectorSize
	c.Off = w.rng.Uint32N(modelSize/sectorSize-sectors+1) * sectorSize
	if w.rng.IntN(2) == 0 && n >= 4096 { // only whole blocks enter the overlay
		c.Off, n = c.Off&^4095, n&^4095
	}
	if !create && w.rng.IntN(5) == 0 {
		c.Zero = n
	} else {
		c.Data = w.bytes(int(n))
	}
	return c
}

func (w *worker) bytes(n int) []byte {
	b := make([]byte, n)
	for i := 0; i+8 <= n; i += 8 {
		binary.LittleEndian.PutUint64(b[i:], w.rng.Uint64())
	}
	if w.rng.IntN(3) == 0 {
		clear(b[n/3 : n/2])
	}
	return b
}

func (w *worker) write(id sheep.ObjectID, epoch sheep.Epoch, to version, c *sheep.Write) {
	to.data = bytes.Clone(to.data)
	clear(to.data[c.Off : c.Off+c.Zero])
	copy(to.data[c.Off:], c.Data)
	w.m.start(id, to)
	commit, err := w.s.Write(id, modelSize, epoch, c)
	if err == nil {
		err = w.wait(commit)
	}
	if err != nil {
		w.t.Error(err)
		return
	}
	n := 0
	if c.Durable {
		n = int(c.Len())
	}
	w.m.end(id, int(c.Off), n, c.Create, true)
}

func (w *worker) wait(c store.Commit) error {
	if w.rng.IntN(2) == 0 {
		return c.Wait(w.t.Context())
	}
	done := make(chan error, 1)
	c.Notify(func(err error) { done <- err })
	return <-done
}

func (w *worker) remove(id sheep.ObjectID, epoch sheep.Epoch) {
	now := w.m.now(id)
	existed := now.exists
	w.m.start(id, version{epoch: epoch})
	var commit store.Commit
	var err error
	if w.rng.IntN(3) == 0 {
		commit, err = w.s.Remove(id, epoch)
	} else {
		key := store.TrashKey{Family: sheep.FamilyID(w.rng.Uint64()), ID: id}
		if existed {
			w.m.mu.Lock()
			w.m.trash[key] = now
			w.m.mu.Unlock()
		}
		commit, err = w.s.Trash(id, epoch, key.Family, 0)
	}
	if err == nil || !existed && errors.Is(err, sheep.ErrNoObject) {
		err = w.wait(commit)
	}
	if err != nil {
		w.t.Error(err)
		return
	}
	w.m.end(id, 0, 0, true, true)
}

func (w *worker) install(id sheep.ObjectID, epoch sheep.Epoch) {
	to := version{true, epoch - sheep.Epoch(w.rng.IntN(2)), w.bytes(modelSize)}
	w.m.start(id, to)
	err := w.s.Install(w.t.Context(), store.Copy{ID: id, Size: modelSize, Epoch: to.epoch}, func(f io.WriterAt) error {
		for off := 0; off < modelSize; off += 32 << 10 {
			if _, err := f.WriteAt(to.data[off:off+32<<10], int64(off)); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		w.t.Error(err)
		return
	}
	w.m.end(id, 0, 0, true, false)
}

func (w *worker) flush() {
	if err := w.s.Flush(w.t.Context(), w.vdi); err != nil {
		w.t.Error(err)
		return
	}
	w.m.mu.Lock()
	defer w.m.mu.Unlock()
	for id, h := range w.m.objects {
		if id.VDI() == w.vdi {
			h.settle() // this worker is the only one to change them
			w.m.objects[id] = h
		}
	}
}

// A moment is a disk after a crash and what a store on it may be.
type moment struct {
	disk   *vfstest.Memory
	want   map[sheep.ObjectID]history
	trash  map[store.TrashKey]version
	strips stripHistories
}

func TestWhatWasAnsweredLivesThroughACrash(t *testing.T) {
	for round := range 2 {
		seed := sheeptest.Seed(t)
		t.Run(fmt.Sprintf("seed %#x", seed), func(t *testing.T) {
			crashes(t, rand.New(rand.NewPCG(seed, uint64(round))), round == 1)
		})
	}
}

// crashes runs workers, keeps the disk as it would be after crashes at random
// moments, and looks at all of them. With plugging, disks come and go meanwhile.
func crashes(t *testing.T, rng *rand.Rand, plugging bool) {
	disk := vfstest.NewMemory(1 << 32)
	m := newModel()
	var moments []moment
	var over bool
	hook := func(op vfstest.Op, name string) error {
		m.mu.Lock()
		defer m.mu.Unlock()
		if !over && op != vfstest.OpList && rng.IntN(250) == 0 && len(moments) < 25 {
			moments = append(moments, moment{disk.Crash(pick(rng)), m.snapshot(), m.trash, maps.Clone(m.strips)})
		}
		return nil
	}
	cfg := small
	cfg.Handles, cfg.MaxOpen = 8, 12
	cfg.FS = vfstest.Hooked(disk, hook)
	cfg.OpenDisk = vfstest.Subdisks(cfg.FS)
	s := openStore(t, "", cfg)
	var epoch atomic.Uint32
	epoch.Store(2)
	var wg sync.WaitGroup
	for i := range 5 {
		m.mu.Lock() // the hook draws from rng, too
		w := &worker{t, s, m, rand.New(rand.NewPCG(rng.Uint64(), 1)), sheep.VDIID(i + 1), &epoch}
		m.mu.Unlock()
		if i < 3 {
			wg.Go(func() { w.run(250) })
		} else {
			wg.Go(func() { w.runStrips(200) })
		}
	}
	working, done := context.WithCancel(t.Context())
	go func() { wg.Wait(); done() }()
	for i, old := 0, "obj"; plugging && working.Err() == nil; i++ {
		next := fmt.Sprint("/d", i%3)
		must(t, errors.Join(s.Plug([]string{next}), s.Unplug([]string{old})))
		awaitMoves(s)
		old = next
	}
	wg.Wait()
	m.mu.Lock()
	moments = append(moments, moment{disk.Crash(pick(rng)), m.snapshot(), m.trash, maps.Clone(m.strips)})
	over = true
	m.mu.Unlock()
	check(t, s, last(m.snapshot()))
	if n := checkTrash(t, s, m.trash); n != len(m.trash) || n == 0 {
		t.Errorf("%d objects are in the trash, want all %d", n, len(m.trash))
	}
	if err := s.Close(true); err != nil {
		t.Fatal(err)
	}
	for i := range moments {
		if t.Failed() {
			t.Logf("moment %d of %d", i, len(moments))
			return
		}
		revive(t, rng, moments[i])
	}
}

// pick returns rng, or nil for a crash that loses all that was not synced.
func pick(rng *rand.Rand) *rand.Rand {
	if rng.IntN(3) == 0 {
		return nil
	}
	return rng
}

// last reduces histories to what the objects are now.
func last(in map[sheep.ObjectID]history) map[sheep.ObjectID]history {
	for id, h := range in {
		h.settle()
		in[id] = h
	}
	return in
}

// withoutIntents is histories without intents.
func withoutIntents(in map[sheep.ObjectID]history) map[sheep.ObjectID]history {
	out := make(map[sheep.ObjectID]history)
	for id, h := range in {
		h.logged = false
		out[id] = h
	}
	return out
}

// revive opens the store on a disk after a crash, crashes while it is being
// opened, and opens it again.
func revive(t *testing.T, rng *rand.Rand, mo moment) {
	t.Helper()
	disks := []*vfstest.Memory{mo.disk}
	var opened bool
	var mu sync.Mutex
	cfg := small
	cfg.FS = vfstest.Hooked(mo.disk, func(vfstest.Op, string) error {
		mu.Lock()
		defer mu.Unlock()
		if !opened && len(disks) < 3 && rng.IntN(60) == 0 {
			disks = append(disks, mo.disk.Crash(pick(rng)))
		}
		return nil
	})
	cfg.OpenDisk = vfstest.Subdisks(cfg.FS)
	s := openStore(t, "", cfg)
	mu.Lock()
	opened = true
	mu.Unlock()
	check(t, s, mo.want)
	checkTrash(t, s, mo.trash)
	mo.strips.check(t, s)
	if err := s.Close(true); err != nil {
		t.Fatal(err)
	}
	for i, disk := range disks {
		cfg.FS, cfg.OpenDisk = disk, vfstest.Subdisks(disk)
		s := openStore(t, "", cfg)
		want := mo.want
		if i == 0 { // it was closed clean, so it has no intents
			want = withoutIntents(want)
		}
		check(t, s, want)
		checkTrash(t, s, mo.trash)
		mo.strips.check(t, s)
		if err := s.Close(false); err != nil {
			t.Fatal(err)
		}
	}
}
