package gateway

import (
	"context"
	"fmt"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/base/inflight"
)

// The holders of an object apply writes as they arrive. Two overlapping writes in flight
// could arrive in different orders, and leave different copies. A read beside a write
// could see the new bytes at one holder, and the next read the old ones at another. So the
// owner lets only one of two conflicting requests go down at a time.
//
// A request also waits for earlier requests that are still waiting. So reads cannot starve
// a write.

// order holds the range locks of one VDI. A write waits for every earlier request to its
// range, and a read for every earlier write. The zero order is ready for use.
type order struct {
	mu    sync.Mutex
	locks map[sheep.ObjectID]rangeLock // guarded by mu; only objects with requests
	spare *waiter                      // guarded by mu; waiters to be used again, linked by next
}

// A rangeLock queues the requests to one object in the order of their arrival.
type rangeLock struct {
	first, last *waiter
}

// A waiter is one request that holds a range of a rangeLock or waits for it.
type waiter struct {
	from, to   uint64 // the range, to excluded
	write      bool
	ahead      int           // earlier requests that must finish first; guarded by order.mu
	ready      chan struct{} // receives once ahead has dropped to 0
	prev, next *waiter
}

// enter locks the bytes [from, to) of an object. After success the caller must call leave.
// enter fails if the client goes while it waits.
func (o *order) enter(ctx context.Context, ref sheep.Ref, from, to uint64, write bool) (*waiter, error) {
	id := ref.ID
	o.mu.Lock()
	p := o.spare
	if p != nil {
		o.spare = p.next
	} else {
		p = &waiter{ready: make(chan struct{}, 1)}
	}
	p.from, p.to, p.write, p.ahead = from, to, write, 0
	if o.locks == nil {
		o.locks = make(map[sheep.ObjectID]rangeLock)
	}
	l := o.locks[id]
	for q := l.first; q != nil; q = q.next {
		if p.conflicts(q) {
			p.ahead++
		}
	}
	l.append(p)
	o.locks[id] = l
	wait := p.ahead > 0
	o.mu.Unlock()
	if !wait {
		return p, nil
	}
	inflight.Of(ctx).Waits(inflight.RangeLock, 0, nil)
	caller := ref.Caller.Waiting(ctx)
	select {
	case <-p.ready:
		return p, nil
	case <-caller.Done():
		o.giveUp(id, p)
		return nil, fmt.Errorf("wait for earlier requests to object %v: %w", id, context.Cause(caller))
	}
}

// giveUp removes a waiter whose client has gone. The waiter may just have got the lock.
func (o *order) giveUp(id sheep.ObjectID, p *waiter) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if p.ahead == 0 {
		<-p.ready
	}
	o.remove(id, p)
}

// leave unlocks the range of p.
func (o *order) leave(id sheep.ObjectID, p *waiter) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.remove(id, p)
}

// remove takes p out of its queue and wakes the waiters that only p has blocked. The
// caller holds mu.
func (o *order) remove(id sheep.ObjectID, p *waiter) {
	l := o.locks[id]
	for q := p.next; q != nil; q = q.next {
		if q.conflicts(p) {
			if q.ahead--; q.ahead == 0 {
				q.ready <- struct{}{}
			}
		}
	}
	l.remove(p)
	if l.first == nil {
		delete(o.locks, id)
	} else {
		o.locks[id] = l
	}
	p.next = o.spare
	o.spare = p
}

func (p *waiter) conflicts(q *waiter) bool {
	return (p.write || q.write) && p.from < q.to && q.from < p.to
}

func (l *rangeLock) append(p *waiter) {
	p.prev, p.next = l.last, nil
	if l.last != nil {
		l.last.next = p
	} else {
		l.first = p
	}
	l.last = p
}

func (l *rangeLock) remove(p *waiter) {
	if p.prev != nil {
		p.prev.next = p.next
	} else {
		l.first = p.next
	}
	if p.next != nil {
		p.next.prev = p.prev
	} else {
		l.last = p.prev
	}
	p.prev, p.next = nil, nil
}
