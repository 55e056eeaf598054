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

// flushCounts counts the flushes of clients. VDIs share counters; a foreign flush may keep a
// stream in the journal.
type flushCounts [251]atomic.Uint32

func (c *flushCounts) of(vdi sheep.VDIID) *atomic.Uint32 { return &c[int(vdi)%len(c)] }

// isDirect reports whether w bypasses the journal. The caller holds o.mu.
func (d *Disks) isDirect(o *object, w *sheep.Write) bool {
	switch {
	case len(w.Data) > journal.MaxData, w.Allocate: // no record reserves space
		return true
	case w.Durable, w.Zero != 0, o.id.Metadata():
		return false
	}
	return o.stream.next(w.Off, w.Len(), d.flushes.of(o.id.VDI()).Load())
}
