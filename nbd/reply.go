package nbd

import (
	"encoding/binary"
	"errors"
	"net"
)

// done makes the reply to a request that has succeeded and is not answered with data.
func (r *request) done() {
	if !r.c.opts.extended {
		r.simple(0)
		return
	}
	r.pieces = append(r.pieces[:0], r.appendChunk(r.head[:0], chunkDone, chunkNone, 0))
}

// simple makes a simple reply without data.
//
//	offset  size  field
//	     0     4  magic
//	     4     4  error
//	     8     8  cookie
func (r *request) simple(no errno) {
	b := binary.BigEndian.AppendUint32(r.head[:0], magicReply)
	b = binary.BigEndian.AppendUint32(b, uint32(no))
	r.pieces = append(r.pieces[:0], binary.BigEndian.AppendUint64(b, r.cookie))
}

// appendChunk appends the head of a chunk with n bytes of content.
//
//	offset  size  field
//	     0     4  magic
//	     4     2  flags
//	     6     2  type
//	     8     8  cookie
//	    16     4  length of the content that follows
//
// If headers are extended the magic is another one, and behind the cookie are the
// offset of the request and the length, 8 bytes each.
func (r *request) appendChunk(b []byte, flags, typ uint16, n int) []byte {
	magic, extended := magicStructured, r.c.opts.extended
	if extended {
		magic = magicExtendedReply
	}
	b = binary.BigEndian.AppendUint32(b, magic)
	b = binary.BigEndian.AppendUint16(b, flags)
	b = binary.BigEndian.AppendUint16(b, typ)
	b = binary.BigEndian.AppendUint64(b, r.cookie)
	if extended {
		b = binary.BigEndian.AppendUint64(b, r.off)
		return binary.BigEndian.AppendUint64(b, uint64(n))
	}
	return binary.BigEndian.AppendUint32(b, uint32(n))
}

// data makes a structured reply of one chunk: the offset, then the buffer.
func (r *request) data() {
	b := r.appendChunk(r.head[:0], chunkDone, chunkOffsetData, 8+len(r.buf.B))
	r.pieces = append(r.pieces[:0], binary.BigEndian.AppendUint64(b, r.off), r.buf.B)
}

// chunks makes a structured reply to a read of which some extents are zero. The
// data is in the buffer at its place. A hole is its offset and its length.
func (r *request) chunks(list []extent) {
	b := r.scratch[:0]
	if need := len(list) * (extendedSize + 12); cap(b) < need {
		b = make([]byte, 0, need) // pieces point into it: it must not move
	}
	r.pieces = r.pieces[:0]
	p, off := r.buf.B, r.off
	for i, e := range list {
		var flags uint16
		if i == len(list)-1 {
			flags = chunkDone
		}
		from := len(b)
		if e.state != 0 {
			b = r.appendChunk(b, flags, chunkOffsetHole, 12)
			b = binary.BigEndian.AppendUint64(b, off)
			b = binary.BigEndian.AppendUint32(b, uint32(e.length))
			r.pieces = append(r.pieces, b[from:])
		} else {
			b = r.appendChunk(b, flags, chunkOffsetData, 8+int(e.length))
			b = binary.BigEndian.AppendUint64(b, off)
			r.pieces = append(r.pieces, b[from:], p[:e.length])
		}
		p, off = p[e.length:], off+e.length
	}
	r.scratch = b
}

// status makes a block status reply of the collected extents: for each context
// a chunk with its number and the pairs of length and status. In extended chunks
// the number of pairs is in front of them, and their integers have 8 bytes.
func (r *request) status() {
	b := r.scratch[:0]
	chosen := r.contexts
	typ := chunkBlockStatus
	if r.c.opts.extended {
		typ = chunkBlockStatusExt
	}
	for i, m := range allContexts {
		if chosen&(1<<i) == 0 {
			continue
		}
		var flags uint16
		if chosen>>(i+1) == 0 {
			flags = chunkDone
		}
		b = r.appendChunk(b, flags, typ, 0)
		from := len(b)
		b = binary.BigEndian.AppendUint32(b, uint32(i+1))
		if r.c.opts.extended {
			b = binary.BigEndian.AppendUint32(b, 0)
		}
		b = r.appendExtents(b, m.status)
		n := len(b) - from
		binary.BigEndian.PutUint32(b[from-4:], uint32(n)) // the low half, if it has 8 bytes
		if r.c.opts.extended {
			binary.BigEndian.PutUint32(b[from+4:], uint32((n-8)/16))
		}
	}
	r.scratch = b
	r.pieces = append(r.pieces[:0], b)
}

// appendExtents appends length and status of consecutive ranges, only the first
// if the client wants one.
func (r *request) appendExtents(b []byte, status func(extentState) uint32) []byte {
	for i := 0; i < len(r.extents); {
		length, s := uint64(0), status(r.extents[i].state)
		for ; i < len(r.extents) && status(r.extents[i].state) == s; i++ {
			length += r.extents[i].length
		}
		if r.c.opts.extended {
			b = binary.BigEndian.AppendUint64(b, length)
			b = binary.BigEndian.AppendUint64(b, uint64(s))
		} else {
			b = binary.BigEndian.AppendUint32(b, uint32(length))
			b = binary.BigEndian.AppendUint32(b, s)
		}
		if r.flags&cmdReqOne != 0 {
			break
		}
	}
	return b
}

// failed makes the reply for an error of the device. ESHUTDOWN ends the connection
// instead, so that the client repeats the request on the next one. An abandoned request
// gets no reply, and the connection stays for the others.
func (r *request) failed(err error) {
	c := r.c
	if errors.Is(err, errGone) || r.isLong() && c.presence.long.Err() != nil {
		r.pieces = r.pieces[:0]
		return
	}
	no := errnoOf(err)
	if no == nbdESHUTDOWN {
		if c.mayLog() {
			c.log.Info("the server ends an nbd connection, so that its client repeats a request", "command", r.cmd, "err", err)
		}
		c.out.Fail(net.ErrClosed) // sending r now only recycles it
	}
	if no == nbdEIO && c.mayLog() {
		c.log.Error("nbd request failed", "command", r.cmd, "offset", r.off, "length", r.length, "err", err)
	}
	r.fail(no, err.Error())
}

// fail makes an error reply: the number, the length of the text, the text.
func (r *request) fail(no errno, why string) {
	c := r.c
	c.srv.buffers.Put(r.buf)
	r.buf = nil
	if !c.opts.structured {
		r.simple(no)
		return
	}
	why = why[:min(len(why), 512)]
	b := r.appendChunk(r.scratch[:0], chunkDone, chunkError, 6+len(why))
	b = binary.BigEndian.AppendUint32(b, uint32(no))
	b = binary.BigEndian.AppendUint16(b, uint16(len(why)))
	r.scratch = append(b, why...)
	r.pieces = append(r.pieces[:0], r.scratch)
}
