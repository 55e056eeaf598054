package store

import (
	"sync/atomic"

	"sheepdog/sheep"
	"sheepdog/sheep/store/journal"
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
func (d *Disks) writesOf(vdi sheep.VDIID) *vdiWrites { return &d.writes[int(vdi)%len(d.writes)] }

// isDirect reports whether w bypasses the journal. The caller holds o.mu.
func (d *Disks) isDirect(o *object, w *sheep.Write) bool {
	switch {
	case len(w.Data) > journal.MaxData, w.Allocate: // no record reserves space
		return true
	case w.Durable, w.Zero != 0, o.id.Metadata():
		return false
	}
	vdi := d.writesOf(o.id.VDI())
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
