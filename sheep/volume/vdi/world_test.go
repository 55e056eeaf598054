package vdi_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/plans"
	"sheepdog/sheep/volume/sharing"
	"sheepdog/sheep/volume/vdi"
)

const pageSize = 4096

// An object is stored as the pages of it that are not all zero. Pages never
// change, so that copies can share them.
type object map[uint32]*[pageSize]byte

func (o object) read(p []byte, off uint32) {
	clear(p)
	if len(o)*pageSize < len(p) {
		for n, page := range o {
			from, to := int64(n)*pageSize-int64(off), (int64(n)+1)*pageSize-int64(off)
			if to > 0 && from < int64(len(p)) {
				copy(p[max(from, 0):], page[max(-from, 0):])
			}
		}
		return
	}
	for len(p) > 0 {
		n := min(pageSize-int(off%pageSize), len(p))
		if page := o[off/pageSize]; page != nil {
			copy(p, page[off%pageSize:])
		}
		p, off = p[n:], off+uint32(n)
	}
}

func (o object) write(p []byte, off uint32) {
	for len(p) > 0 {
		var page [pageSize]byte
		if old := o[off/pageSize]; old != nil {
			page = *old
		}
		n := copy(page[off%pageSize:], p)
		if page == ([pageSize]byte{}) {
			delete(o, off/pageSize)
		} else {
			o[off/pageSize] = &page
		}
		p, off = p[n:], off+uint32(n)
	}
}

func (o object) zero(off, n uint32) {
	for _, page := range slices.Collect(maps.Keys(o)) {
		from, to := max(off, page*pageSize), min(off+n, (page+1)*pageSize)
		if from < to {
			o.write(make([]byte, to-from), from)
		}
	}
}

var errCrash = errors.New("crashed")

// A world fakes the interfaces below this package: Next, Directory and Planner. It can
// fail the nth call, and be cloned and compared byte by byte, which real nodes cannot. It
// does not order requests against plans: tests of that use nodetest.
type world struct {
	t testing.TB

	mu          sync.Mutex
	objects     map[sheep.ObjectID]object
	table       map[sheep.VDIID]sheep.VDI
	locks       map[sheep.VDIID]sheep.Lock
	taken       []byte                   // numbers that are taken by VDIs not in the table
	owner       map[sheep.VDIID]*gateway // of VDIs with one
	exclusive   map[sheep.ObjectID]*sync.Mutex
	frozen      map[sheep.VDIID]bool
	planning    sync.Mutex // held while a plan is open
	defaults    sheep.Defaults
	calls       int
	failAt      int  // the number of the call from which on all fail, 0 for none
	applied     bool // the failing write has been applied
	readBytes   int
	written     int
	plans       uint64
	syncs       int
	now         time.Time
	repeat      bool                      // run the next plan twice
	restart     bool                      // all nodes start again after a crash, and tell of the inodes that they have
	later       int                       // how many calls the next execution has made by then
	announceAt  int                       // the number of the call with which they tell of them; 0 for none
	announced   map[sheep.VDIID]sheep.VDI // the table after such a start; a test may set it beforehand
	deny        sheep.ObjectID            // the next write to it fails, unless it creates it
	full        sheep.ObjectID            // one node has no room for it when it is made next
	haltAt      int                       // the number of the call with which a zone is lost that writes need; 0 for none
	halted      time.Time                 // until then it is
	ending      func()                    // runs before the next plan, as the end of the one before
	following   func()                    // runs after the next plan, before its caller has the result
	lose        bool                      // the answer to the next release that is forwarded
	interrupted bool                      // a client's request was

	unattached sheep.VDIID // refuses the requests of clients; set before any request

	absent      sheep.ObjectID // only a node that is away may have it; set before any request
	unknownVDIs error          // there may be VDIs that are not in table

	hook func(sheep.ObjectID, *sheep.Write) // runs before each write; set before any

	trash map[sheep.ObjectID]sheep.FamilyID               // whose trash has what was removed
	keep  func(context.Context, sheep.Ref) (failed error) // puts inodes there; nil succeeds

	gateways []*gateway
}

// A gateway is one node's link below its Guard.
type gateway struct {
	w     *world
	guard *vdi.Guard
	ops   *plans.Operations
	node  sheep.Node
}

func newWorld(t testing.TB, gateways int) *world {
	w := &world{
		t:         t,
		objects:   map[sheep.ObjectID]object{},
		table:     map[sheep.VDIID]sheep.VDI{},
		locks:     map[sheep.VDIID]sheep.Lock{},
		owner:     map[sheep.VDIID]*gateway{},
		exclusive: map[sheep.ObjectID]*sync.Mutex{},
		frozen:    map[sheep.VDIID]bool{},
		trash:     map[sheep.ObjectID]sheep.FamilyID{},
		defaults:  sheep.Defaults{Copies: 2, BlockShift: sheep.DefaultBlockShift},
		now:       time.Unix(1795237863, 1000),
	}
	for i := range gateways {
		g := &gateway{w: w, node: sheep.Node{Addr: addr(7000 + i)}}
		g.guard = vdi.NewGuard(g, w, vdi.GuardConfig{
			Attributes: func() sheep.Policy { return sheep.Replicated(w.defaults.Copies) },
			Announce: func(_ context.Context, v sheep.VDI) error {
				w.mu.Lock()
				defer w.mu.Unlock()
				w.table[v.ID] = v
				return nil
			},
			AllKnown: func(context.Context) error {
				w.mu.Lock()
				defer w.mu.Unlock()
				return w.unknownVDIs
			},
			Keep: w.keepInode,
		})
		g.ops = plans.NewOperations(g.guard, g, w, planner{g}, plans.OperationsConfig{
			Self: g.node,
			AttrObjects: func(_ context.Context, hash sheep.VDIID) ([]sheep.ObjectID, error) {
				return slices.DeleteFunc(w.objectsOf(sheep.KindAttr), func(id sheep.ObjectID) bool { return id.VDI() != hash }), nil
			},
			Now: func() time.Time {
				w.mu.Lock()
				defer w.mu.Unlock()
				w.now = w.now.Add(time.Second)
				return w.now
			},
		})
		w.gateways = append(w.gateways, g)
	}
	return w
}

// keepInode puts an inode into the trash.
func (w *world) keepInode(ctx context.Context, ref sheep.Ref) error {
	if w.keep != nil {
		if err := w.keep(ctx, ref); err != nil {
			return err
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.trash[ref.ID] = ref.Trash
	return nil
}

// call counts a call and says whether it fails.
func (w *world) call() error {
	w.calls++
	if w.announceAt != 0 && w.calls >= w.announceAt {
		w.announce()
	}
	if w.failAt != 0 && w.calls >= w.failAt {
		return errCrash
	}
	return nil
}

// A grant covers the VDIs for which it returns true.
type grant func(sheep.VDIID) bool

func (g grant) Generation(id sheep.VDIID) sheep.Generation {
	if g(id) {
		return 1
	}
	return 0
}

func covers(by *sheep.Caller, id sheep.VDIID) bool {
	return by.Granted() && by.Grant.Generation(id) != 0
}

// checkGrant fails the test if a plan writes a frozen VDI without its grant. A real
// gateway would make that request wait for the end of the plan.
func (w *world) checkGrant(ref sheep.Ref) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if v := ref.ID.VDI(); w.frozen[v] && !covers(ref.Caller, v) {
		w.t.Errorf("a request to %v lacks the grant of the plan", ref.ID)
	}
}

// below is the link under the gateways.
type below struct{ w *world }

func (g *gateway) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	return below{g.w}.Read(ctx, ref, p, off)
}

func (b below) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	w := b.w
	if ref.ID == w.absent {
		<-ctx.Done()
		return context.Cause(ctx)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.check(ref)
	if err := w.call(); err != nil {
		return err
	}
	w.readBytes += len(p)
	o, ok := w.objects[ref.ID]
	if !ok {
		return sheep.ErrNoObject
	}
	o.read(p, off)
	return nil
}

func (g *gateway) Write(ctx context.Context, ref sheep.Ref, wr *sheep.Write) error {
	g.w.checkGrant(ref)
	return below{g.w}.Write(ctx, ref, wr)
}

func (b below) Write(ctx context.Context, ref sheep.Ref, wr *sheep.Write) error {
	w := b.w
	if w.hook != nil {
		w.hook(ref.ID, wr)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.check(ref)
	if uint64(wr.Off)+uint64(wr.Len()) > uint64(ref.Size) {
		w.t.Errorf("write of %d at %d beyond the end of %v", wr.Len(), wr.Off, ref.ID)
	}
	if !wr.Durable && !wr.Create && ref.ID.Metadata() {
		w.t.Errorf("write to %v is not durable", ref.ID)
	}
	err := w.call()
	if w.haltAt != 0 && w.calls >= w.haltAt {
		w.haltAt, w.halted = 0, time.Now().Add(time.Minute)
	}
	if time.Now().Before(w.halted) {
		return sheep.ErrHalt
	}
	if err != nil && (!w.applied || w.calls != w.failAt) {
		return err
	}
	if ref.ID == w.deny && !wr.Create {
		w.deny = 0
		return sheep.ErrIO
	}
	if e := w.apply(ref, wr); e != nil {
		return e
	}
	if ref.ID == w.full && wr.Create {
		w.full = 0
		return sheep.ErrNoSpace // the other nodes have made it
	}
	return err
}

func (w *world) apply(ref sheep.Ref, wr *sheep.Write) error {
	o, ok := w.objects[ref.ID]
	if !ok && !wr.Create {
		return sheep.ErrNoObject
	}
	if wr.Create {
		o = object{}
		if wr.From != nil {
			from, ok := w.objects[wr.From.ID]
			if !ok {
				return sheep.ErrNoObject
			}
			o = maps.Clone(from)
		}
		w.objects[ref.ID] = o
	}
	for _, id := range w.referenced(ref.ID, wr) {
		if _, ok := w.objects[id]; !ok {
			w.t.Errorf("write to %v makes %v reachable, which does not exist", ref.ID, id)
		}
	}
	w.written += len(wr.Data)
	if wr.Zero != 0 {
		o.zero(wr.Off, wr.Zero)
	}
	o.write(wr.Data, wr.Off)
	return nil
}

// referenced returns the objects that wr newly enters into a map, or names in a whole
// node of a tree. They must exist before the write.
func (w *world) referenced(id sheep.ObjectID, wr *sheep.Write) (ids []sheep.ObjectID) {
	v, known := w.table[id.VDI()]
	inMap := known && id.Kind() == sheep.KindInode && wr.Off >= proto.MapOffset && wr.Off < proto.MapEnd
	switch {
	case inMap && !v.Hyper:
		old := make([]byte, len(wr.Data))
		w.objects[id].read(old, wr.Off)
		for at := uint32(0); at < uint32(len(old)); at += proto.MapEntrySize {
			if owner := binary.LittleEndian.Uint32(wr.Data[at:]); owner != 0 && owner != binary.LittleEndian.Uint32(old[at:]) {
				ids = append(ids, sheep.DataObject(sheep.VDIID(owner), (wr.Off+at-proto.MapOffset)/proto.MapEntrySize))
			}
		}
	case inMap, id.Kind() == sheep.KindBTree && !wr.Create:
		node, _ := proto.DecodeBTreeNode(wr.Data) // a part of a node names nothing
		for _, c := range node.Children {
			ids = append(ids, c.ID)
		}
		for _, e := range node.Entries {
			if e.VDI != 0 {
				ids = append(ids, sheep.DataObject(e.VDI, e.Index))
			}
		}
	}
	return ids
}

func (g *gateway) Remove(ctx context.Context, ref sheep.Ref) error {
	g.w.checkGrant(ref)
	return below{g.w}.Remove(ctx, ref)
}

func (b below) Remove(_ context.Context, ref sheep.Ref) error {
	w := b.w
	w.mu.Lock()
	defer w.mu.Unlock()
	w.check(ref)
	err := w.call()
	if err != nil && (!w.applied || w.calls != w.failAt) {
		return err
	}
	if _, ok := w.objects[ref.ID]; !ok {
		return sheep.ErrNoObject
	}
	delete(w.objects, ref.ID)
	if ref.Trash != 0 {
		w.trash[ref.ID] = ref.Trash
	}
	return err
}

// check verifies what the Guard promises of every reference.
func (w *world) check(ref sheep.Ref) {
	v, ok := w.table[ref.ID.VDI()]
	if !ok {
		return
	}
	if want := v.Ref(ref.ID); ref.Policy != want.Policy || ref.Size != want.Size {
		w.t.Errorf("reference %+v, want %+v", ref, want)
	}
}

func (g *gateway) Flush(context.Context, sheep.VDIID) error { return nil }

func (g *gateway) Exclusive(ctx context.Context, ref sheep.Ref, fn func(*sheep.Caller, sheep.Objects) error) error {
	return g.ExclusiveRange(ctx, ref, 0, 0, fn)
}

// ExclusiveRange locks the whole object, whatever the range.
func (g *gateway) ExclusiveRange(_ context.Context, ref sheep.Ref, _, _ uint64, fn func(*sheep.Caller, sheep.Objects) error) error {
	w, id := g.w, ref.ID
	if id.VDI() == w.unattached && ref.Caller.Copy().Present != nil {
		return sheep.ErrOvertaken
	}
	w.mu.Lock()
	if o := w.owner[id.VDI()]; o != nil && o != g {
		w.mu.Unlock()
		return &sheep.NotOwnerError{VDI: id.VDI(), Owner: o.node}
	}
	m := w.exclusive[id]
	if m == nil {
		m = &sync.Mutex{}
		w.exclusive[id] = m
	}
	w.mu.Unlock()
	w.checkGrant(ref)
	m.Lock()
	defer m.Unlock()
	part := ref.Caller.Copy()
	part.Grant = grant(func(v sheep.VDIID) bool { return v == id.VDI() || covers(ref.Caller, v) })
	return fn(&part, below{w})
}

func (g *gateway) ForwardWrite(ctx context.Context, ref sheep.Ref, wr *sheep.Write) error {
	return g.ownerOf(ref.ID).guard.WriteOwned(ctx, ref, wr)
}

func (g *gateway) ForwardUpkeep(ctx context.Context, ref sheep.Ref, u sheep.Upkeep) error {
	return g.ownerOf(ref.ID).guard.UpkeepOwned(ctx, ref, u)
}

func (g *gateway) ForwardDecref(ctx context.Context, ref sheep.Ref, generation, count uint32) (bool, error) {
	err := g.ownerOf(ref.ID).guard.DecrefOwned(ctx, ref, generation, count)
	if err == nil && g.w.lose {
		g.w.lose = false
		return true, &sheep.NotOwnerError{}
	}
	return false, err
}

func (g *gateway) ownerOf(id sheep.ObjectID) *gateway {
	g.w.mu.Lock()
	defer g.w.mu.Unlock()
	if o := g.w.owner[id.VDI()]; o != nil {
		return o
	}
	return g
}

// The world as Directory.

func (w *world) VDI(id sheep.VDIID) (sheep.VDI, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	v, ok := w.table[id]
	return v, ok
}

func (w *world) VDIs() []sheep.VDI {
	w.mu.Lock()
	defer w.mu.Unlock()
	var list []sheep.VDI
	for _, id := range slices.Sorted(maps.Keys(w.table)) {
		list = append(list, w.table[id])
	}
	return list
}

func (w *world) VDIsNamed(name string) []sheep.VDI {
	return slices.DeleteFunc(w.VDIs(), func(v sheep.VDI) bool { return v.Name != name })
}

func (w *world) UsedBitmap() []byte {
	b := make([]byte, sheep.MaxVDIs/8)
	copy(b, w.taken)
	for _, v := range w.VDIs() {
		b[v.ID/8] |= 1 << (v.ID % 8)
	}
	return b
}

func (w *world) LockOf(id sheep.VDIID) sheep.Lock { return w.locks[id] }
func (w *world) Defaults() sheep.Defaults         { return w.defaults }

func (w *world) Sync(context.Context) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.syncs++
	return nil
}

// A planner runs plans as the cluster does: in case of a crash again, on
// another node.
type planner struct{ g *gateway }

func (p planner) Plan(ctx context.Context, _ sheep.Scope, kind uint8, payload []byte) ([]byte, error) {
	w := p.g.w
	if following := w.following; following != nil {
		w.following = nil
		defer following()
	}
	w.planning.Lock()
	defer w.planning.Unlock()
	w.plans++
	if w.ending != nil {
		w.ending()
		w.ending = nil
	}
	task := plans.Task{Index: w.plans, Kind: kind, Payload: payload}
	task.Grant = grant(func(id sheep.VDIID) bool { return w.frozen[id] })
	task.Freeze = func(_ context.Context, ids ...sheep.VDIID) error {
		w.mu.Lock()
		defer w.mu.Unlock()
		for _, id := range ids {
			w.frozen[id] = true
		}
		return nil
	}
	task.Commit = func(context.Context, string) error { task.Committed = true; return nil }
	executor := p.g
	for {
		ctx, cancel := context.WithCancel(ctx)
		result, changes, err := executor.ops.Execute(ctx, task)
		cancel()
		if errors.Is(err, errCrash) || w.crashed() || w.repeat {
			w.recover()
			w.repeat = false
			task.Retry = true
			task.Frozen = slices.Collect(maps.Keys(w.frozen))
			executor = w.gateways[len(w.gateways)-1]
			continue
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		clear(w.frozen)
		for _, c := range changes {
			if c.Drop {
				delete(w.table, c.VDI.ID)
			} else {
				w.table[c.VDI.ID] = c.VDI
			}
		}
		return result, err
	}
}

func (w *world) crashed() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.failAt != 0 && w.calls >= w.failAt
}

// recover ends the failures; what was applied stays.
func (w *world) recover() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.failAt = 0
	switch {
	case w.announced != nil:
		maps.Copy(w.table, w.announced)
	case w.restart && w.later > 0:
		w.announceAt = w.calls + w.later
	case w.restart:
		w.announce()
		w.announced = maps.Clone(w.table)
	}
}

// announce puts what the inodes say into the table. The caller holds mu.
func (w *world) announce() {
	w.announceAt = 0
	for id, o := range w.objects {
		if id.Kind() != sheep.KindInode {
			continue
		}
		b := make([]byte, proto.InodeHeaderSize)
		o.read(b, 0)
		h, err := proto.DecodeInodeHeader(b)
		if err != nil {
			w.t.Fatal(err)
		}
		policy, err := sheep.PolicyFromWire(h.Copies, h.CopyPolicy)
		if err != nil {
			w.t.Fatal(err)
		}
		w.table[id.VDI()] = sheep.VDI{
			ID: id.VDI(), Name: h.Name, SnapID: h.SnapID, Parent: h.Parent, Policy: policy, BlockShift: h.BlockShift,
			Hyper: h.StorePolicy != 0, Snapshot: h.SnapTime != 0, Deleted: h.Name == "", Reclaiming: h.Reclaiming(), Labels: h.Labels(),
		}
	}
}

// clone returns an independent world with the same contents.
func (w *world) clone(t testing.TB) *world {
	c := newWorld(t, len(w.gateways))
	for id, o := range w.objects {
		c.objects[id] = maps.Clone(o)
	}
	c.table, c.locks = maps.Clone(w.table), maps.Clone(w.locks)
	for id, g := range w.owner {
		c.owner[id] = c.gateways[slices.Index(w.gateways, g)]
	}
	c.defaults, c.now, c.plans = w.defaults, w.now, w.plans
	return c
}

// same reports how two worlds differ, "" if they do not.
func (w *world) same(o *world) string {
	for id, v := range w.table {
		if o.table[id] != v {
			return fmt.Sprintf("VDI %v: %+v and %+v", id, v, o.table[id])
		}
	}
	if len(w.table) != len(o.table) {
		return "numbers of VDIs"
	}
	for id, a := range w.objects {
		b, ok := o.objects[id]
		if !ok {
			return fmt.Sprintf("object %v exists in the first only", id)
		}
		for n, page := range a {
			other := b[n]
			if other == nil {
				other = &[pageSize]byte{}
			}
			for i := range page {
				random := id.Kind() == sheep.KindInode && n == 0 && i >= proto.DiskOffset && i < proto.EmptiedOffset // of a new disk's id
				if page[i] != other[i] && !random {
					return fmt.Sprintf("byte %d of object %v: %d and %d", int(n)*pageSize+i, id, page[i], other[i])
				}
			}
		}
		if len(a) != len(b) {
			return fmt.Sprintf("pages of object %v", id)
		}
	}
	for id := range o.objects {
		if _, ok := w.objects[id]; !ok {
			return fmt.Sprintf("object %v exists in the second only", id)
		}
	}
	return ""
}

// What clients do, as QEMU does it.

func (g *gateway) create(name string, size uint64) sheep.VDI {
	return g.must(g.ops.Create(context.Background(), sheep.Client{}, name, proto.VDIBody{Size: size}))
}

func (g *gateway) snapshot(head sheep.VDI, tag string) sheep.VDI {
	g.w.t.Helper()
	label := proto.Label(tag)
	g.try(g.writeInode(head.ID, 256, label[:]))
	size := g.header(head.ID).Size
	return g.must(g.ops.Create(context.Background(), sheep.Client{}, head.Name, proto.VDIBody{Size: size, Base: head.ID, SnapID: 1}))
}

func (g *gateway) cloneOf(name string, base sheep.VDIID) sheep.VDI {
	g.w.t.Helper()
	return g.must(g.ops.Create(context.Background(), sheep.Client{}, name, proto.VDIBody{Size: g.header(base).Size, Base: base}))
}

func (g *gateway) must(v sheep.VDI, err error) sheep.VDI {
	g.w.t.Helper()
	g.try(err)
	return v
}

func (g *gateway) try(err error) {
	g.w.t.Helper()
	if err != nil {
		g.w.t.Fatal(err)
	}
}

func (g *gateway) writeInode(id sheep.VDIID, off uint32, p []byte) error {
	return g.guard.Write(context.Background(), sheep.Ref{ID: sheep.InodeObject(id)}, &sheep.Write{Off: off, Data: p, Durable: true})
}

func (g *gateway) readInode(id sheep.VDIID, off uint32, n int) []byte {
	g.w.t.Helper()
	p := make([]byte, n)
	g.try(g.guard.Read(context.Background(), sheep.Ref{ID: sheep.InodeObject(id)}, p, off))
	return p
}

func (g *gateway) header(id sheep.VDIID) proto.InodeHeader {
	g.w.t.Helper()
	h, err := proto.DecodeInodeHeader(g.readInode(id, 0, proto.InodeHeaderSize))
	g.try(err)
	return h
}

func (g *gateway) slot(id sheep.VDIID, i uint32) sheep.VDIID {
	g.w.t.Helper()
	return sheep.VDIID(binary.LittleEndian.Uint32(g.readInode(id, proto.MapOffset+4*i, 4)))
}

func (g *gateway) setSlot(id sheep.VDIID, i uint32, owner sheep.VDIID) error {
	return g.writeInode(id, proto.MapOffset+4*i, binary.LittleEndian.AppendUint32(nil, uint32(owner)))
}

// gref returns generation and count of slot i.
func (g *gateway) gref(id sheep.VDIID, i uint32) [2]int32 {
	g.w.t.Helper()
	return pair(g.readInode(id, proto.GRefOffset+8*i, 8))
}

func pair(b []byte) [2]int32 {
	return [2]int32{int32(binary.LittleEndian.Uint32(b)), int32(binary.LittleEndian.Uint32(b[4:]))}
}

// ledger returns the first counters of the ledger of a data object, or nil.
func (w *world) ledger(id sheep.VDIID, i uint32) []int32 {
	o, ok := w.objects[sheep.DataObject(id, i).Ledger()]
	if !ok {
		return nil
	}
	b := make([]byte, 16)
	o.read(b, 0)
	a, c := pair(b), pair(b[8:])
	return []int32{a[0], a[1], c[0], c[1]}
}

// store writes stamp at the start of block i as QEMU writes: in place, as a new
// object, or as a copy of another VDI's object.
func (g *gateway) store(id sheep.VDIID, i uint32, stamp uint64) error {
	ctx := context.Background()
	p := make([]byte, 4)
	if err := g.guard.Read(ctx, sheep.Ref{ID: sheep.InodeObject(id)}, p, proto.MapOffset+4*i); err != nil {
		return err
	}
	owner := sheep.VDIID(binary.LittleEndian.Uint32(p))
	w := sheep.Write{Off: 8 * uint32(stamp%7), Data: binary.LittleEndian.AppendUint64(nil, stamp), Create: owner != id}
	if owner != 0 && owner != id {
		w.From = &sheep.Ref{ID: sheep.DataObject(owner, i)}
	}
	if err := g.guard.Write(ctx, sheep.Ref{ID: sheep.DataObject(id, i)}, &w); err != nil || owner == id {
		return err
	}
	return g.setSlot(id, i, id)
}

// load returns what block i holds, as store writes it.
func (g *gateway) load(id sheep.VDIID, i uint32) (block [64]byte, err error) {
	owner := g.slot(id, i)
	if owner == 0 {
		return block, nil
	}
	err = g.guard.Read(context.Background(), sheep.Ref{ID: sheep.DataObject(owner, i)}, block[:], 0)
	return block, err
}

// objectsOf returns the objects of a kind.
func (w *world) objectsOf(k sheep.Kind) []sheep.ObjectID {
	w.mu.Lock()
	defer w.mu.Unlock()
	var ids []sheep.ObjectID
	for id := range w.objects {
		if id.Kind() == k {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// leaks returns what a sweep finds.
func (w *world) leaks() []sheep.ObjectID {
	w.t.Helper()
	s := sharing.NewSweep()
	for _, v := range w.VDIs() {
		if err := s.Add(context.Background(), w.gateways[0], v); err != nil {
			w.t.Fatal(err)
		}
	}
	return slices.Sorted(s.All(maps.Keys(w.objects)))
}
