package vhostuser

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"sheepdog/sheep/base/block"
	"sheepdog/sheep/rpc/wire"
)

// A conn is one front end. Its control goroutine carries out the messages in order.
type conn struct {
	srv    *Server
	socket *net.UnixConn
	log    *limitedLog
	disk   *disk
	mem    memory
	source wire.Source
	held   atomic.Int64 // bytes taken out of the server's budget

	present context.Context         // ends when the front end has gone
	end     context.CancelCauseFunc // ends present, and with it the connection

	// Owned by the control goroutine.
	queues    map[uint32]*queue
	backend   int              // socket for requests to the front end, or noFD
	knownSize uint64           // bytes; the front end has read this size, or was asked to
	purge     <-chan time.Time // fires when removed regions are to be unmapped
}

func newConn(s *Server, socket *net.UnixConn, export Export, log *limitedLog) *conn {
	c := &conn{srv: s, socket: socket, source: wire.SourceOf(socket), log: log, queues: make(map[uint32]*queue), backend: noFD}
	c.present, c.end = context.WithCancelCause(context.Background())
	client := block.Client{Addr: "unix", Conn: socket, Present: func(uint64) context.Context { return c.present }, Left: c.left}
	c.disk = &disk{export: export, client: client, interval: s.cfg.PollInterval, log: log, sem: make(chan struct{}, 1)}
	return c
}

// Source implements wire.Holder.
func (c *conn) Source() string { return c.source.Name }

// Held implements wire.Holder.
func (c *conn) Held() int64 { return c.held.Load() }

// Completed implements wire.Holder. Only a budget with a watchdog asks, and this one needs
// none: no request holds memory while it waits for the front end.
func (c *conn) Completed() int64 { return 0 }

// serve runs the connection until the front end leaves or serving ends. The caller closes
// the socket only afterwards, so a front end repeats no request that still runs here.
func (c *conn) serve(serving context.Context) {
	var helpers sync.WaitGroup
	defer helpers.Wait()
	ctx, cancel := context.WithCancel(context.WithoutCancel(serving))
	defer cancel()
	defer c.end(nil)
	context.AfterFunc(c.present, func() { c.socket.SetDeadline(past) })
	helpers.Go(func() {
		awaitDrainTimeout(ctx, serving, c.srv.cfg.DrainTimeout)
		c.end(nil)
		cancel()
	})

	messages, polled := make(chan *message), make(chan struct{}, 1)
	helpers.Go(func() { c.end(c.receive(messages)) })
	err := c.disk.readSize(c.present)
	if err == nil {
		helpers.Go(func() { c.disk.watchSize(c.present, polled) })
		err = c.control(ctx, serving.Done(), messages, polled)
	}
	if err != nil {
		c.end(err)
		if err := context.Cause(c.present); !errors.Is(err, io.EOF) && serving.Err() == nil {
			c.log.warn("vhost-user connection ended", err)
		}
	}
	c.close(ctx)
}

// awaitDrainTimeout returns when ctx ends, or timeout after the end of serving.
func awaitDrainTimeout(ctx, serving context.Context, timeout time.Duration) {
	select {
	case <-ctx.Done():
	case <-serving.Done():
	}
	select {
	case <-ctx.Done():
	case <-time.After(timeout):
	}
}

// receive reads messages ahead of the control goroutine. So it notices a hang-up while that
// goroutine waits for requests.
func (c *conn) receive(messages chan<- *message) error {
	for {
		m, err := readMessage(c.socket)
		if err != nil {
			return err
		}
		select {
		case messages <- m:
		case <-c.present.Done():
			m.close()
			return nil
		}
	}
}

// control is the loop of the control goroutine. It returns nil when drain is closed.
func (c *conn) control(ctx context.Context, drain <-chan struct{}, messages <-chan *message, polled <-chan struct{}) error {
	for {
		select {
		case m := <-messages:
			if err := c.handle(ctx, m); err != nil {
				return fmt.Errorf("request %d: %w", m.request, err)
			}
		case <-polled:
			c.announceSize()
		case <-c.purge:
			c.mem.purge()
		case <-c.present.Done():
			return context.Cause(c.present)
		case <-drain:
			return nil
		}
	}
}

// handle carries out m, and replies when the queues have followed the change.
func (c *conn) handle(ctx context.Context, m *message) error {
	defer m.close()
	reply := message{request: m.request, flags: flagReply}
	defer reply.close()
	wasRunning := c.running()
	if err := c.dispatch(m, &reply); err != nil {
		return err
	}
	for _, q := range c.queues {
		if q.ready() {
			q.start(ctx)
		} else {
			q.stop()
		}
	}
	if wasRunning && !c.running() {
		c.stopped(ctx)
	}
	if err := context.Cause(c.present); err != nil {
		return err // a reply would tell the front end that abandoned requests are complete
	}
	if reply.payload == nil && m.flags&flagNeedReply != 0 {
		reply.payload = number(0)
	}
	if reply.payload == nil {
		return nil
	}
	return reply.write(c.socket)
}

func (c *conn) running() bool {
	for _, q := range c.queues {
		if q.runner != nil {
			return true
		}
	}
	return false
}

// stopped runs when the last queue has stopped. If the front end logs dirty pages, this is
// the end of a live migration, and its target needs the disk. A guest that only pauses or
// reboots keeps the disk open.
func (c *conn) stopped(ctx context.Context) {
	if c.mem.has(featureLogAll) {
		c.disk.close(ctx)
	}
}

// announceSize asks the front end to read the configuration again if the size is new to
// it. That includes a front end that has reconnected: it reads nothing by itself.
func (c *conn) announceSize() {
	size := c.disk.size.Load()
	if size == c.knownSize || c.backend == noFD || !c.running() {
		return
	}
	notice := message{request: backendConfigChanged}
	if unix.Send(c.backend, notice.encode(), unix.MSG_DONTWAIT|unix.MSG_NOSIGNAL) == nil {
		c.knownSize = size
	}
}

// close waits for the requests in flight, and frees all that the front end has passed.
func (c *conn) close(ctx context.Context) {
	for _, q := range c.queues {
		q.interrupt() // so that no queue begins requests while another one drains
	}
	for _, q := range c.queues {
		q.close()
	}
	c.srv.files.Release(queueFiles * int64(len(c.queues)))
	c.mem.close()
	c.end(nil) // see left
	c.disk.close(ctx)
	closeFD(c.backend)
}

// left reports whether the front end has hung up, or has handed its guest to the target of a
// migration. It is false if the server has ended the connection.
func (c *conn) left() bool {
	return c.present.Err() == nil || errors.Is(context.Cause(c.present), io.EOF)
}
