package native

import (
	"errors"

	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/wire"
)

// Each connection takes a file descriptor, and the store, the peers and the cluster log
// need some too. So each client needs a seat at a wire.Door. An idle connection is
// expendable: its client reconnects for the next request.
//
// Other nodes need no seat, and holders of the key are privileged. Neither shows when the
// server accepts them. So a connection without a seat waits in the gate's lobby, where it
// may prove the key or say HELLO.

var errNoSeat = errors.New("the client's source has its share of the connections")

// Refusals returns the sources that have lately asked for more than their share of the
// connections.
func (s *Server) Refusals() []wire.Refusal { return s.door.Refusals() }

// takeSeat gives c the seat that its source and its key entitle it to, or parks it.
func (c *conn) takeSeat() {
	c.reader.seat.Leave()
	source := c.source
	source.Privileged = source.Privileged || c.pass.Keyed()
	if c.reader.seat = c.server.door.Enter(source, c.evictIdle); c.reader.seat == nil {
		c.pass.Park()
	}
}

// maySend reports whether the connection has the seat that a request needs.
func (c *conn) maySend(op proto.Opcode) bool {
	return c.reader.seat != nil || op == proto.OpHello || c.session.peer.Load() != nil
}

// markNode records that another node is at the other end.
func (c *conn) markNode() {
	c.pass.MarkNode()
	c.reader.seat.Leave()
}

// evictIdle evicts the connection if it is idle, or waits for the client within a payload or
// an answer.
func (c *conn) evictIdle() bool {
	idle := c.empty() || c.r.Blocked() || c.w.Blocked()
	if idle {
		c.evict()
	}
	return idle
}

// evict closes the connection, and drops its requests that have not begun. It does not
// wait.
func (c *conn) evict() {
	c.evicted.Store(true)
	c.gone(errGone) // before the client can notice and go on elsewhere
	c.cut()
	c.stopReads(errGone)
	c.halt()
}

func (c *conn) evictStalled() {
	c.server.log.Warn("a stalled client is cut off, because others wait for its memory", "client", clientAddr(c.nc), "bytes", c.Held())
	c.evict()
}

// holder returns who takes the memory of a request from the budget of its class.
func (c *conn) holder(class Class) wire.Holder {
	if !class.open() {
		return nil
	}
	return c
}

// Awaited tells the wire.Budget whether a later connection waits for this one.
func (c *conn) Awaited() bool { return c.intake.Awaited() }

// Source implements wire.Holder.
func (c *conn) Source() string { return c.source.Name }
