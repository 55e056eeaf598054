// Package accordtest imitates an Accord server, which no distribution packages. It knows
// what the driver uses: the event of a new client, watches, and writes that replace a file.
// It shares no code with the driver, and tests compare both with recorded exchanges of the
// real server.
package accordtest

import (
	"bytes"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"sync"
)

var le = binary.LittleEndian

// backlog is how many frames may wait for a client. The real server has no limit.
const backlog = 1 << 16

// A server applies all requests in one order.
type server struct {
	mu      sync.Mutex
	clients []*client // guarded by mu
}

type client struct {
	id    uint64
	conn  net.Conn
	out   chan []byte // closed by serve
	watch []byte      // guarded by server.mu; the id of its watch, or nil
	path  []byte      // guarded by server.mu; the prefix that it watches
}

// Serve serves the clients of l, as the server on Corosync's node 1. When l is closed, it
// disconnects them and returns.
func Serve(l net.Listener) {
	var s server
	var wg sync.WaitGroup
	defer wg.Wait()
	for n := uint64(0); ; n++ {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		c := &client{id: n<<32 | 1, conn: conn, out: make(chan []byte, backlog)}
		s.join(c)
		wg.Go(func() { s.serve(c) })
		wg.Go(func() {
			for frame := range c.out {
				conn.Write(frame) // serve notices a broken connection
			}
		})
	}
}

func (s *server) join(c *client) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clients = append(s.clients, c)
	body := le.AppendUint64(le.AppendUint32(nil, 8), c.id)
	body = le.AppendUint32(body, uint32(8*len(s.clients)))
	for _, other := range s.clients {
		body = le.AppendUint64(body, other.id)
	}
	for _, other := range s.clients {
		other.send([32]byte{1: 2, 21: 1}, nil, body)
	}
}

func (s *server) serve(c *client) {
	for {
		var header [32]byte
		if _, err := io.ReadFull(c.conn, header[:]); err != nil {
			break
		}
		body := make([]byte, le.Uint32(header[4:]))
		if _, err := io.ReadFull(c.conn, body); err != nil {
			break
		}
		s.apply(c, header, body)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clients = slices.DeleteFunc(s.clients, func(other *client) bool { return other == c })
	close(c.out)
}

// apply answers a request. The events of a write precede its reply.
func (s *server) apply(c *client, header [32]byte, body []byte) {
	const write, watch, create, unknownError = 0, 9, 2, 0x10
	s.mu.Lock()
	defer s.mu.Unlock()
	id, path, reply := header[16:20], body[4:3+le.Uint32(body)], [32]byte{1: 1}
	switch op, flags := header[20], header[22]; {
	case op == watch:
		c.watch, c.path = id, path
		c.send(reply, id, append(le.AppendUint32(nil, 4), id...))
	case op == write && flags == create:
		event := header
		event[1], event[20] = 2, 1
		for _, other := range s.clients {
			if other.watch != nil && bytes.HasPrefix(path, other.path) {
				other.send(event, other.watch, body)
			}
		}
		c.send(reply, id, nil)
	default:
		reply[20] = unknownError
		c.send(reply, id, nil)
	}
}

func (c *client) send(header [32]byte, id, body []byte) {
	le.PutUint32(header[4:], uint32(len(body)))
	copy(header[16:], id)
	select {
	case c.out <- append(header[:], body...):
	default:
		c.conn.Close()
	}
}
