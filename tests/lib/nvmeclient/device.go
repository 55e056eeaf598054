package nvmeclient

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
)

// A Device is a Controller with the methods of load.Device. Its calls ignore their contexts.
type Device struct {
	c    *Controller
	size int64
}

// Device returns the namespace with its present size.
func (c *Controller) Device() (Device, error) {
	data, err := c.Identify(0)
	return Device{c, int64(le.Uint64(data)) << 9}, err
}

// ReadAt fills p from byte off.
func (d Device) ReadAt(_ context.Context, p []byte, off int64) error { return d.c.Read(p, off) }

// WriteAt writes p at byte off.
func (d Device) WriteAt(_ context.Context, p []byte, off int64) error { return d.c.Write(p, off) }

// Flush flushes the namespace.
func (d Device) Flush(context.Context) error { return d.c.Flush() }

// Size returns the size in bytes.
func (d Device) Size() int64 { return d.size }

// A Bare is an I/O queue that runs one command at a time and allocates nothing for it. So a test can
// count the allocations of a target in its own process.
type Bare struct {
	conn      net.Conn
	namespace uint32
}

// AddBare connects the queue with the id as a Bare, which lives until ctx ends. It uses no digests.
func (c *Controller) AddBare(ctx context.Context, o Options, id uint16) (Bare, error) {
	conn, err := o.Dial()
	if err != nil {
		return Bare{}, err
	}
	o.Dial = func() (net.Conn, error) { return &handOver{conn, 128 + 24, ctx.Done()}, nil }
	_, err = c.AddQueue(o, id)
	return Bare{conn, c.Namespace}, err
}

// A handOver gives a Queue only the answers up to that of Connect.
type handOver struct {
	net.Conn
	left int // bytes that the Queue still gets
	done <-chan struct{}
}

func (h *handOver) Read(p []byte) (int, error) {
	if h.left == 0 {
		<-h.done
		return 0, io.EOF
	}
	n, err := h.Conn.Read(p)
	h.left -= n
	return n, err
}

// Reads returns a function that reads the first n bytes.
func (b Bare) Reads(n int) func() error { return b.repeat(48+n, b.capsule(0x02, 0, n, nil)) }

// Writes returns a function that overwrites n bytes at off with ones.
func (b Bare) Writes(off int64, n int) func() error {
	data := bytes.Repeat([]byte{1}, n)
	if n <= capsuleData {
		return b.repeat(24, b.capsule(0x01, off, n, data))
	}
	var fields [16]byte
	le.PutUint32(fields[8:], uint32(n))
	return b.repeat(24, b.capsule(0x01, off, n, nil), bytes.Join(PDU(6, 4, fields[:], data, false), nil))
}

func (b Bare) capsule(opcode byte, off int64, n int, data []byte) []byte {
	cmd := Blocks(opcode, off, n)
	cmd.address(b.namespace)
	le.PutUint32(cmd[32:], uint32(n))
	if cmd[39] = 0x5a; data != nil {
		cmd[39] = 0x01
	}
	return bytes.Join(PDU(4, 0, cmd[:], data, false), nil)
}

// repeat returns a function that sends the PDUs, and reads so many bytes after each.
func (b Bare) repeat(answer int, pdus ...[]byte) func() error {
	room := make([]byte, answer)
	return func() error {
		for _, pdu := range pdus {
			if _, err := b.conn.Write(pdu); err != nil {
				return err
			}
			if _, err := io.ReadFull(b.conn, room); err != nil {
				return fmt.Errorf("%w: %w", ErrClosed, err)
			}
		}
		if status := Status(le.Uint16(room[answer-2:]) >> 1); status != 0 {
			return status
		}
		return nil
	}
}
