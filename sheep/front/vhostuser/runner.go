package vhostuser

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"sheepdog/sheep/base/block"
	"sheepdog/sheep/rpc/wire"
)

// One goroutine at a time, the poller, takes requests from a ring. It gives them to
// workers, unless the Device has lately been faster than that hand-over. If such an inline
// request blocks all the same, wire.Inline starts a new poller.
const (
	// pollWindow is how long the poller watches an empty ring after an inline request. It
	// does so only while the driver has been sending its next request within this time.
	pollWindow = 50 * time.Microsecond

	// maxIdleWorkers bounds the workers that a queue keeps, with their grown stacks.
	maxIdleWorkers = 32

	// maxBatch bounds the inline requests that share one interrupt.
	maxBatch = 16
)

// A runner serves a queue from a start to the next stop.
type runner struct {
	conn         *conn
	queue        *queue
	dev          block.Device
	writeThrough bool // the driver knows no flush

	taking context.Context // ends when the runner is to take no more requests
	drain  context.CancelFunc

	goroutines sync.WaitGroup
	tasks      chan *request // to idle workers; the last poller closes it
	idle       atomic.Int32
	owed       atomic.Bool     // the driver wants an interrupt for a completed request
	latency    [2]wire.Latency // of small reads and writes
	inline     wire.Inline
}

// startRunner serves q until drain is called. ctx is for the calls of the Device.
func startRunner(ctx context.Context, q *queue) *runner {
	r := &runner{conn: q.conn, queue: q, writeThrough: !q.conn.mem.has(featureFlush), tasks: make(chan *request)}
	r.taking, r.drain = context.WithCancel(q.conn.present)
	r.inline.TakeOver = func() {
		r.latency[blkRead].Reset()
		r.latency[blkWrite].Reset()
		r.goroutines.Go(func() { r.poll(ctx) })
	}
	r.goroutines.Go(func() {
		left, err := q.ring.resume()
		if err != nil {
			r.broken(err)
			return
		}
		q.call.signal() // an earlier server may have died between a completion and its interrupt
		giveUp := r.taking.Done()
		if left > 0 { // a stopped queue must have no request in flight
			giveUp = q.conn.present.Done()
		}
		if r.dev = q.conn.disk.open(ctx, giveUp); r.dev != nil {
			r.poll(ctx)
		}
	})
	return r
}

func (r *runner) wait() { r.goroutines.Wait() }

// broken gives the queue up. The connection stays: a front end would reconnect with the
// same ring.
func (r *runner) broken(err error) {
	r.drain()
	r.conn.log.warn("a vhost-user queue stands still until the guest resets the device", fmt.Errorf("queue %d: %w", r.queue.ring.queue, err))
}

// poll is the poller. It returns when the queue drains, or another poller has taken over.
func (r *runner) poll(ctx context.Context) {
	defer r.interrupt()
	for spin, batch := false, 0; ; batch++ {
		if batch%maxBatch == 0 {
			r.interrupt()
		}
		since := time.Now()
		req, alone := r.next(spin)
		if req == nil {
			close(r.tasks)
			return
		}
		if !req.small() || !r.latency[req.kind].Quick(alone) {
			spin = false
			r.delegate(ctx, req)
			continue
		}
		spin = time.Since(since) < pollWindow
		if r.inline.Run(func() { r.serve(ctx, req) }) != nil {
			return
		}
	}
}

// next waits for a request and for its memory. It returns nil if no more are to be taken.
// alone says that no other request is available.
func (r *runner) next(spin bool) (req *request, alone bool) {
	req = r.conn.srv.requests.Get().(*request)
	for since := time.Now(); ; {
		draining := r.taking.Err() != nil
		pending, err := r.queue.ring.pop(&req.chain, draining)
		if pending == 0 {
			r.interrupt()
		}
		if err == nil && pending == 0 && !draining && (!spin || time.Since(since) > pollWindow) {
			err = r.queue.kick.await(r.queue.ring.requestKick)
		}
		switch {
		case err != nil && !errors.Is(err, os.ErrDeadlineExceeded):
			r.broken(err)
			return nil, false
		case pending > 0 && r.admit(req):
			return req, pending == 1
		case draining:
			return nil, false
		}
	}
}

// admit reads the header of req, and waits for the I/O limit and the budget. It returns
// false if the front end leaves first.
func (r *runner) admit(req *request) bool {
	c := r.conn
	req.begin(&c.mem)
	if r.dev.Limited() {
		r.interrupt()
		r.throttle(req)
	}
	if !c.srv.budget.TryTake(req.cost, c) {
		r.interrupt()
		if !c.srv.budget.Take(req.cost, c, c.present.Done()) {
			return false
		}
	}
	c.held.Add(req.cost)
	return true
}

// throttle waits for the I/O limit. A drain cuts the wait short, because the front end stands
// still meanwhile.
func (r *runner) throttle(req *request) {
	switch req.kind {
	case blkRead, blkWrite:
		_ = r.dev.Throttle(r.taking, uint32(req.length))
	case blkDiscard, blkWriteZeroes:
		var allocated uint64
		if req.headerErr == nil && req.zeroes.allocate {
			allocated = req.zeroes.bytes
		}
		_ = r.dev.Throttle(r.taking, uint32(allocated))
	}
}

// delegate gives req to an idle worker, or to a new one. The budget bounds their number.
func (r *runner) delegate(ctx context.Context, req *request) {
	select {
	case r.tasks <- req:
	default:
		r.goroutines.Go(func() { r.work(ctx, req) })
	}
}

func (r *runner) work(ctx context.Context, req *request) {
	for req != nil {
		r.serve(ctx, req)
		if r.owed.Load() && r.conn.held.Load() > 0 {
			runtime.Gosched() // lets other workers share the interrupt
		}
		r.interrupt()
		if req = nil; r.idle.Add(1) <= maxIdleWorkers {
			req = <-r.tasks
		}
		r.idle.Add(-1)
	}
}

// serve carries out req, completes it and frees it.
func (r *runner) serve(ctx context.Context, req *request) {
	c, start := r.conn, time.Now()
	err := r.execute(ctx, req)
	if req.small() {
		r.latency[req.kind].Note(time.Since(start))
	}
	c.held.Add(-req.cost)
	c.srv.budget.Put(req.cost, c)
	if errors.Is(err, syscall.ESHUTDOWN) {
		c.end(err)
	}
	if c.present.Err() == nil { // otherwise the request stays in flight for the next connection
		r.complete(req, err)
	}
	c.srv.requests.Put(req)
}

// complete gives the result of req to the guest. The caller then calls interrupt.
func (r *runner) complete(req *request, result error) {
	status := statusOf(result)
	if status == statusIOError {
		r.conn.log.warn("vhost-user request failed", result)
	}
	interrupt, err := r.queue.ring.push(&req.chain, status, req.written)
	if err != nil {
		r.broken(err)
		return
	}
	if interrupt {
		r.owed.Store(true)
	}
	if req.kind == blkFlush && result != nil {
		r.dev.Acked(result)
	}
}

// interrupt tells the guest of the completed requests, if it has asked for that. The poller
// calls it before every wait, so requests in a row share one interrupt.
func (r *runner) interrupt() {
	if r.owed.Load() && r.owed.Swap(false) {
		r.queue.call.signal()
	}
}
