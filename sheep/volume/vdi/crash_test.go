package vdi_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/placement"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/sheeptest"
	"sheepdog/sheep/volume/plans"
	"sheepdog/tests/lib/tier"
)

// family is a world with a snapshotted, cloned and rolled back disk.
func family(t testing.TB) *world {
	w := newWorld(t, 2)
	g := w.gateways[0]
	a := g.create("test", 64<<20)
	for _, i := range []uint32{0, 1, 2, 5, 40_000} {
		g.try(g.store(a.ID, i, uint64(i)+1))
	}
	g.try(g.guard.Write(t.Context(), sheep.Ref{ID: sheep.VMStateObject(a.ID, 0)}, &sheep.Write{Data: []byte("vm"), Create: true}))
	h := g.header(a.ID)
	h.VMStateSize = 100
	g.try(g.writeInode(a.ID, 0, h.Append(nil)))
	b := g.snapshot(a, "one")
	g.try(g.store(b.ID, 1, 20))
	g.try(g.store(b.ID, 7, 21))
	c := g.snapshot(b, "two")
	g.try(g.store(c.ID, 2, 30))
	d := g.cloneOf("clone", a.ID)
	g.try(g.store(d.ID, 5, 40))
	g.try(g.setSlot(c.ID, 0, 0))
	if leaks := w.leaks(); len(leaks) != 0 {
		t.Fatalf("leaks before the test: %v", leaks)
	}
	return w
}

// TestPlansSurviveCrashes crashes the executor of each operation at every third of
// its requests, and in make nightly at each, before and after the request is applied. Another node must end
// up exactly where the first would have.
func TestPlansSurviveCrashes(t *testing.T) {
	attr := func(value string) []byte {
		a := proto.Attr{AttrHeader: proto.AttrHeader{Name: proto.Label("test"), Key: proto.Label("k")}, Value: []byte(value)}
		return a.Append(nil)
	}
	create := func(name string, b proto.VDIBody) func(*world) error {
		return func(w *world) error {
			_, err := w.gateways[0].ops.Create(context.Background(), sheep.Client{}, name, b)
			return err
		}
	}
	remove := func(name, tag string) func(*world) error {
		return func(w *world) error {
			_, err := w.gateways[0].ops.Delete(context.Background(), name, tag, 0)
			return err
		}
	}
	base := family(t)
	one := base.gateways[0].must(base.gateways[0].ops.Lookup(t.Context(), "test", "one", 0))
	head := base.gateways[0].must(base.gateways[0].ops.Lookup(t.Context(), "test", "", 0))
	for _, c := range []struct {
		name string
		op   func(*world) error
	}{
		{"create", create("new", proto.VDIBody{Size: 1 << 20})},
		{"snapshot", create("test", proto.VDIBody{Size: 64 << 20, Base: head.ID, SnapID: 1})},
		{"snapshot with a tag", func(w *world) error {
			_, err := w.gateways[0].ops.Snapshot(context.Background(), "test", "three", proto.VDIBody{})
			return err
		}},
		{"roll back", func(w *world) error {
			_, err := w.gateways[0].ops.Snapshot(context.Background(), "test", "", proto.VDIBody{Size: 64 << 20, Base: one.ID})
			return err
		}},
		{"insert a snapshot", func(w *world) error {
			_, err := w.gateways[0].ops.Snapshot(context.Background(), "test", "old", proto.VDIBody{Size: 64 << 20, Base: one.ID, SnapID: 1})
			return err
		}},
		{"clone", create("copy", proto.VDIBody{Size: 64 << 20, Base: one.ID})},
		{"rebase", create("test", proto.VDIBody{Size: 64 << 20, Base: one.ID, SnapID: 1})},
		{"rebase to nothing", create("test", proto.VDIBody{Size: 64 << 20, SnapID: 1})},
		{"delete head", remove("test", "")},
		{"delete oldest snapshot", remove("test", "one")},
		{"delete snapshot", remove("test", "two")},
		{"delete oldest snapshot and renumber", func(w *world) error {
			return errors.Join(remove("test", "one")(w), w.gateways[0].ops.Renumber(context.Background(), "test", 1, 2))
		}},
		{"delete clone", remove("clone", "")},
		{"set attribute", func(w *world) error {
			_, err := w.gateways[0].ops.Attr(context.Background(), attr("x"), proto.FlagAttrCreate)
			return err
		}},
		{"create attribute", func(w *world) error {
			_, err := w.gateways[0].ops.Attr(context.Background(), attr("x"), proto.FlagAttrCreate|proto.FlagAttrExcl)
			return err
		}},
	} {
		t.Run(c.name, func(t *testing.T) { crashAtEachRequest(t, base, c.op, 1) })
	}
}

// crashAtEachRequest compares the outcome of op with and without a crash. It tries each write, and
// of the other requests one in stride. Most of these read the pages of maps.
func crashAtEachRequest(t *testing.T, base *world, op func(*world) error, stride int) {
	want, writes := base.clone(t), make(map[int]bool)
	want.hook = func(sheep.ObjectID, *sheep.Write) {
		want.mu.Lock()
		defer want.mu.Unlock()
		writes[want.calls+1] = true
	}
	if err := op(want); err != nil {
		t.Fatal(err)
	}
	total := want.calls
	if leaks := want.leaks(); len(leaks) != 0 {
		t.Errorf("undisturbed leaks: %v", leaks)
	}
	for n := total + 1; n > 0; n -= tier.Size(3, 1) {
		if !writes[n] && n%stride != 0 && n <= total {
			continue
		}
		restart := n%2 == 0
		for _, applied := range []bool{false, true} {
			w := base.clone(t)
			w.failAt, w.applied, w.repeat, w.restart, w.later = n, applied, n > total, restart, n/2%4
			if err := op(w); err != nil {
				t.Fatalf("crash at request %d, applied %t: %v", n, applied, err)
			}
			if diff := w.same(want); diff != "" {
				t.Errorf("crash at request %d, applied %t: after the second execution and undisturbed: %s", n, applied, diff)
			}
			if diff := tornRun(t, base, op, n, applied).same(want); diff != "" {
				t.Errorf("request %d reached some copies, applied %t: %s", n, applied, diff)
			}
		}
	}
}

// TestFailedPlansAreUndone has a write of each operation fail for good.
func TestFailedPlansAreUndone(t *testing.T) {
	base := family(t)
	g := base.gateways[0]
	one := g.must(g.ops.Lookup(t.Context(), "test", "one", 0))
	head := g.must(g.ops.Lookup(t.Context(), "test", "", 0))
	for _, c := range []struct {
		what string
		body proto.VDIBody
		deny sheep.VDIID // writes to whose inode fail
		want error
	}{
		{"snapshot without room for the new inode", proto.VDIBody{Base: head.ID, SnapID: 1}, head.ID + 1, proto.ErrVDIWrite},
		{"snapshot of an inode that cannot be written", proto.VDIBody{Base: head.ID, SnapID: 1}, head.ID, proto.ErrBaseVDIWrite},
		{"rebase onto an inode that cannot be written", proto.VDIBody{Base: one.ID, SnapID: 1}, one.ID, proto.ErrBaseVDIWrite},
	} {
		w := base.clone(t)
		w.deny = sheep.InodeObject(c.deny)
		if _, err := w.gateways[0].ops.Create(t.Context(), sheep.Client{}, "test", c.body); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", c.what, err, c.want)
		}
		if diff := w.same(base); diff != "" {
			t.Errorf("%s: before and after: %s", c.what, diff)
		}
	}
}

// TestAHaltLeavesNoSecondHead: in a strict cluster writes are refused from some request of
// an operation on, until a node is back. When nodes start they tell of all inodes with a
// name: these are the names that the cluster knows.
func TestAHaltLeavesNoSecondHead(t *testing.T) {
	base := family(t)
	one := base.gateways[0].must(base.gateways[0].ops.Lookup(t.Context(), "test", "one", 0))
	snapshot := func(b proto.VDIBody) func(*world) error {
		return func(w *world) error {
			_, err := w.gateways[0].ops.Snapshot(context.Background(), "test", "new", b)
			return err
		}
	}
	for name, op := range map[string]func(*world) error{
		"snapshot":          snapshot(proto.VDIBody{}),
		"roll back":         snapshot(proto.VDIBody{Size: 64 << 20, Base: one.ID}),
		"insert a snapshot": snapshot(proto.VDIBody{Size: 64 << 20, Base: one.ID, SnapID: 1}),
		"delete": func(w *world) error {
			v, err := w.gateways[0].ops.Delete(context.Background(), "test", "", 0)
			if err != nil || !v.Reclaiming {
				return err
			}
			time.Sleep(time.Minute) // the deletion has not waited for the end of the halt
			return w.gateways[0].ops.Reclaim(context.Background(), v.ID)
		},
	} {
		want := base.clone(t)
		if err := op(want); err != nil {
			t.Fatal(err)
		}
		for n := 1; n <= want.calls; n++ {
			synctest.Test(t, func(t *testing.T) {
				w := base.clone(t)
				w.haltAt = n
				if err := op(w); err != nil {
					w.wantNames(fmt.Sprintf("%s, halted at request %d", name, n))
				} else if diff := w.same(want); diff != "" {
					t.Errorf("%s, halted at request %d: with and without a halt: %s", name, n, diff)
				}
			})
		}
	}
}

// TestADeletionThatFailsFreesTheName, or leaves it with the VDI.
func TestADeletionThatFailsFreesTheName(t *testing.T) {
	base := family(t)
	errs := 0
	for n, failed := 1, true; failed; n++ {
		w := base.clone(t)
		writes := 0
		w.hook = func(id sheep.ObjectID, _ *sheep.Write) {
			w.mu.Lock()
			defer w.mu.Unlock()
			if writes++; writes == n {
				w.deny = id
			}
		}
		_, err := w.gateways[0].ops.Delete(t.Context(), "test", "", 0)
		failed = writes >= n
		if err != nil {
			errs++
		}
		w.wantNames(fmt.Sprintf("write %d failed", n))
	}
	if errs == 0 {
		t.Error("no deletion has failed")
	}
}

// wantNames reports inodes whose names are not those of the table.
func (w *world) wantNames(when string) {
	w.t.Helper()
	for _, id := range w.objectsOf(sheep.KindInode) {
		header := make([]byte, proto.InodeHeaderSize)
		w.objects[id].read(header, 0)
		if h, err := proto.DecodeInodeHeader(header); err != nil || h.Name != w.table[id.VDI()].Name {
			w.t.Errorf("%s: inode %v is one of %q, %v; the cluster knows it as %q", when, id, h.Name, err, w.table[id.VDI()].Name)
		}
	}
}

// TestOperationsDoNotWaitForAbsentNodesForEver: all other operations on the disk would
// wait with them.
func TestOperationsDoNotWaitForAbsentNodesForEver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		g := w.gateways[0]
		v := g.create("test", 64<<20)
		w.absent = sheep.InodeObject(v.ID)
		if _, err := g.ops.Snapshot(t.Context(), "test", "tag", proto.VDIBody{}); !errors.Is(err, sheep.ErrHalt) {
			t.Errorf("a snapshot: got %v, want %v", err, sheep.ErrHalt)
		}
		if _, err := g.ops.Delete(t.Context(), "test", "", 0); !errors.Is(err, sheep.ErrHalt) {
			t.Errorf("a deletion: got %v, want %v", err, sheep.ErrHalt)
		}
		later, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		begun := plans.Task{Kind: 4 /* a lookup */, Payload: []byte("\x01\x04\x00test\x00\x00\x00\x00\x00\x00\x00\x00"), Retry: true, Committed: true}
		begun.Commit = func(context.Context, string) error { return nil }
		if _, _, err := g.ops.Execute(later, begun); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a committed plan: %v, want %v", err, context.DeadlineExceeded)
		}
		w.absent = sheep.InodeObject(placement.HashName("new"))
		if _, err := g.ops.Create(t.Context(), sheep.Client{}, "new", proto.VDIBody{Size: 64 << 20}); err != nil {
			t.Errorf("a new disk whose inode is to lie where nobody is: %v", err)
		}
	})
}

// TestADeletionIsOfOneSnapshot has all nodes start again in the middle of a deletion, when
// another snapshot has the same tag.
func TestADeletionIsOfOneSnapshot(t *testing.T) {
	for n := 1; ; n++ {
		w := newWorld(t, 1)
		g := w.gateways[0]
		first := g.create("test", 64<<20)
		g.try(g.store(first.ID, 0, 1))
		second := g.snapshot(first, "tag")
		g.try(g.store(second.ID, 0, 2))
		g.snapshot(second, "tag")
		w.calls, w.failAt, w.applied, w.restart = 0, n, true, true
		g.must(g.ops.Delete(t.Context(), "test", "tag", 0))
		over := w.failAt != 0 // before it could crash
		w.failAt = 0
		if v, err := g.ops.Lookup(t.Context(), "test", "tag", 0); err != nil || v.ID != first.ID {
			t.Errorf("crash at request %d: the snapshot that was not meant is %v, %v", n, v, err)
		}
		if over {
			return
		}
	}
}

// tornRun runs op, and has all nodes die when request n has reached some copies only. The
// table hears of the one kind of copy, and recovery chooses the other.
func tornRun(t *testing.T, base *world, op func(*world) error, n int, applied bool) *world {
	t.Helper()
	var announced map[sheep.VDIID]sheep.VDI
	var w *world
	for _, applied := range []bool{!applied, applied} {
		w = base.clone(t)
		w.failAt, w.applied, w.restart, w.announced = n, applied, true, announced
		if err := op(w); err != nil {
			t.Errorf("request %d reached some copies, applied %t: %v", n, applied, err)
		}
		announced = w.announced
	}
	return w
}

// TestAPlanThatIsRunAgainKnowsAllDisks has all nodes start again in the middle of a creation,
// but for the only one that knows a disk in whose place the new one would be.
func TestAPlanThatIsRunAgainKnowsAllDisks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		g := w.gateways[0]
		v := g.create("test", 64<<20)
		want := g.header(v.ID)
		delete(w.table, v.ID)
		w.failAt = w.calls + 1
		w.hook = func(sheep.ObjectID, *sheep.Write) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.hook, w.unknownVDIs = nil, sheep.ErrAgain
			time.AfterFunc(20*time.Second, func() { // before the plan gives up
				w.mu.Lock()
				defer w.mu.Unlock()
				w.unknownVDIs = nil
				w.announce()
			})
		}
		if _, err := g.ops.Create(t.Context(), sheep.Client{}, "test", proto.VDIBody{Size: 1 << 20}); !errors.Is(err, sheep.ErrVDIExists) {
			t.Errorf("the creation: %v, want %v", err, sheep.ErrVDIExists)
		}
		if got := g.header(v.ID); got != want {
			t.Errorf("the disk that was there is one of %d bytes, made at %x, want %d, %x", got.Size, got.CreateTime, want.Size, want.CreateTime)
		}
	})
}

// A model knows what every disk holds.
type model map[sheep.VDIID]map[uint32][64]byte

func (m model) store(id sheep.VDIID, i uint32, stamp uint64) {
	block := m[id][i]
	for n := range 8 {
		block[8*(stamp%7)+uint64(n)] = byte(stamp >> (8 * n))
	}
	m[id][i] = block
}

func (m model) copy(from, to sheep.VDIID) {
	m[to] = map[uint32][64]byte{}
	maps.Copy(m[to], m[from])
}

// check verifies that every disk holds what it should.
func (m model) check(w *world) error {
	for id, blocks := range m {
		for i := range uint32(maxIndex) {
			got, err := w.gateways[0].load(id, i)
			if err != nil {
				return fmt.Errorf("block %d of %v: %w", i, id, err)
			}
			if got != blocks[i] {
				return fmt.Errorf("block %d of %v is %x, want %x", i, id, got, blocks[i])
			}
		}
	}
	return nil
}

const maxIndex = 6

// TestRandomHistories runs operations and client writes at random, with crashes,
// and requires that no disk ever loses a block and, without crashes of client
// writes, that nothing leaks.
func TestRandomHistories(t *testing.T) {
	seed := sheeptest.Seed(t)
	for round := range uint64(12) {
		for _, crashes := range []bool{false, true} {
			if err := history(t, rand.New(rand.NewPCG(seed, round)), crashes); err != nil {
				t.Fatalf("round %d, crashes %t: %v", round, crashes, err)
			}
		}
	}
}

func history(t *testing.T, r *rand.Rand, crashes bool) error {
	ctx := t.Context()
	w := newWorld(t, 2)
	m := model{}
	lost := false // a client's write was cut off: objects may leak
	for step := range uint64(60) {
		g := w.gateways[r.IntN(2)]
		clear(w.owner)
		for _, v := range w.VDIs() {
			if r.IntN(3) == 0 {
				w.owner[v.ID] = w.gateways[r.IntN(2)]
			}
		}
		w.calls, w.failAt, w.applied = 0, 0, r.IntN(2) == 0
		if crashes && r.IntN(2) == 0 {
			w.failAt = 1 + r.IntN(30)
		}
		alive := slices.DeleteFunc(w.VDIs(), func(v sheep.VDI) bool { return v.Deleted })
		name := []string{"a", "b", "c"}[r.IntN(3)]
		var v sheep.VDI
		if len(alive) > 0 {
			v = alive[r.IntN(len(alive))]
		}
		var err error
		switch op := r.IntN(12); {
		case op == 0 || v.ID == 0:
			if v, err = g.ops.Create(ctx, sheep.Client{}, name, proto.VDIBody{Size: 64 << 20}); err == nil {
				m[v.ID] = map[uint32][64]byte{}
			}
		case op == 1 && v.Snapshot:
			var c sheep.VDI
			if c, err = g.ops.Create(ctx, sheep.Client{}, name, proto.VDIBody{Size: 64 << 20, Base: v.ID}); err == nil {
				m.copy(v.ID, c.ID)
			}
		case op == 2 && v.Snapshot:
			var c sheep.VDI
			if c, err = g.ops.Create(ctx, sheep.Client{}, name, proto.VDIBody{Size: 64 << 20, Base: v.ID, SnapID: 1}); err == nil {
				m.copy(v.ID, c.ID)
			}
		case op <= 4 && !v.Snapshot:
			var c sheep.VDI
			if c, err = g.ops.Create(ctx, sheep.Client{}, v.Name, proto.VDIBody{Size: 64 << 20, Base: v.ID, SnapID: 1}); err == nil {
				m.copy(v.ID, c.ID)
			}
		case op == 5:
			id := v.SnapID
			if !v.Snapshot {
				id = 0
			}
			if _, err = g.ops.Delete(ctx, v.Name, "", id); err == nil {
				delete(m, v.ID)
			}
		case op == 6:
			i := uint32(r.IntN(maxIndex))
			err = again(w, func() error {
				if v.Snapshot { // a step of a deletion by C's dog
					return g.writeInode(v.ID, proto.MapOffset+i*proto.MapEntrySize, make([]byte, proto.MapEntrySize))
				}
				return g.guard.Discard(ctx, sheep.Ref{ID: sheep.DataObject(v.ID, i)})
			})
			delete(m[v.ID], i)
		case op == 7 && v.Snapshot:
			var c sheep.VDI
			if c, err = g.ops.Snapshot(ctx, name, "", proto.VDIBody{Size: 64 << 20, Base: v.ID, SnapID: 1}); err == nil {
				m.copy(c.Parent, c.ID)
				named := w.VDIsNamed(name)
				m.copy(v.ID, named[slices.IndexFunc(named, func(n sheep.VDI) bool { return n.SnapID == c.SnapID-1 })].ID)
			}
		default:
			if v.Snapshot {
				continue
			}
			i := uint32(r.IntN(maxIndex))
			err = again(w, func() error { return g.store(v.ID, i, step+1) })
			m.store(v.ID, i, step+1)
		}
		if w.crashed() {
			lost = true
		}
		w.recover()
		if err != nil && !errors.Is(err, sheep.ErrVDIExists) && !errors.Is(err, sheep.ErrNoVDI) {
			return fmt.Errorf("step %d: %w", step, err)
		}
		if err := m.check(w); err != nil {
			return fmt.Errorf("step %d: %w", step, err)
		}
		if lost || w.interrupted || step%4 != 0 {
			continue
		}
		if leaks := w.leaks(); len(leaks) != 0 {
			return fmt.Errorf("step %d: leaks %v", step, leaks)
		}
	}
	// Whatever was miscounted, deleting all must not fail.
	for _, v := range w.VDIs() {
		if v.Deleted {
			continue
		}
		id := v.SnapID
		if !v.Snapshot {
			id = 0
		}
		w.gateways[0].must(w.gateways[0].ops.Delete(ctx, v.Name, "", id))
	}
	left := append(w.objectsOf(sheep.KindData), w.objectsOf(sheep.KindLedger)...)
	if len(left) != 0 && !lost && !w.interrupted {
		return fmt.Errorf("left after all deletions: %v", left)
	}
	return nil
}

// again repeats a request that was cut off, as clients do.
func again(w *world, fn func() error) error {
	err := fn()
	if w.crashed() {
		w.interrupted = true
		w.recover()
		err = fn()
	}
	return err
}
