package vhostuser

import (
	"context"
	"time"
)

const (
	maxQueues    = 256
	maxQueueSize = 1024
	queueFiles   = 2 // the kick and the call
)

// A queue is a virtqueue as the front end configures it. Its methods run on the control
// goroutine. The payload of their messages begins with the queue's index, of 4 bytes.
type queue struct {
	conn *conn
	ring ring
	call callFD
	kick *kickFD // nil until the front end starts the queue; fixed while there is a runner

	// A queue begins enabled, because older front ends never enable a block device's queues.
	disabled bool
	runner   *runner // nil while the queue is stopped
}

func newQueue(c *conn, index int) *queue {
	return &queue{conn: c, ring: ring{mem: &c.mem, queue: index}, call: callFD{fd: noFD}}
}

// ready reports whether the queue should run. During a migration it must wait for the
// dirty log.
func (q *queue) ready() bool {
	mem := &q.conn.mem
	return q.kick != nil && !q.disabled && (!mem.has(featureLogAll) || mem.dirtyLog.bytes != nil)
}

func (q *queue) start(ctx context.Context) {
	if q.runner == nil {
		q.kick.SetReadDeadline(time.Time{})
		q.runner = startRunner(ctx, q)
	}
}

// interrupt makes the queue take no further requests.
func (q *queue) interrupt() {
	if q.runner != nil {
		q.runner.drain()
		q.kick.SetReadDeadline(past)
	}
}

// stop returns when the queue's requests have ended.
func (q *queue) stop() {
	if q.runner != nil {
		q.interrupt()
		q.call.unblockDuring(q.runner.wait)
		q.runner = nil
	}
}

// dropKick stops the queue until the front end passes a new kick.
func (q *queue) dropKick() {
	q.stop()
	if q.kick != nil {
		q.kick.Close()
		q.kick = nil
	}
}

func (q *queue) close() {
	q.dropKick()
	q.call.replace(noFD)
}

// setSize accepts any size, because the guest chooses it. A bad one breaks only the ring.
func (q *queue) setSize(m, _ *message) error {
	q.stop()
	q.conn.mem.change(func() { q.ring.size = int(min(m.u32(4), 1<<16)) })
	return nil
}

// setAddresses also reaches a running queue, when a migration begins or ends.
//
//	offset  size  field
//	     4     4  flags; 1: log the writes to the used ring
//	     8     8  descriptor table
//	    16     8  used ring
//	    24     8  available ring
//	    32     8  guest address of the used ring
func (q *queue) setAddresses(m, _ *message) error {
	q.conn.mem.change(func() {
		q.ring.addrs = ringAddresses{
			logUsed: m.u32(4)&1 != 0, descriptors: m.u64(8), used: m.u64(16), avail: m.u64(24), usedGuest: m.u64(32),
		}
	})
	return nil
}

func (q *queue) setBase(m, _ *message) error {
	q.stop()
	q.ring.next = uint16(m.u32(4))
	return nil
}

// getBase stops the queue, and replies with the index at which the next server goes on.
func (q *queue) getBase(m, reply *message) error {
	q.dropKick()
	reply.payload = le.AppendUint32(m.payload[:4:4], uint32(q.ring.next))
	return nil
}

func (q *queue) setKick(m, _ *message) error {
	fd, err := takeEventfd(m)
	if err != nil {
		return err
	}
	q.dropKick()
	q.kick, err = newKickFD(fd)
	return err
}

func (q *queue) setCall(m, _ *message) error {
	fd, err := takeEventfd(m)
	if err != nil {
		return err
	}
	q.call.replace(fd)
	if q.runner != nil {
		q.call.unblockDuring(q.call.signal) // the last interrupt may have gone to the old eventfd
	}
	return nil
}

func (q *queue) setEnabled(m, _ *message) error {
	q.disabled = m.u32(4) == 0
	return nil
}
