package nbd

import (
	"encoding/binary"

	"sheepdog/sheep/base/block"
	"sheepdog/sheep/rpc/wire"
)

// A header precedes every request. Integers are big-endian.
//
//	offset  size  field
//	     0     4  magic; another one if the header is extended
//	     4     2  flags
//	     6     2  command
//	     8     8  cookie, echoed by the reply
//	    16     8  offset
//	    24     4  length; a write is followed by so many bytes
//
// In an extended header the length has 8 bytes. With the flag cmdPayload it is that of
// a payload that follows. Every write has one, also without the flag: QEMU 11 forgets it.
type header struct {
	flags    uint16
	cmd      uint16
	cookie   uint64
	off      uint64
	length   uint64   // of the range
	payload  uint64   // bytes that follow the header
	contexts contexts // that a block status is asked for
}

// maxCompact is the longest range that fits a header that is not extended.
const maxCompact = 1<<32 - 1

// headerSize returns the size of the header of a request.
func (o *options) headerSize() int {
	if o.extended {
		return extendedSize
	}
	return requestHeaderSize
}

// decodeHeader decodes the headerSize bytes of b. It returns false if the magic
// is wrong.
func (o *options) decodeHeader(b []byte) (h header, ok bool) {
	magic := binary.BigEndian.Uint32(b)
	h = header{
		flags:    binary.BigEndian.Uint16(b[4:]),
		cmd:      binary.BigEndian.Uint16(b[6:]),
		cookie:   binary.BigEndian.Uint64(b[8:]),
		off:      binary.BigEndian.Uint64(b[16:]),
		contexts: o.contexts,
	}
	if o.extended {
		h.length, ok = binary.BigEndian.Uint64(b[24:]), magic == magicExtendedRequest
	} else {
		h.length, ok = uint64(binary.BigEndian.Uint32(b[24:])), magic == magicRequest
	}
	switch {
	case h.cmd == cmdWrite:
		h.payload = h.length
		if o.extended {
			h.flags &^= cmdPayload
		}
	case o.extended && h.flags&cmdPayload != 0:
		h.payload = h.length
	}
	return h, ok
}

// decodeStatusOf decodes the payload of a block status request: the length of the
// range in 8 bytes, then the numbers of the contexts that the client wants of those
// it has chosen, 4 bytes each. If anything is wrong h keeps the flag cmdPayload, for
// which check refuses it.
func (h *header) decodeStatusOf(b []byte) {
	var wanted contexts
	for list := b[8:]; len(list) > 0; list = list[4:] {
		id := binary.BigEndian.Uint32(list)
		if id == 0 || id > uint32(len(allContexts)) || h.contexts&^wanted&(1<<(id-1)) == 0 {
			return // unknown, not chosen, or named twice
		}
		wanted |= 1 << (id - 1)
	}
	h.length, h.contexts = binary.BigEndian.Uint64(b), wanted
	h.flags &^= cmdPayload
}

// A request lives from its header until its reply has left. It is pooled together with
// its scratch memory; buf has its own pool.
type request struct {
	header
	c      *conn
	cost   int64        // taken out of the budget
	span   *wire.Span   // of a change, or nil
	buf    *wire.Buffer // data of reads and writes, or nil
	onSent func(error)  // tells the DeliveryTracker that the reply has left; usually nil

	allocated bool // it has written zeroes that take space

	head    [extendedSize + 8]byte // the longest header of a reply, and an offset
	scratch []byte                 // what else a reply consists of
	pieces  [][]byte               // the reply

	extents []extent
	covered uint64   // bytes that extents describe
	limit   uint64   // bytes that they have to describe
	most    int      // number of extents to collect
	ended   contexts // whose first range is known, if the client wants no other
	collect func(length uint64, e block.Extent) bool
}

// An extent is a range with a state.
type extent struct {
	length uint64
	state  extentState
}

func newRequest() *request {
	r := &request{}
	r.collect = r.addExtent // bound once: a method value is an allocation
	return r
}

// send hands the reply to the writer. The caller must not touch r afterwards.
func (r *request) send() { r.c.out.Append(nil, r, r.pieces...) }

// Sent implements wire.Sent: it recycles the request and its memory.
func (r *request) Sent(err error) {
	c := r.c
	if r.onSent != nil {
		r.onSent(err)
		r.onSent = nil
	}
	c.srv.buffers.Put(r.buf)
	cost := r.cost
	r.c, r.span, r.buf, r.cost, r.allocated = nil, nil, nil, 0, false
	clear(r.pieces)
	r.pieces = r.pieces[:0]
	if cap(r.scratch) > keepScratch || len(r.extents) > maxChunks {
		r.scratch, r.extents = nil, nil // not what a pool should be full of
	}
	c.srv.requests.Put(r)
	c.unreserve(cost)
}

// check validates a header, and returns 0 or the error for the client. It leaves the range
// to checkRange, which may have to wait for the device.
func (c *conn) check(h header) errno {
	allowed := cmdFUA // valid everywhere, since we offer it
	switch h.cmd {
	case cmdRead:
		if c.opts.structured {
			allowed |= cmdDF
		}
		if h.length > uint64(c.srv.cfg.MaxRequest) {
			return nbdEOVERFLOW
		}
	case cmdWrite:
		if h.length > uint64(c.srv.cfg.MaxRequest) {
			return nbdEINVAL
		}
	case cmdWriteZeroes:
		allowed |= cmdNoHole | cmdFastZero
	case cmdTrim, cmdCache:
	case cmdBlockStatus:
		allowed |= cmdReqOne
		if h.contexts == 0 {
			return nbdEINVAL
		}
	case cmdFlush:
		if h.flags&^allowed != 0 || h.off != 0 || h.length != 0 {
			return nbdEINVAL
		}
		return 0
	default:
		return nbdEINVAL
	}
	switch {
	case h.flags&^allowed != 0:
		return nbdEINVAL
	case c.info.ReadOnly && h.writes():
		return nbdEPERM
	case h.length == 0:
		return nbdEINVAL
	}
	return 0
}

func (h header) writes() bool {
	return h.cmd == cmdWrite || h.cmd == cmdTrim || h.cmd == cmdWriteZeroes
}

// budgeted returns what a request takes out of the budget. It counts the whole size
// class of the buffer, since that is the memory in use.
func (h header) budgeted() int64 {
	switch h.cmd {
	case cmdRead, cmdWrite:
		return max(minCost, wire.BufferSize(int(h.length)))
	case cmdBlockStatus:
		if h.flags&cmdReqOne == 0 {
			return 48 * maxExtents // descriptors, collected and encoded
		}
	}
	return minCost
}
