package store

import (
	"sync/atomic"

	"sheepdog/sheep"
	"sheepdog/sheep/base/delta"
	"sheepdog/sheep/store/journal"
	"sheepdog/sheep/store/objfile"
)

// The journal turns scattered writes into sequential ones, at the price of writing them
// twice. A stream is sequential already, so its deferred writes are direct. A flush then
// costs a sync of the file, which pays only if many bytes lie between two flushes.
const (
	minStream  = 256 << 10 // bytes between two flushes
	maxReorder = 16        // a write of a stream may overtake so many others
)

// A stream follows the deferred writes to one object.
type stream struct {
	end     uint32 // of the last write
	flushes uint32 // the count of the object's VDI at that write
	run     uint32 // bytes in sequence since the last flush; stops beyond minStream
	long    bool   // the run before that flush went beyond minStream, or this one does
}

// next notes a write of n bytes at off, and reports whether it belongs to a stream.
func (s *stream) next(off, n, flushes uint32) bool {
	switch distance := max(off, s.end) - min(off, s.end); {
	case distance > maxReorder*n:
		s.run, s.long = 0, false
	case flushes != s.flushes:
		s.run, s.long = 0, s.run > minStream
	}
	s.end, s.flushes, s.run = off+n, flushes, min(s.run+n, minStream+1)
	s.long = s.long || s.run > minStream
	return s.long
}

// A vdiWrites is what the streams of one VDI share.
type vdiWrites struct {
	flushes atomic.Uint32 // of clients
	next    atomic.Uint64 // the object into which a stream is about to cross, or 0
}

// writesOf returns the state of vdi. VDIs share states; a foreign flush may keep a stream in
// the journal.
func (wr *writer) writesOf(vdi sheep.VDIID) *vdiWrites { return &wr.writes[int(vdi)%len(wr.writes)] }

// isDirect reports whether w bypasses the journal. The caller holds o.mu.
func (wr *writer) isDirect(o *object, w *sheep.Write) bool {
	switch {
	case len(w.Data) > journal.MaxData, w.Allocate: // no record reserves space
		return true
	case w.Durable, w.Zero != 0, o.id.Metadata():
		return false
	}
	vdi := wr.writesOf(o.id.VDI())
	flushes := vdi.flushes.Load()
	if w.Off < minStream && vdi.next.CompareAndSwap(uint64(o.id), 0) {
		o.stream = stream{flushes: flushes, long: true}
	}
	direct := o.stream.next(w.Off, w.Len(), flushes)
	if direct && w.Off+w.Len() == o.size {
		vdi.next.Store(uint64(o.id) + 1)
	}
	return direct
}

// When the process is killed, the page cache keeps its unsynced direct writes. The replay must
// not undo them with older records: if all nodes were killed, no flush could report that.
//
// So the parts of a deferred direct write that such records may cover are logged too. A record
// of a creation covers everything. The write then waits until a sync has retired that record.

// A footprint says which parts of an object a replay may overwrite.
type footprint struct {
	chunks   uint64 // bit i stands for the i-th 64th of the object
	creation uint64 // the record that makes the file anew, or 0
}

// chunkSize returns the bytes of a chunk of a file of size bytes.
func chunkSize(size uint32) uint32 { return (size-1)/64 + 1 }

func (o *object) chunkSize() uint32 { return chunkSize(o.size) }

// chunksOf returns the chunks of o that w touches.
func (o *object) chunksOf(w *sheep.Write) uint64 {
	return uint64(delta.ChunksOf(o.size, w.Off, w.Len()))
}

// replays reports whether a replay would apply the record seq of o.
func (sy *syncer) replays(o *object, seq uint64) bool {
	return seq > o.retired.Load() && seq >= sy.journal.Tail()
}

// logSynced tells the replay that the file of o durably has the records up to UpTo.
func (sy *syncer) logSynced(o *object, upTo uint64) (uint64, error) {
	seq, err := sy.journal.Append(&journal.Record{Kind: journal.Synced, ID: o.id, Arg: upTo})
	if err == nil {
		o.retired.Store(upTo) // a concurrent sync may lower it, which is safe
	}
	return seq, err
}

// noteLogged adds a write to the footprint, before its record is appended. The caller holds o.mu.
func (wr *writer) noteLogged(o *object, w *sheep.Write) {
	if !wr.syncer.replays(o, o.logged.Load()) {
		o.footprint.chunks = 0
	}
	o.footprint.chunks |= o.chunksOf(w)
}

// logOverlap logs the parts of a direct write that lie in the footprint. The caller holds o.mu,
// and has applied w.
func (wr *writer) logOverlap(o *object, w *sheep.Write) error {
	if !wr.syncer.replays(o, o.logged.Load()) {
		return nil
	}
	for pos, n := uint32(0), uint32(0); pos < w.Len(); pos += n {
		off := w.Off + pos
		n = min(w.Len()-pos, o.chunkSize()-off%o.chunkSize(), journal.MaxData)
		if o.footprint.chunks&(1<<(off/o.chunkSize())) == 0 {
			continue
		}
		r := journal.Record{Kind: journal.Zero, ID: o.id, Epoch: o.epoch, Off: off, Arg: uint64(n)}
		if w.Zero == 0 {
			r.Kind, r.Arg, r.Data = journal.Write, 0, w.Data[pos:pos+n]
		}
		seq, err := wr.journal.Append(&r)
		if err != nil {
			return err
		}
		o.assumeRecordsUpTo(seq)
	}
	return nil
}

// Left to the kernel, a stream waits in the page cache until its flush. The drive then idles while
// the client writes, and the client while the drive does. Every creation of an object also waits
// behind that backlog. So the store starts the write-back of a large write at once. The pages stay
// cached, which O_DIRECT would not do.

const (
	minWriteback  = 256 << 10 // bytes; smaller writes would cost the drive more requests than they save time
	maxWritebacks = 64        // that wait for their start
)

// A writeback is a range that the drive should begin to write.
type writeback struct {
	file   *objfile.File
	off, n int64
}

// startWriteback never waits, because the kernel blocks the call while the drive's queue is full.
func (wr *writer) startWriteback(f *objfile.File, w *sheep.Write) {
	if len(w.Data) < minWriteback {
		return
	}
	select {
	case wr.writebacks <- writeback{f, int64(w.Off), int64(len(w.Data))}:
	default: // the drive is busy already
	}
}

func (wr *writer) writebackLoop(stop <-chan struct{}) {
	for {
		select {
		case <-stop:
			return
		case w := <-wr.writebacks:
			_ = w.file.StartWriteback(w.off, w.n) // the file may be closed, and its sync reports a failure
		}
	}
}
