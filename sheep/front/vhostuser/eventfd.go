package vhostuser

import (
	"fmt"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// The front end shares the flags of its eventfds with the server, and can make them
// blocking at any time. The types of this file keep that from holding a thread for ever.

// past is a deadline that ends every wait.
var past = time.Unix(1, 0)

// takeEventfd is m.takeFD for an eventfd.
func takeEventfd(m *message) (int, error) {
	for _, fd := range m.fds {
		kind, err := os.Readlink("/proc/self/fd/" + strconv.Itoa(fd))
		if err != nil {
			return noFD, err
		}
		if kind != "anon_inode:[eventfd]" {
			return noFD, fmt.Errorf("%w: %q is no eventfd", errProtocol, kind)
		}
	}
	return m.takeFD(), nil
}

// A kickFD is the eventfd by which the driver announces requests. The server never reads
// it: Go's poller is edge-triggered, and each kick is an edge.
type kickFD struct {
	*os.File
	raw syscall.RawConn
}

// newKickFD takes fd over.
func newKickFD(fd int) (*kickFD, error) {
	err := unix.SetNonblock(fd, true) // makes NewFile use the poller
	k := &kickFD{File: os.NewFile(uintptr(fd), "kick")}
	if err == nil {
		k.raw, err = k.SyscallConn()
	}
	if err != nil {
		k.Close()
		return nil, err
	}
	return k, nil
}

// await calls done at once and after each kick, until it returns true or the read deadline
// has passed.
func (k *kickFD) await(done func() bool) error {
	return k.raw.Read(func(uintptr) bool { return done() })
}

// A callFD is the eventfd that interrupts the guest. It is no os.File, because the poller
// would wake up for each interrupt.
type callFD struct {
	wanted atomic.Int64 // calls of signal that no write has covered yet

	mu sync.Mutex
	fd int // guarded by mu; may be noFD; only the control goroutine writes it
}

// signal interrupts the guest. One caller writes for all concurrent ones, so only that one
// can block.
func (c *callFD) signal() {
	if c.wanted.Add(1) > 1 {
		return
	}
	for covered := int64(1); covered > 0; covered = c.wanted.Add(-covered) {
		c.write()
	}
}

func (c *callFD) write() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.fd != noFD {
		_, _ = unix.Write(c.fd, []byte{0: 1, 7: 0}) // a full counter is a pending interrupt
	}
}

// replace closes the eventfd, and takes fd over.
func (c *callFD) replace(fd int) {
	c.unblockDuring(c.mu.Lock)
	defer c.mu.Unlock()
	closeFD(c.fd)
	c.fd = fd
}

// unblockInterval is how often unblockDuring looks at the counter.
const unblockInterval = 50 * time.Millisecond

// unblockDuring runs wait, which waits for callers of signal. Meanwhile it empties the
// counter if the front end has filled it, because signal may block on that.
func (c *callFD) unblockDuring(wait func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		wait()
	}()
	for {
		select {
		case <-done:
			return
		case <-time.After(unblockInterval):
		}
		if n, err := unix.Poll([]unix.PollFd{{Fd: int32(c.fd), Events: unix.POLLOUT}}, 0); n == 0 && err == nil {
			_, _ = unix.Preadv2(c.fd, [][]byte{make([]byte, 8)}, -1, unix.RWF_NOWAIT)
		}
	}
}
