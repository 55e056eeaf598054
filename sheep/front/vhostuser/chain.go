package vhostuser

import (
	"fmt"
	"math"
)

// A descriptor names a buffer of a request, or a table of further descriptors.
//
//	offset  size  field
//	     0     8  guest address
//	     8     4  bytes
//	    12     2  flags
//	    14     2  index of the next descriptor
type descriptor struct {
	segment
	flags, next uint16
}

const descriptorSize = 16

// The flags of a descriptor: never renumber.
const (
	descNext     = 1
	descWritable = 2
	descIndirect = 4
)

// A segment is a range of guest addresses.
type segment struct{ addr, len uint64 }

// A chain is the server's copy of the descriptors of one request.
type chain struct {
	head               uint16 // index of the first descriptor
	readable, writable scatterList
	status             uint64 // guest address of the last writable byte, which writable lacks
}

// walk reads the chain that begins at c.head. It runs within memory.access.
func (c *chain) walk(mem *memory, table []byte) error {
	c.readable.reset()
	c.writable.reset()
	var indirect segment
	index := c.head
	for range maxQueueSize + 1 {
		d, err := readDescriptor(mem, table, indirect, index)
		switch {
		case err != nil:
			return err
		case d.flags&descIndirect != 0 && (indirect.len != 0 || d.len == 0):
			return fmt.Errorf("%w: an indirect table is nested or empty", errRing)
		case d.flags&descIndirect != 0:
			indirect, index = d.segment, 0
			continue
		case d.flags&descWritable != 0:
			c.writable.add(d.segment)
		default:
			c.readable.add(d.segment)
		}
		if d.flags&descNext == 0 {
			return c.splitStatus()
		}
		index = d.next
	}
	return fmt.Errorf("%w: the chain of descriptor %d does not end", errRing, c.head)
}

// readDescriptor reads from the indirect table, or from table if indirect is empty.
func readDescriptor(mem *memory, table []byte, indirect segment, index uint16) (d descriptor, err error) {
	var b [descriptorSize]byte
	switch off := uint64(index) * descriptorSize; {
	case indirect.len == 0 && off < uint64(len(table)):
		copy(b[:], table[off:])
	case off+descriptorSize <= indirect.len:
		err = mem.read(b[:], indirect.addr+off)
	default:
		err = fmt.Errorf("%w: descriptor %d is outside its table", errRing, index)
	}
	return descriptor{segment{le.Uint64(b[:]), uint64(le.Uint32(b[8:]))}, le.Uint16(b[12:]), le.Uint16(b[14:])}, err
}

func (c *chain) splitStatus() error {
	w := &c.writable
	if w.len == 0 || w.len+c.readable.len > math.MaxUint32 {
		return fmt.Errorf("%w: a request of %d readable and %d writable bytes", errRing, c.readable.len, w.len)
	}
	last := &w.segments[len(w.segments)-1]
	last.len--
	w.len--
	c.status = last.addr + last.len
	return nil
}

// A scatterList is a stream of bytes in guest memory. A driver may cut it anywhere.
type scatterList struct {
	segments []segment
	first    int    // the segments before it are consumed
	len      uint64 // bytes that are left
}

func (l *scatterList) reset() { *l = scatterList{segments: l.segments[:0]} }

func (l *scatterList) add(s segment) {
	if s.len > 0 {
		l.segments = append(l.segments, s)
		l.len += s.len
	}
}

// read fills p with the next bytes.
func (l *scatterList) read(mem *memory, p []byte) error { return l.consume(mem, p, (*memory).read) }

// write puts p into the next bytes.
func (l *scatterList) write(mem *memory, p []byte) error { return l.consume(mem, p, (*memory).write) }

func (l *scatterList) consume(mem *memory, p []byte, transfer func(*memory, []byte, uint64) error) error {
	if uint64(len(p)) > l.len {
		return fmt.Errorf("%w: its buffers lack %d bytes", errRequest, uint64(len(p))-l.len)
	}
	return mem.access(func() error {
		for len(p) > 0 {
			s := &l.segments[l.first]
			n := min(s.len, uint64(len(p)))
			if err := transfer(mem, p[:n], s.addr); err != nil {
				return err
			}
			p, l.len, *s = p[n:], l.len-n, segment{s.addr + n, s.len - n}
			if s.len == 0 {
				l.first++
			}
		}
		return nil
	})
}
