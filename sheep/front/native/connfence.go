package native

import (
	"errors"
	"maps"
	"sync"
	"sync/atomic"

	"sheepdog/sheep"
)

// Another node sends the changes of one class over one connection at a time. If the
// connection breaks, the node repeats the unanswered changes on a new one. This node may
// not have noticed the break. A change from the old connection must not overwrite a later
// one. So the first change on a connection fences the connection before it.

var errReplaced = errors.New("the other sheep has begun another connection")

// A connFence knows the newest connection of each stream.
type connFence struct {
	greeted atomic.Uint64 // connections of other sheep so far

	mu     sync.Mutex
	latest map[stream]*conn // guarded by mu
}

// A stream is the series of connections on which one node sends the changes of one class.
type stream struct {
	from  sheep.Incarnation
	class Class
}

// supersede closes the older of two connections: that of r, and the latest one of its
// stream.
func (f *connFence) supersede(r *Request) {
	p := r.Session.peer.Load()
	if p.leads.Load() {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	at := stream{p.hello.Incarnation, r.plan.Class}
	switch before := f.latest[at]; {
	case before == nil, before == r.conn:
	case before.session.peer.Load().number > p.number:
		r.conn.replaced()
		return
	default:
		before.replaced()
	}
	f.latest[at] = r.conn
	p.leads.Store(true)
}

// forget forgets the connection of s, which has ended.
func (f *connFence) forget(s *Session) {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.latest, func(_ stream, c *conn) bool { return &c.session == s })
}

// replaced closes a fenced connection and cancels its waiting changes.
func (c *conn) replaced() {
	c.gone(errReplaced)
	c.cut()
}
