package native

import (
	"context"
	"time"

	"sheepdog/sheep"
)

// A read of a limited disk waits before it runs. A change runs at once, and its answer
// waits: a change that waited could be overtaken by its own repetition elsewhere. Neither
// holds memory meanwhile, so a throttled disk takes nothing from the others.

// A Limiter enforces the limits of disks. *qos.Limiter implements it.
type Limiter interface {
	Limited(name string) bool
	Wait(ctx context.Context, name string, n uint32) error
	Take(name string, t sheep.Tokens) time.Duration
}

// limitedDisk returns the name of the disk whose limit applies to a request for id.
// Metadata is free.
func (o *clientOps) limitedDisk(r *Request, id sheep.ObjectID) (name string, ok bool) {
	if o.Limiter == nil || len(o.Cluster.View().Limits.ByName) == 0 {
		return "", false
	}
	name = o.diskOf(r.Session, id)
	return name, !id.Metadata() && o.Limiter.Limited(name)
}

// diskOf returns the name of the disk for which a client uses an object, or "". A clone
// reads the objects of its base, and the request does not name the clone. diskOf takes the
// head that the connection has addressed last, if that descends from the object's VDI.
func (o *clientOps) diskOf(s *Session, id sheep.ObjectID) string {
	v, ok := o.Cluster.VDI(id.VDI())
	if ok && !v.Snapshot && !v.Deleted {
		s.head.Store(uint32(v.ID))
		return v.Name
	}
	if head, ok := o.Cluster.VDI(sheep.VDIID(s.head.Load())); ok && head.Name != v.Name && o.descends(head, v.ID) {
		return head.Name
	}
	return v.Name
}

// maxAncestors ends the walk through parents, which a client can make circular.
const maxAncestors = 4096

func (o *clientOps) descends(v sheep.VDI, from sheep.VDIID) bool {
	for i := 0; i < maxAncestors && v.Parent != 0; i++ {
		if v.Parent == from {
			return true
		}
		v, _ = o.Cluster.VDI(v.Parent)
	}
	return false
}

// throttleRead waits until the limit allows a read of n bytes. It returns false if the
// client has gone.
func (o *clientOps) throttleRead(r *Request, id sheep.ObjectID, n int) bool {
	name, ok := o.limitedDisk(r, id)
	if !ok {
		return true
	}
	released := r.releaseMemory()
	return o.awaitLimit(r, name, n) == nil && r.retakeMemory(released)
}

// throttleAnswer waits until the limit covers a change that has run. It ends r.Data.
func (o *clientOps) throttleAnswer(r *Request, id sheep.ObjectID) {
	if name, ok := o.limitedDisk(r, id); ok {
		n := len(r.Data)
		r.releaseMemory()
		_ = o.awaitLimit(r, name, n) // the change is made, whether or not its client waits
	}
}

func (o *clientOps) awaitLimit(r *Request, name string, n int) error {
	began := time.Now()
	err := o.Limiter.Wait(r.conn.present, name, uint32(n))
	r.measurement.began = r.measurement.began.Add(time.Since(began))
	return err
}

// releaseMemory gives back the payload and the room for the answer, and returns their bytes.
func (r *Request) releaseMemory() int64 {
	c, n := r.conn, r.cost
	c.server.buffers.Put(r.in)
	r.in, r.Data, r.scratch.write.Data = nil, nil, nil
	r.account(-n)
	c.server.budgets[r.plan.Class].Put(n, c.holder(r.plan.Class))
	c.wake()
	return n
}

// retakeMemory undoes releaseMemory. It returns false if the client goes first.
func (r *Request) retakeMemory(n int64) bool {
	c := r.conn
	c.retaking.Lock() // the budget must see one request's bytes before it admits the next
	defer c.retaking.Unlock()
	if !c.server.budgets[r.plan.Class].Take(n, c.holder(r.plan.Class), c.present.Done()) {
		return false
	}
	r.account(n)
	return true
}
