package server

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// hangupPoll is how often a connection that is not being read is polled for a hang-up.
const hangupPoll = 100 * time.Millisecond

// watchClient polls for a hang-up until stop is called. The reading goroutine uses it
// while it waits for memory and cannot see the end of the stream. A client that has hung
// up repeats its changes elsewhere, so those that wait here must be cancelled.
func (c *conn) watchClient() (stop func()) {
	if c.watch == nil {
		c.watch = time.AfterFunc(time.Hour, c.pollHangup)
	}
	c.waits.Store(true)
	c.watch.Reset(hangupPoll)
	return func() {
		c.waits.Store(false)
		c.watch.Stop()
		c.pollHangup() // buffered requests may precede a hang-up
	}
}

// pollHangup cancels the client's waiting changes if it has hung up.
func (c *conn) pollHangup() {
	switch {
	case hungUp(c.nc):
		c.gone(errGone)
	case c.waits.Load():
		c.watch.Reset(hangupPoll)
	}
}

// hungUp reports whether the other end of nc will send no more.
func hungUp(nc net.Conn) (hung bool) {
	sc, ok := nc.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := sc.SyscallConn()
	if err != nil {
		return false
	}
	err = raw.Control(func(fd uintptr) {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}, 0)
		hung = err == nil && n > 0
	})
	return hung || err != nil
}
