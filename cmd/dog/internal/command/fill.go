package command

import (
	"context"
	"iter"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/units"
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
}

// createFilled creates a VDI and fills it. The VDI has a mark until it is complete. So if the
// command is broken off, the same command goes on with it, and keeps what is there.
func (s *session) createFilled(ctx context.Context, name string, body proto.VDIBody, f filling) (sheep.VDIID, error) {
	id, err := s.NewVDI(ctx, name, body)
	switch {
	case f.n == 0:
	case err == nil:
		if err := s.writeHeader(ctx, id, proto.FillOffset, proto.FillMark(f.from)); err != nil {
			return 0, also(err, "The VDI %s exists, but its objects do not: delete it", name)
		}
	case remote.Result(err) == proto.ResultVDIExists:
		if h, e := s.open(ctx, name, remote.Version{}); e == nil && h.Filling(f.from) && h.Size == body.Size && h.Parent == body.Base {
			id, err = h.VDI, nil
		}
	}
	if err != nil {
		return 0, failed(err, "Failed to create VDI %s: %s", name, remote.Text(err))
	}
	if f.n == 0 {
		return id, nil
	}
	if err := s.fillRest(ctx, name, id, f); err != nil {
		return 0, also(err, "The VDI %s exists, but not all of its objects do: repeat the command, or delete it", name)
	}
	return id, nil
}

// fillRest creates the objects that a VDI with the mark of f lacks, and clears the mark.
func (s *session) fillRest(ctx context.Context, name string, id sheep.VDIID, f filling) error {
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
		return fail(ExitFailure, "Another command has created %s meanwhile", name)
	}
	present, err := s.allocated(ctx, h)
	if err != nil {
		return err
	}
	present = slices.DeleteFunc(present, func(e proto.BTreeEntry) bool { return e.VDI != id })
	lacking := func(yield func(uint32) bool) {
		f.indexes(func(i uint32) bool { return present.Owner(i) == id || yield(i) })
	}
	if err := s.fill(ctx, h, lacking, f.n-min(f.n, uint64(len(present))), f.source); err != nil {
		return err
	}
	return s.writeHeader(ctx, id, proto.FillOffset, make([]byte, len(proto.FillMark(0))))
}

// writeHeader writes p at offset off of the inode of a VDI.
func (s *session) writeHeader(ctx context.Context, id sheep.VDIID, off uint32, p []byte) error {
	if err := s.Write(ctx, sheep.InodeObject(id), p, off, 0); err != nil {
		return failed(err, "Failed to write object %v: %s", sheep.InodeObject(id), remote.Text(err))
	}
	return nil
}

// fill creates the n data objects with the given indexes and enters them into the map
// of the VDI. Each is a copy of the object that source returns, or empty if that is 0.
//
// An object exists before the map names it. After an interrupt fill starts no more
// objects, but still enters the finished ones, so that none leaks.
func (s *session) fill(ctx context.Context, h *proto.InodeHeader, indexes iter.Seq[uint32], n uint64, source func(uint32) sheep.ObjectID) error {
	bar := s.newProgress(s.out, s.app.env.StdoutWidth, n<<h.BlockShift, units.Human)
	defer bar.finish()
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

func (s *session) fillBatch(ctx context.Context, h *proto.InodeHeader, batch []uint32, bar *progress, source func(uint32) sheep.ObjectID) error {
	requests := context.WithoutCancel(ctx)
	made := &mapWriter{s: s, vdi: h.VDI, hyper: h.Hyper()}
	var failure error
	create := func(i uint32) error {
		return s.Create(requests, sheep.DataObject(h.VDI, i), source(i), nil, 0, 0)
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
			failure = failed(err, "Failed to write object %v: %s", sheep.DataObject(h.VDI, batch[i]), remote.Text(err))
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
		m.err = failed(err, "Failed to write object %v: %s", sheep.InodeObject(m.vdi), remote.Text(err))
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
		return m.s.Host().Write(ctx, inbox, &sheep.Write{Data: leaf.Append(nil), Durable: true})
	}
	entries := make([]sheep.VDIID, m.count)
	for i := range entries {
		entries[i] = m.vdi
	}
	return m.s.WriteMap(ctx, m.vdi, m.first, entries, 0)
}
