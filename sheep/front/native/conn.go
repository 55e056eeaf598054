package native

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/wire"
)

// One goroutine reads each connection. It serves quick requests itself and gives the
// others to workers. Answers leave in the order of completion.
//
// A client that goes does not cancel its changes, because half a write would leave the
// copies different. So a lasting request runs under the context work, which outlives the
// client. Its Caller has the context present, with which the links drop a change that has
// not begun. All other requests run under the context reads.

const (
	overhead   = 1 << 10 // what a request costs besides its payloads
	batchLimit = 64      // requests handled before gathered answers are sent
)

var errGone = errors.New("the client has gone")

// A conn is one connection of a client or peer.
type conn struct {
	server   *Server
	nc       net.Conn
	intake   *wire.Intake // of nc
	w        *wire.Writer
	r        *wire.Reader
	delivery *wire.DeliveryTracker // tracks answers that report a write loss
	session  Session
	pass     *auth.Pass
	source   wire.Source

	work  context.Context // of all requests, and of what is left to do after them
	abort context.CancelCauseFunc
	done  chan struct{} // closed when all of that has ended

	reads     context.Context // of requests that only read; ends when no answer can be sent
	stopReads context.CancelCauseFunc
	present   context.Context // ends when the client has gone
	gone      context.CancelCauseFunc
	stop      chan struct{} // closed when the server stops reading
	halted    sync.Once
	retaking  sync.Mutex  // held by the throttled request that waits for memory
	deferred  atomic.Bool // an answer to a deferred write waits for Config.WriteOut
	evicted   atomic.Bool // its buffered requests are dropped

	reader reader
	holding
}

// A reader is the state of the reading goroutine. When a request that runs inline takes
// long, another goroutine takes this state over.
type reader struct {
	caller     sheep.Caller
	seat       *wire.Seat   // nil while the connection is parked
	latency    wire.Latency // of small reads
	inline     wire.Inline
	successors sync.WaitGroup // the reading goroutines after the first

	corked bool
	batch  int         // requests since the last Uncork
	waits  atomic.Bool // the goroutine waits for requests in flight
	watch  *time.Timer // runs pollHangup meanwhile
}

func newConn(s *Server, nc net.Conn) *conn {
	c := &conn{
		server:   s,
		nc:       nc,
		intake:   &wire.Intake{Conn: nc},
		pass:     s.cfg.Gate.Enter(nc),
		source:   wire.SourceOf(nc),
		stop:     make(chan struct{}),
		done:     make(chan struct{}),
		holding:  holding{freed: make(chan struct{}, 1)},
		delivery: wire.NewDeliveryTracker(nc),
	}
	c.reader.inline.TakeOver = c.takeOver
	c.session.began = time.Now()
	c.w = wire.NewWriter(nc, wire.WriterConfig{BeforeBatch: c.beforeAnswers})
	c.r = wire.NewReader(c.intake, &s.buffers)
	c.work, c.abort = context.WithCancelCause(s.work)
	c.reads, c.stopReads = context.WithCancelCause(c.work)
	c.present, c.gone = context.WithCancelCause(c.work)
	c.identify(sheep.Client{Kind: sheep.KindNative, Addr: clientAddr(nc)})
	return c
}

// identify sets the client of all later requests. Only the reading goroutine may call it.
func (c *conn) identify(client sheep.Client) { c.reader.caller = sheep.NewCaller(client) }

// clientAddr returns the client's TCP address, or "unix".
func clientAddr(nc net.Conn) string {
	if a := nc.RemoteAddr(); a.Network() == "tcp" {
		return a.String()
	}
	return "unix"
}

// serve reads and dispatches requests until the client goes or the server stops. It returns
// when the connection is closed.
func (c *conn) serve() {
	defer close(c.done)
	defer c.pass.Leave()
	defer func() { c.reader.seat.Leave() }()
	defer c.abort(errGone)
	defer c.server.watchdog.Watch(c, c.r, c.w, c.evictStalled)()
	defer c.reader.successors.Wait()
	switch err := c.authenticate(); {
	case err != nil:
		c.close(err)
	case c.pass.Role() == sheep.RoleStranger:
		c.close(c.turnAway())
	default:
		if !c.pass.Encrypted() { // TLS reads past the intake; QEMU and tgt have none
			c.intake.Open(c.present)
		}
		c.read()
	}
}

// read is the reading goroutine. The last of them closes the connection.
func (c *conn) read() {
	if err := c.readAll(); err != wire.ErrTakenOver {
		c.close(err)
	}
}

// takeOver starts a new reading goroutine, which gives the next reads to workers.
func (c *conn) takeOver() {
	c.reader.latency.Reset()
	c.reader.successors.Go(c.read)
}

// close waits for the requests in flight and closes the connection. err has ended the reading.
// The handler hears of the end last, so its flush covers every write of the session.
func (c *conn) close(err error) {
	c.r.Close()
	c.uncork()

	stopWatching := func() {}
	if c.stopped() {
		c.halt() // waits until the first call has set its deadline
		stopWatching = wire.WatchHangUp(c.intake, func() { c.gone(errGone) })
	} else {
		c.gone(errGone)
	}
	timeout := time.Duration(0)
	if errors.Is(err, io.EOF) || c.stopped() { // it may still read answers
		timeout = c.server.cfg.Linger
	}
	timer := time.AfterFunc(timeout, func() { c.stopReads(errGone) })
	defer timer.Stop()
	for !c.empty() {
		<-c.freed
	}
	stopWatching()
	c.stopReads(errGone)
	c.gone(errGone)
	if errors.Is(err, io.EOF) {
		c.delivery.Collect()
	}
	c.w.Close(nil)
	c.session.left = errors.Is(err, io.EOF) && !c.stopped()
	c.server.handler.Closed(c.work, &c.session)
}

// readAll returns when no further request can be read.
func (c *conn) readAll() error {
	for {
		if c.evicted.Load() {
			return errGone
		}
		if c.r.Buffered() < proto.HeaderSize || c.reader.batch >= batchLimit {
			c.uncork()
		}
		b, err := c.r.Peek(proto.HeaderSize)
		if err != nil {
			return err
		}
		h, err := proto.DecodeHeader(b)
		if err != nil {
			c.server.log.Debug("dropping connection", "node", c.nc.RemoteAddr(), "err", err)
			return err
		}
		if !c.maySend(h.Op) {
			return errNoSeat
		}
		c.r.Consume(proto.HeaderSize)
		if c.delivery.Open() {
			c.uncork()
			c.delivery.Collect()
		}
		r := c.server.request()
		r.Header = h
		if err := c.request(r); err != nil {
			return err
		}
	}
}

// request reads the payload of a request and dispatches it. It takes the memory from the
// budget before it reads, so an overloaded server pushes back through TCP.
func (c *conn) request(r *Request) error {
	plan := c.plan(&r.Header)
	if c.server.retired.Load() && plan.Class.open() && c.session.peer.Load() == nil {
		plan.Result = proto.ResultShutdown
	}
	if plan.Again && dropsInstead(&r.Header, plan.Result) {
		c.server.requests.Put(r)
		c.leaveUnanswered()
		return errStopped
	}
	c.reader.seat.Use()
	payload := int(r.Header.Payload())
	r.conn, r.plan, r.Session, r.Ctx, r.Caller = c, plan, &c.session, c.reads, c.reader.caller
	if plan.Lasting {
		r.Ctx, r.Caller.Present = c.work, c.present
	}
	r.cost = overhead
	if plan.Result == proto.ResultSuccess {
		r.cost += int64(payload + plan.Room)
	}
	if !c.enter(plan.Class, r.cost) {
		return errStopped
	}
	if err := c.payload(r, payload); err != nil {
		r.Sent(err) // nothing to answer: the connection ends
		return err
	}
	if plan.Lasting && redials(&r.Header) {
		r.span = c.intake.Admit()
	}
	if c.r.Buffered() >= proto.HeaderSize {
		c.cork()
	}
	switch {
	case plan.Result != proto.ResultSuccess:
		r.Reply(proto.Response{Result: plan.Result})
	case plan.Inline:
		c.server.handler.Serve(r)
	case plan.SmallRead && c.reader.latency.Quick(!c.reader.corked):
		return c.reader.inline.Run(func() { c.server.handle(r) })
	default:
		c.server.workers.do(r)
	}
	return nil
}

// payload reads the payload of r, or skips it if r is refused.
func (c *conn) payload(r *Request, n int) error {
	if c.r.Buffered() < n {
		c.uncork()
	}
	if r.plan.Result != proto.ResultSuccess {
		return c.r.Skip(int64(n))
	}
	if n == 0 {
		return nil
	}
	r.in = c.server.buffers.Get(n)
	r.Data = r.in.B
	return c.r.ReadFull(r.Data)
}

// enter reserves n bytes for a request, and waits if the connection or the class is at its
// limit. It returns false if the server stops first.
func (c *conn) enter(class Class, n int64) bool {
	b, client := c.server.budgets[class], c.holder(class)
	if !(c.fits(n) && b.TryTake(n, client)) && !c.await(b, n, client) {
		return false
	}
	c.add(n)
	return true
}

// await is the slow path of enter. It first sends the corked answers, because these hold
// memory too.
func (c *conn) await(b *wire.Budget, n int64, client wire.Holder) bool {
	c.uncork()
	defer c.watchClient()()
	for !c.fits(n) {
		select {
		case <-c.freed:
		case <-c.stop:
			return false
		}
	}
	return b.Take(n, client, c.stop)
}

// fits reports whether the connection may hold n more bytes. An idle connection admits a
// request of any size. A true result stays valid, because only the reading goroutine
// admits requests. ConnRequests does not apply to other nodes, whose requests may wait for
// each other.
func (c *conn) fits(n int64) bool {
	count, bytes := c.now()
	return count == 0 || bytes+n <= c.server.cfg.ConnBytes &&
		(count < c.server.cfg.ConnRequests || c.session.peer.Load() != nil)
}

// halt makes the reading goroutine stop reading.
func (c *conn) halt() {
	c.halted.Do(func() {
		close(c.stop)
		c.intake.SetReadDeadline(wire.Past)
	})
}

// cut closes the connection without waiting for requests in flight.
func (c *conn) cut() { c.nc.Close() }

func (c *conn) stopped() bool {
	select {
	case <-c.stop:
		return true
	default:
		return false
	}
}

// beforeAnswers runs before a batch of answers leaves.
func (c *conn) beforeAnswers() {
	if writeOut := c.server.cfg.WriteOut; c.deferred.Swap(false) && writeOut != nil {
		writeOut()
	}
}

// cork holds answers back while more requests are buffered, so that they share one write.
// The corked flag saves the Writer's lock on repeated calls.
func (c *conn) cork() {
	c.reader.batch++
	if !c.reader.corked {
		c.reader.corked = true
		c.w.Cork()
	}
}

// uncork sends the gathered answers. The reading goroutine must call it before it waits:
// the client may send nothing more until it has them.
func (c *conn) uncork() {
	c.reader.batch = 0
	if c.reader.corked {
		c.reader.corked = false
		c.w.Uncork()
	}
}
