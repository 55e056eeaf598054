package nvmeclient

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"sync"
)

var (
	le         = binary.LittleEndian
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// ErrClosed says that a connection has ended before the completion of a command.
var ErrClosed = errors.New("the connection has ended")

// A Status is that of a failed command: its type in the high byte, its code in the low one, and
// DoNotRetry.
type Status uint16

// DoNotRetry is the bit by which a Status forbids the host to repeat the command.
const DoNotRetry Status = 1 << 14

func (s Status) Error() string { return fmt.Sprintf("NVMe status %#x", uint16(s)) }

// A Command is an entry of a submission queue. Do fills in its id and where its data is.
type Command [64]byte

// NewCommand returns a command with the words from the tenth on.
func NewCommand(opcode byte, namespace uint32, words ...uint32) (c Command) {
	c[0], c[1] = opcode, 0x40
	le.PutUint32(c[4:], namespace)
	for i, w := range words {
		le.PutUint32(c[40+4*i:], w)
	}
	return c
}

// address replaces the namespace 1 of a command. Those of fabrics have another field there.
func (c *Command) address(namespace uint32) {
	if c[0] != 0x7f && namespace != 0 && le.Uint32(c[4:]) == 1 {
		le.PutUint32(c[4:], namespace)
	}
}

// The sizes, in bytes, of the data that goes into a capsule, and into one PDU otherwise.
const (
	capsuleData = 16 << 10
	pduData     = 256 << 10
)

// A Queue is one connection. It is safe for concurrent use.
type Queue struct {
	Conn    net.Conn
	digests bool
	volume  uint32        // see Controller.Namespace; 0 leaves commands as they are
	done    chan struct{} // closed when the reader has ended

	writing sync.Mutex

	mu    sync.Mutex
	calls map[uint16]*call // guarded by mu
	next  uint16           // guarded by mu
}

type call struct {
	into   []byte
	events chan [16]byte // of capacity 1; the fields of an R2T, and then the completion
	ready  bool          // the last event is an R2T
}

// Open begins the transport over conn.
func Open(conn net.Conn, digests bool) (*Queue, error) {
	hello := make([]byte, 128)
	if hello[2], hello[4] = 128, 128; digests {
		hello[11] = 3
	}
	if _, err := conn.Write(hello); err != nil {
		return nil, err
	}
	if _, err := io.ReadFull(conn, hello); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrClosed, err)
	}
	q := &Queue{Conn: conn, digests: digests, done: make(chan struct{}), calls: make(map[uint16]*call)}
	go func() {
		defer close(q.done)
		defer conn.Close()
		for in := bufio.NewReaderSize(conn, 64<<10); q.receive(in) == nil; {
		}
	}()
	return q, nil
}

// Done is closed when the connection has ended.
func (q *Queue) Done() <-chan struct{} { return q.done }

// Do sends a command with the data out, and waits for the data in and the result. The error is a
// Status or ErrClosed.
func (q *Queue) Do(cmd Command, out, in []byte) (uint64, error) {
	c := &call{into: in, events: make(chan [16]byte, 1)}
	q.mu.Lock()
	for q.next++; q.calls[q.next] != nil; q.next++ {
	}
	id := q.next
	q.calls[id] = c
	q.mu.Unlock()
	le.PutUint16(cmd[2:], id)
	cmd.address(q.volume)
	le.PutUint32(cmd[32:], uint32(len(out)+len(in)))
	if cmd[39] = 0x5a; len(out) > 0 && len(out) <= capsuleData {
		cmd[39] = 0x01
		q.send(4, 0, cmd[:], out)
	} else {
		q.send(4, 0, cmd[:], nil)
	}
	fields, err := q.await(c)
	if err == nil && c.ready {
		q.transfer(fields, out)
		fields, err = q.await(c)
	}
	if status := Status(le.Uint16(fields[14:]) >> 1); err == nil && status != 0 {
		err = status
	}
	return le.Uint64(fields[:]), err
}

// await returns the next event of c. One that has arrived counts before the end of the connection.
func (q *Queue) await(c *call) (fields [16]byte, err error) {
	select {
	case fields = <-c.events:
	case <-q.done:
		if len(c.events) == 0 {
			return fields, ErrClosed
		}
		fields = <-c.events
	}
	return fields, nil
}

// transfer answers an R2T for all of data.
func (q *Queue) transfer(fields [16]byte, data []byte) {
	for off := 0; off < len(data); off += pduData {
		part, flags := data[off:min(off+pduData, len(data))], byte(0)
		if off+len(part) == len(data) {
			flags = 4
		}
		le.PutUint32(fields[4:], uint32(off))
		le.PutUint32(fields[8:], uint32(len(part)))
		q.send(6, flags, fields[:], part)
	}
}

// send leaves an error to the reader.
func (q *Queue) send(kind, flags byte, fields, data []byte) {
	pdu := PDU(kind, flags, fields, data, q.digests)
	q.writing.Lock()
	defer q.writing.Unlock()
	_, _ = pdu.WriteTo(q.Conn)
}

// PDU returns the pieces of a PDU.
func PDU(kind, flags byte, fields, data []byte, digests bool) net.Buffers {
	head := append([]byte{kind, flags, byte(8 + len(fields)), 0, 0, 0, 0, 0}, fields...)
	length, tail := len(head), []byte(nil)
	if digests {
		head[1], length = head[1]|1, length+4
	}
	if len(data) > 0 {
		if head[3] = byte(length); digests {
			head[1], tail = head[1]|2, le.AppendUint32(nil, crc32.Checksum(data, castagnoli))
		}
	}
	if le.PutUint32(head[4:], uint32(length+len(data)+len(tail))); digests {
		head = le.AppendUint32(head, crc32.Checksum(head, castagnoli))
	}
	return net.Buffers{head, data, tail}
}

// receive reads one PDU.
func (q *Queue) receive(in *bufio.Reader) error {
	var head [24]byte
	if err := q.read(in, head[:]); err != nil {
		return err
	}
	kind, fields := head[0], [16]byte(head[8:])
	id := le.Uint16(fields[:])
	if kind == 5 {
		id = le.Uint16(fields[12:])
	}
	q.mu.Lock()
	c := q.calls[id]
	if kind == 5 {
		delete(q.calls, id)
	}
	q.mu.Unlock()
	switch {
	case c == nil || kind == 3:
		return ErrClosed
	case kind == 7:
		return q.read(in, c.into[le.Uint32(fields[4:]):][:le.Uint32(fields[8:])])
	}
	if kind == 9 {
		c.ready = true
	}
	c.events <- fields
	return nil
}

// read fills p, and checks its digest.
func (q *Queue) read(in io.Reader, p []byte) error {
	if _, err := io.ReadFull(in, p); err != nil || !q.digests {
		return err
	}
	var digest [4]byte
	if _, err := io.ReadFull(in, digest[:]); err != nil || le.Uint32(digest[:]) != crc32.Checksum(p, castagnoli) {
		return ErrClosed
	}
	return nil
}
