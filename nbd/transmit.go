package nbd

import (
	"fmt"
	"io"
	"net"
	"time"

	"sheepdog/sheep/rpc/wire"
)

// The reader takes a request's memory from the budget before it reads the payload. So a
// client that sends too fast waits in TCP, and gets no error.

// transmit answers requests until the client leaves or the server ends. It
// closes the device.
func (c *conn) transmit() error {
	c.out = wire.NewWriter(c.nc, wire.WriterConfig{StallTimeout: c.srv.cfg.StallTimeout, LendFrom: lendFrom, Closing: c.closing})
	defer c.srv.budget.Watchdog.Watch(c, c.in, c.out, c.evictStalled)()
	c.workers.tasks = make(chan *request, maxWorkers)
	c.memory.throttled = make(chan struct{}, maxThrottled)
	c.reader.last = make(chan error, 1)
	c.reader.inline.TakeOver = c.takeOver
	c.in.SetSource(&c.source)
	c.nc.SetWriteDeadline(time.Time{})
	c.limitRead(time.Time{})
	c.log.Debug("nbd export opened", "size", c.info.Size, "readonly", c.info.ReadOnly)
	err := c.read()
	if err == wire.ErrTakenOver {
		err = <-c.reader.last
	}
	return c.close(err)
}

// read reads requests until the client leaves, the server ends, or another
// goroutine reads in its place.
func (c *conn) read() error {
	for !c.reader.end {
		if c.closed.Load() {
			return net.ErrClosed // what is still in the buffer is of no use to anybody
		}
		if err := c.next(); err != nil {
			return err
		}
	}
	return nil
}

// takeOver starts a new reader, which gives the next requests to workers.
func (c *conn) takeOver() {
	c.reader.latency[cmdRead].Reset()
	c.reader.latency[cmdWrite].Reset()
	c.reader.successors.Go(func() {
		c.flush()
		if err := c.read(); err != wire.ErrTakenOver {
			c.reader.last <- err
		}
	})
}

// flush sends the replies that the reader has queued.
func (c *conn) flush() {
	if c.reader.queued {
		c.reader.queued = false
		c.out.Uncork()
	}
}

// next reads one request and dispatches it.
func (c *conn) next() error {
	if c.reader.ending.Load() {
		return io.EOF
	}
	p, err := c.in.Next(c.opts.headerSize())
	if err != nil {
		return err
	}
	if c.delivery.Open() {
		c.flush()
		c.delivery.Collect()
	}
	h, ok := c.opts.decodeHeader(p)
	switch {
	case !ok:
		return fmt.Errorf("%w: request magic %#x", errProtocol, p[:4])
	case h.cmd == cmdDisc:
		c.reader.end = true
		return nil
	case h.cmd == cmdBlockStatus && h.payload != 0:
		if err := c.statusOf(&h); err != nil {
			return err
		}
	}
	no := c.check(h)
	cost := int64(minCost)
	if no == 0 {
		cost = h.budgeted()
	}
	throttled := no == 0 && c.enterThrottled(h)
	c.reserve(cost)
	r := c.srv.requests.Get().(*request)
	r.header, r.c, r.cost = h, c, cost
	if err := c.receive(r, no); err != nil {
		r.Sent(err)
		return err
	}
	if no == 0 && h.writes() {
		r.span = c.raw.Admit()
	}
	if throttled {
		c.workers.running.Go(r.runThrottled)
		return nil
	}
	return c.dispatch(r, no)
}

// statusOf reads the payload of a block status request if its length is plausible.
func (c *conn) statusOf(h *header) error {
	var payload [8 + 4*len(allContexts)]byte
	if h.payload > uint64(len(payload)) || h.payload < 12 || h.payload%4 != 0 {
		return nil
	}
	b := payload[:h.payload]
	c.source.beginPayload()
	defer c.source.endPayload()
	if err := c.in.ReadFull(b); err != nil {
		return err
	}
	h.payload = 0
	h.decodeStatusOf(b)
	return nil
}

// receive reads the payload of a write, or throws away that of a request that is
// refused. Skipping keeps the stream in step. A payload far above the limit ends the
// connection instead.
func (c *conn) receive(r *request, no errno) error {
	c.source.beginPayload()
	defer c.source.endPayload()
	switch {
	case r.payload == 0:
		return nil
	case no == 0:
		r.buf = c.srv.buffers.Get(int(r.payload))
		return c.in.ReadFull(r.buf.B)
	case r.payload > 2*uint64(c.srv.cfg.MaxRequest):
		return fmt.Errorf("%w: a payload of %d bytes", errProtocol, r.payload)
	}
	return c.in.Skip(int64(r.payload))
}

// dispatch answers a request here, or lets a worker do so.
func (c *conn) dispatch(r *request, no errno) error {
	switch {
	case no != 0:
		r.fail(no, "")
	case c.quick(r.header):
		if err := c.reader.inline.Run(r.run); err != nil {
			r.send()
			return err
		}
	default:
		c.flush()
		c.workers.give(r, c.watchClient)
		return nil
	}
	if c.opts.tls {
		r.send() // a goroutine of the writer encrypts while this one reads on
		return nil
	}
	c.out.Queue(nil, r, r.pieces...)
	if c.reader.queued = true; c.in.Buffered() < c.opts.headerSize() {
		c.flush()
	}
	return nil
}

// quick reports whether a request is expected to take less time than handing it
// to a worker is worth.
func (c *conn) quick(h header) bool {
	return h.small() && c.reader.latency[h.cmd].Quick(c.in.Buffered() < c.opts.headerSize())
}

// took notes how long the device took for a read or a write.
func (c *conn) took(h header, d time.Duration) {
	if h.small() {
		c.reader.latency[h.cmd].Note(d)
	}
}

// small reports whether h is a read or a write that may run inline.
func (h header) small() bool {
	return h.cmd <= cmdWrite && h.length <= wire.LargePayload && h.flags&cmdFUA == 0
}
