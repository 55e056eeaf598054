package wire

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// WatchHangUp calls gone if the other side closes conn before stop is called. A server that
// reads no more requests needs it, or it would begin changes that the client has given up.
// WatchHangUp takes over the reading and its deadline, and discards all bytes.
func WatchHangUp(conn net.Conn, gone func()) (stop func()) {
	conn.SetReadDeadline(time.Time{})
	var reader sync.WaitGroup
	reader.Go(func() {
		if _, err := io.Copy(io.Discard, conn); !errors.Is(err, os.ErrDeadlineExceeded) {
			gone()
		}
	})
	return func() {
		conn.SetReadDeadline(Past)
		reader.Wait()
	}
}

// HungUp reports whether the other end of conn will send no more, or conn is closed. It does not
// read, so it sees a hang-up behind unread requests. It returns false if conn has no descriptor.
func HungUp(conn net.Conn) (hung bool) {
	raw := rawConn(conn)
	if raw == nil {
		return false
	}
	err := raw.Control(func(fd uintptr) {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}, 0)
		hung = err == nil && n > 0
	})
	return hung || err != nil
}

// unread returns how many bytes have arrived at conn and wait for a read. A conn without a descriptor
// may have a method Unread; otherwise the result is 0.
func unread(conn net.Conn) (n int) {
	if raw := rawConn(conn); raw != nil {
		_ = raw.Control(func(fd uintptr) { n, _ = unix.IoctlGetInt(int(fd), unix.SIOCINQ) }) // a closed socket has none
	} else if c, ok := conn.(interface{ Unread() int }); ok {
		n = c.Unread()
	}
	return n
}
