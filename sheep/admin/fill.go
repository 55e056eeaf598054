package admin

import (
	"context"
	"iter"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/order"
	"sheepdog/sheep/rpc/proto"
)

// fill creates fillWidth objects at once, in batches of fillBatch. It completes the
// map after each batch.
const (
	fillWidth = 8
	fillBatch = 128
)

// A filling is the work that a new VDI needs after its creation.
type filling struct {
	from    sheep.VDIID // the snapshot whose objects are copied, or 0
	indexes iter.Seq[uint32]
	n       uint64 // of the indexes
	source  func(uint32) sheep.ObjectID

	order     *order.Create // if not nil, creates the VDI instead of NEW_VDI
	exclusive bool          // only an incomplete VDI may exist already
	progress  Progress
}

// createFilled creates a VDI and fills it. The VDI has a mark until it is complete, so a second
// call continues an interrupted one.
func (s Volumes) createFilled(ctx context.Context, name string, body proto.VDIBody, f filling) (Volume, error) {
	id, err := s.newVDI(ctx, name, body, f)
	incomplete := f.n > 0
	switch {
	case err == nil && incomplete:
		if err := s.writeHeader(ctx, id, proto.FillOffset, proto.FillMark(f.from)); err != nil {
			return Volume{}, also(err, "The VDI %s exists, but its objects do not: delete it", name)
		}
	case CodeOf(err) == Exists:
		if h, e := s.open(ctx, name, remote.Version{}); e == nil && fits(h, body) && (f.order == nil || f.order.Labels == h.Labels() && f.order.Class == h.Class()) {
			if incomplete = f.n > 0 && h.Filling(f.from); incomplete || !f.exclusive && s.isFilled(ctx, h, f) {
				id, err = h.VDI, nil
			}
		}
	}
	if err != nil {
		return Volume{}, orderFailed(err, "Failed to create VDI %s", name)
	}
	v, err := s.describe(ctx, id) // now, so that no request can fail after the last change
	if err != nil || !incomplete {
		return v, err
	}
	own := Volumes{s.private()}
	defer own.end()
	if err := own.fillRest(ctx, name, id, f); err != nil {
		return Volume{}, also(err, "The VDI %s exists, but not all of its objects do: repeat the command, or delete it", name)
	}
	return v, nil
}

// newVDI creates a VDI. A repeated order succeeds, so newVDI looks first if the caller has to know.
func (s Volumes) newVDI(ctx context.Context, name string, body proto.VDIBody, f filling) (sheep.VDIID, error) {
	if f.order == nil {
		return s.rc.NewVDI(ctx, name, body)
	}
	if f.exclusive || f.n > 0 {
		if _, err := s.rc.Lookup(ctx, name, remote.Version{}); err == nil {
			return 0, sheep.ErrVDIExists
		}
	}
	return s.rc.Order(ctx, order.Order{Create: f.order})
}

// fits reports whether NEW_VDI with b may have created h.
func fits(h *proto.InodeHeader, b proto.VDIBody) bool {
	return h.Size == b.Size && h.Parent == b.Base && h.StorePolicy == b.StorePolicy &&
		(b.BlockShift == 0 || b.BlockShift == h.BlockShift) && (b.Copies == 0 || b.Copies == h.Copies && b.CopyPolicy == h.CopyPolicy)
}

// isFilled reports whether h needs no more work for f. A VDI lacks its mark right after its
// creation, so only its objects prove that.
func (s Volumes) isFilled(ctx context.Context, h *proto.InodeHeader, f filling) bool {
	if h.Incomplete() || f.n == 0 {
		return !h.Incomplete()
	}
	entries, err := s.rc.Allocated(ctx, h)
	if err != nil {
		return false
	}
	for i := range f.indexes {
		if entries.Owner(i) != h.VDI {
			return false
		}
	}
	return true
}

// fillRest creates the objects that a VDI with the mark of f lacks, and clears the mark.
func (s Volumes) fillRest(ctx context.Context, name string, id sheep.VDIID, f filling) error {
	release, err := s.lock(ctx, name, remote.Version{}, false) // fill would overwrite a client's data
	if err != nil {
		return err
	}
	defer release()
	h, err := s.header(ctx, id)
	if err != nil {
		return err
	}
	if !h.Filling(f.from) {
		return Refuse(Failed, "Another command has created %s meanwhile", name)
	}
	present, err := s.allocated(ctx, h)
	if err != nil {
		return err
	}
	present = slices.DeleteFunc(present, func(e proto.BTreeEntry) bool { return e.VDI != id })
	lacking := func(yield func(uint32) bool) {
		f.indexes(func(i uint32) bool { return present.Owner(i) == id || yield(i) })
	}
	if err := s.fill(ctx, h, lacking, f.progress.meter((f.n-min(f.n, uint64(len(present))))<<h.BlockShift), f.source); err != nil {
		return err
	}
	return s.writeHeader(ctx, id, proto.FillOffset, make([]byte, len(proto.FillMark(0))))
}

// fill creates the data objects with the given indexes and enters them into the map
// of the VDI. Each is a copy of the object that source returns, or empty if that is 0.
//
// An object exists before the map names it. After an interrupt fill starts no more
// objects, but still enters the finished ones, so that none leaks.
func (s Volumes) fill(ctx context.Context, h *proto.InodeHeader, indexes iter.Seq[uint32], bar *meter, source func(uint32) sheep.ObjectID) error {
	batch := make([]uint32, 0, fillBatch)
	for i := range indexes {
		if batch = append(batch, i); len(batch) < fillBatch {
			continue
		}
		if err := s.fillBatch(ctx, h, batch, bar, source); err != nil {
			return err
		}
		batch = batch[:0]
	}
	if len(batch) == 0 {
		return nil
	}
	return s.fillBatch(ctx, h, batch, bar, source)
}

func (s Volumes) fillBatch(ctx context.Context, h *proto.InodeHeader, batch []uint32, bar *meter, source func(uint32) sheep.ObjectID) error {
	requests := context.WithoutCancel(ctx)
	made := &mapWriter{s: s.session, vdi: h.VDI, hyper: h.Hyper()}
	var failure error
	create := func(i uint32) error {
		return s.rc.Create(requests, sheep.DataObject(h.VDI, i), source(i), nil, 0, 0)
	}
	untilInterrupt := func(yield func(uint32) bool) {
		for _, index := range batch {
			if ctx.Err() != nil || !yield(index) {
				return
			}
		}
	}
	i := 0
	for err := range remote.Ordered(untilInterrupt, fillWidth, create) {
		switch {
		case err == nil:
			made.add(requests, batch[i])
			bar.add(1 << h.BlockShift)
		case failure == nil:
			failure = writeFailed(sheep.DataObject(h.VDI, batch[i]), err)
		}
		i++
	}
	made.flush(requests)
	switch {
	case failure != nil:
		return failure
	case made.err != nil:
		return made.err
	case i < len(batch):
		return interrupted()
	}
	return nil
}

// countUp yields the numbers below n.
func countUp(n uint64) iter.Seq[uint32] {
	return func(yield func(uint32) bool) {
		for i := uint64(0); i < n && yield(uint32(i)); i++ {
		}
	}
}

// A mapWriter enters new objects into the map of their VDI. It sends one request for
// each run of consecutive indexes.
type mapWriter struct {
	s     *session
	vdi   sheep.VDIID
	hyper bool

	first, count uint32 // the run that is not yet written
	err          error  // of the first write that failed
}

// maxRun bounds the indexes of one run.
const maxRun = 64

// add queues the index of an object that exists. It may write the previous run.
func (m *mapWriter) add(ctx context.Context, index uint32) {
	if m.count > 0 && (index != m.first+m.count || m.count == maxRun) {
		m.flush(ctx)
	}
	if m.count == 0 {
		m.first = index
	}
	m.count++
}

// flush writes the pending run, and keeps the first error in m.err.
func (m *mapWriter) flush(ctx context.Context) {
	if m.count == 0 {
		return
	}
	if err := m.write(ctx); err != nil && m.err == nil {
		m.err = writeFailed(sheep.InodeObject(m.vdi), err)
	}
	m.count = 0
}

func (m *mapWriter) write(ctx context.Context) error {
	if m.hyper {
		leaf := proto.BTreeNode{Depth: proto.BTreeLeafDepth}
		for i := range m.count {
			leaf.Entries = append(leaf.Entries, proto.BTreeEntry{Index: m.first + i, VDI: m.vdi})
		}
		inbox := sheep.Ref{ID: sheep.BTreeObject(m.vdi, proto.BTreeInbox)}
		return m.s.rc.Host().Write(ctx, inbox, &sheep.Write{Data: leaf.Append(nil), Durable: true})
	}
	entries := make([]sheep.VDIID, m.count)
	for i := range entries {
		entries[i] = m.vdi
	}
	return m.s.rc.WriteMap(ctx, m.vdi, m.first, entries, 0)
}
