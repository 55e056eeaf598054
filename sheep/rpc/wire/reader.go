package wire

import (
	"io"
	"os"
	"syscall"
)

// LargePayload is the size from which payloads are neither copied nor batched.
const LargePayload = 64 << 10

// readSize is the size of a Reader's buffer.
const readSize = 128 << 10

// A Reader reads messages from a stream through one buffer. It belongs to one goroutine.
// While it waits on a plain socket it gives the buffer back, so idle connections cost
// almost no memory.
type Reader struct {
	src     io.Reader
	raw     syscall.RawConn // of src, or nil
	try     func(fd uintptr) bool
	buffers *Buffers
	meter   meter

	lent *Buffer // may be nil while nothing is buffered
	r, w int     // lent.B[r:w] is read from src and not yet consumed

	n   int   // of try
	err error // of try
}

// NewReader returns a reader of src that borrows its buffer from buffers.
func NewReader(src io.Reader, buffers *Buffers) *Reader {
	r := &Reader{buffers: buffers}
	r.try = r.tryRead
	r.SetSource(src)
	return r
}

// SetSource makes the Reader go on with src after the bytes that it has buffered.
func (r *Reader) SetSource(src io.Reader) { r.src, r.raw = src, rawConn(src) }

// rawConn returns the descriptor of conn, or nil if it has none, as with TLS.
func rawConn(conn io.Reader) syscall.RawConn {
	if in, ok := conn.(*Intake); ok {
		conn = in.Conn
	}
	if sc, ok := conn.(syscall.Conn); ok {
		if raw, err := sc.SyscallConn(); err == nil {
			return raw
		}
	}
	return nil
}

// Close gives the buffer back. The source stays open.
func (r *Reader) Close() {
	r.buffers.Put(r.lent)
	r.lent, r.r, r.w = nil, 0, 0
}

// Buffered returns the number of bytes that can be had without reading from
// the source.
func (r *Reader) Buffered() int { return r.w - r.r }

// Peek returns the next n bytes without consuming them, reading from the
// source as needed. They are valid until the next call but Consume. It returns
// io.EOF if the source ends before the first of them, io.ErrUnexpectedEOF if it
// ends after it. n is at most LargePayload.
func (r *Reader) Peek(n int) ([]byte, error) {
	if err := r.need(n); err != nil {
		return nil, err
	}
	return r.lent.B[r.r : r.r+n], nil
}

// Next is Peek followed by Consume.
func (r *Reader) Next(n int) ([]byte, error) {
	p, err := r.Peek(n)
	r.Consume(len(p))
	return p, err
}

// Consume drops n bytes that a Peek returned.
func (r *Reader) Consume(n int) { r.r += n }

// ReadFull fills p. The part of a large payload that is not yet in the buffer
// goes straight from the source to p.
func (r *Reader) ReadFull(p []byte) error {
	if len(p) > r.Buffered() {
		r.meter.size.Store(int64(len(p)))
		defer r.meter.size.Store(0)
	}
	large := len(p) >= LargePayload
	for {
		if r.Buffered() > 0 {
			n := copy(p, r.lent.B[r.r:r.w])
			r.r += n
			p = p[n:]
		}
		if len(p) == 0 {
			return nil
		}
		if large {
			return r.readDirect(p)
		}
		if err := r.need(1); err != nil {
			return unexpected(err)
		}
	}
}

// readDirect fills p from the source.
func (r *Reader) readDirect(p []byte) error {
	for len(p) > 0 {
		n, err := io.ReadAtLeast(r.src, p, 1)
		if err != nil {
			return unexpected(err)
		}
		r.meter.moved.Add(int64(n))
		p = p[n:]
	}
	return nil
}

// Blocked reports whether ReadFull or Skip waits for the other side. Any goroutine may
// call it.
func (r *Reader) Blocked() bool { return r.meter.size.Load() > 0 }

// Skip reads n bytes and forgets them.
func (r *Reader) Skip(n int64) error {
	r.meter.size.Store(n)
	defer r.meter.size.Store(0)
	for n > 0 {
		if err := r.need(1); err != nil {
			return unexpected(err)
		}
		k := min(n, int64(r.Buffered()))
		r.r += int(k)
		n -= k
	}
	return nil
}

// need reads until n bytes are buffered.
func (r *Reader) need(n int) error {
	if r.r == r.w {
		r.r, r.w = 0, 0
	}
	if r.r+n > readSize {
		r.w = copy(r.lent.B, r.lent.B[r.r:r.w])
		r.r = 0
	}
	for idle := 0; r.w-r.r < n; {
		k, err := r.fill()
		r.w += k
		r.meter.moved.Add(int64(k))
		if r.w-r.r >= n {
			return nil
		}
		if err != nil {
			if r.w > r.r {
				return unexpected(err)
			}
			return err
		}
		if k > 0 {
			idle = 0
		} else if idle++; idle > 100 {
			return io.ErrNoProgress
		}
	}
	return nil
}

// fill reads once.
func (r *Reader) fill() (int, error) {
	if r.raw == nil {
		r.borrow()
		return r.src.Read(r.lent.B[r.w:])
	}
	if in, ok := r.src.(*Intake); ok {
		return in.read(r.fillRaw)
	}
	return r.fillRaw()
}

// fillRaw reads once from the descriptor.
func (r *Reader) fillRaw() (int, error) {
	r.n, r.err = 0, nil
	if err := r.raw.Read(r.try); err != nil {
		return 0, err
	}
	return r.n, r.err
}

// tryRead reads without blocking. It returns false to wait until the socket is readable.
func (r *Reader) tryRead(fd uintptr) bool {
	r.borrow()
	for {
		n, err := readSocket(fd, r.lent.B[r.w:])
		switch {
		case err == syscall.EINTR:
			continue
		case err == syscall.EAGAIN:
			if r.w == 0 {
				r.Close()
			}
			return false
		case err != 0:
			r.err = os.NewSyscallError("read", err)
		case n == 0:
			r.err = io.EOF
		default:
			r.n = n
		}
		return true
	}
}

func (r *Reader) borrow() {
	if r.lent == nil {
		r.lent = r.buffers.Get(readSize)
	}
}

func unexpected(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}
