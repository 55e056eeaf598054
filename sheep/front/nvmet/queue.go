package nvmet

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep/rpc/wire"
)

const (
	keepWorkers = 32          // idle ones of a queue
	termTimeout = time.Second // for the PDU that tells a host of its violation
)

var errTerminated = errors.New("the host has terminated the connection")

// A queue is one connection: a submission queue and its completion queue.
type queue struct {
	srv      *Server
	nc       net.Conn
	source   wire.Source
	out      *wire.Writer
	delivery *wire.DeliveryTracker // of failed flushes
	format   format                // set before the first command

	ctx context.Context // ends with the connection
	end context.CancelCauseFunc

	capsules, transfers account
	awaited             awaited

	connecting  atomic.Bool                // a Connect runs, or has succeeded
	handshake   atomic.Pointer[handshake]  // nil unless the host has to prove its NQN
	controller  atomic.Pointer[controller] // nil before Connect and that proof
	id          uint16                     // 0 for an admin queue; set by Connect
	size        atomic.Uint64              // its entries; 1 before Connect
	received    atomic.Uint64              // commands so far
	outstanding atomic.Int64               // commands without a completion

	reader reader

	tasks   chan *request // closed by serve
	workers sync.WaitGroup
	idle    atomic.Int32 // workers without a task, less tasks without a worker
}

func newQueue(s *Server, nc net.Conn) *queue {
	q := &queue{srv: s, nc: nc, source: wire.SourceOf(nc), delivery: wire.NewDeliveryTracker(nc), tasks: make(chan *request, queueSize)}
	q.ctx, q.end = context.WithCancelCause(s.serving)
	q.out = wire.NewWriter(nc, wire.WriterConfig{StallTimeout: stallTimeout, LendFrom: maxCapsule})
	q.capsules.budget, q.capsules.source = &s.capsules, q.source.Name
	q.transfers.budget, q.transfers.source = &s.transfers, q.source.Name
	q.size.Store(1)
	q.reader.init(q)
	return q
}

// serve runs the connection from the first byte to the end of its last command.
func (q *queue) serve() {
	context.AfterFunc(q.ctx, func() { q.nc.Close() })
	for _, a := range []*account{&q.capsules, &q.transfers} {
		defer q.srv.watchdog.Watch(a, q.reader.in, q.out, func() { q.cut(errStalled) })()
	}
	q.nc.SetReadDeadline(time.Now().Add(connectTimeout))
	err := q.reader.run()
	if v, ok := errors.AsType[*violation](err); ok {
		q.terminate(v)
	}
	if err == io.EOF {
		q.delivery.Collect()
	}
	// A host closes its idle I/O queues before it shuts the controller down.
	if c := q.controller.Load(); c != nil && (q.id == 0 || q.outstanding.Load() > 0 || err != io.EOF && c.active.Err() == nil) {
		c.end(errors.Join(context.Cause(q.ctx), err))
	}
	q.end(err)
	q.out.Fail(net.ErrClosed)
	q.awaited.close()
	close(q.tasks)
	q.workers.Wait()
	q.out.Close(net.ErrClosed)
	if c := q.controller.Load(); c != nil {
		c.leave(q)
	}
}

// cut ends the connection and its controller. It does not wait.
func (q *queue) cut(why error) {
	if c := q.controller.Load(); c != nil {
		c.end(why)
	}
	q.end(why)
	q.nc.Close()
}

// terminate tells the host of its violation, if the host still reads.
func (q *queue) terminate(v *violation) {
	q.srv.refusals.Log(q.srv.cfg.Log, "an NVMe connection is terminated", "client", q.nc.RemoteAddr(), "err", v)
	defer time.AfterFunc(termTimeout, func() { q.nc.Close() }).Stop()
	q.out.Append(v.append(nil), nil)
	q.out.Drain()
}

// hand gives r to a worker. Each command gets one at once, so none waits for another.
func (q *queue) hand(r *request) {
	if q.idle.Add(-1) < 0 {
		q.idle.Add(1)
		q.workers.Go(q.work)
	}
	q.tasks <- r
}

func (q *queue) work() {
	for r := range q.tasks {
		if s := r.execute(); s != parked {
			r.complete(s, false)
		}
		if q.idle.Load() >= keepWorkers {
			return
		}
		q.idle.Add(1)
	}
}

// An account is a queue's share of one budget. It is a wire.Holder.
type account struct {
	budget *wire.Budget
	source string

	taking          sync.Mutex // the budget must see one command's bytes before it admits the next
	held, completed atomic.Int64
}

func (a *account) Held() int64      { return a.held.Load() }
func (a *account) Completed() int64 { return a.completed.Load() }
func (a *account) Source() string   { return a.source }

// take waits for n bytes. It returns false if stop is closed first.
func (a *account) take(n int64, stop <-chan struct{}) bool {
	a.taking.Lock()
	defer a.taking.Unlock()
	if !a.budget.Take(n, a, stop) {
		return false
	}
	a.held.Add(n)
	return true
}

// tryTake takes n bytes if that needs no wait. Only an account with one taker may use it.
func (a *account) tryTake(n int64) bool {
	if !a.budget.TryTake(n, a) {
		return false
	}
	a.held.Add(n)
	return true
}

func (a *account) put(n int64) {
	if n > 0 {
		a.held.Add(-n)
		a.completed.Add(n)
		a.budget.Put(n, a)
	}
}

// awaited holds the commands that have asked the host for their data. The reader owns the buffer
// of such a command until it signals arrived.
type awaited struct {
	mu     sync.Mutex
	byTag  map[uint16]*request // guarded by mu
	closed bool                // guarded by mu; the reader has ended
}

// add returns false if the reader has ended, or if another command has the id of r.
func (a *awaited) add(r *request) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.closed || a.byTag[r.cmd.id()] != nil {
		return false
	}
	if a.byTag == nil {
		a.byTag = make(map[uint16]*request)
	}
	a.byTag[r.cmd.id()] = r
	return true
}

// get returns the command with the tag, or nil.
func (a *awaited) get(tag uint16) *request {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.byTag[tag]
}

// finish hands r back to its worker.
func (a *awaited) finish(r *request) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.byTag, r.cmd.id())
	r.arrived <- true
}

// close hands all commands back without their data.
func (a *awaited) close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, r := range a.byTag {
		r.arrived <- false
	}
	a.byTag, a.closed = nil, true
}
