package port

import (
	"net"
	"sync"
)

// maxStreams bounds the open streams of one host, which could otherwise use up all file
// descriptors.
const maxStreams = 256

// A countedConn counts as a stream of its host until it is closed.
type countedConn struct {
	net.Conn
	release func()
}

// Close implements net.Conn.
func (c countedConn) Close() error {
	c.release()
	return c.Conn.Close()
}

// count adds a stream to the count of its host. Beyond maxStreams it closes the stream and
// returns nil.
func (m *Port) count(conn net.Conn) net.Conn {
	host := HostOf(conn.RemoteAddr().String())
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.streams[host] >= maxStreams {
		conn.Close()
		return nil
	}
	m.streams[host]++
	return countedConn{conn, sync.OnceFunc(func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.streams[host]--; m.streams[host] == 0 {
			delete(m.streams, host)
		}
	})}
}

// HostOf returns the host of an address, or an empty string for this process.
func HostOf(addr string) string {
	host, _, _ := net.SplitHostPort(addr)
	return host
}
