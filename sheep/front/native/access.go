package native

import (
	"errors"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/proto"
)

// authenticate serves the proof of a key, if the connection begins with one.
func (c *conn) authenticate() error {
	header, err := c.r.Peek(proto.HeaderSize)
	if err != nil || !auth.IsOpening(header) {
		return err
	}
	opening, err := c.r.Next(auth.OpeningSize)
	if err != nil {
		return err
	}
	if c.r.Buffered() > 0 { // these bytes would pass for requests of the proven role
		return fmt.Errorf("%w: requests before the proof of the key", sheep.ErrDenied)
	}
	secured, err := c.pass.Verify(opening)
	if errors.Is(err, sheep.ErrDenied) {
		c.server.refusals.Log(c.server.log, "refused a connection with another cluster key", "client", c.reader.caller.Client)
	}
	if err != nil {
		return err
	}
	if c.pass.Encrypted() {
		c.r.SetSource(secured)
		c.w.SetConn(secured)
	}
	c.takeSeat()
	return nil
}

// plan returns the handler's plan for a request that the connection's role permits, and a
// refusal for any other.
func (c *conn) plan(h *proto.Header) Plan {
	if least, _ := h.Op.Role(); c.pass.Role() < least {
		c.logDenial(h.Op)
		return Plan{Result: proto.ResultDenied}
	}
	return c.server.handler.Plan(h)
}

func (c *conn) logDenial(op proto.Opcode) {
	c.server.refusals.Log(c.server.log, "denied a request: see --clients in docs/guides/security.md", "op", op, "client", clientAddr(c.nc))
}

// turnAway denies the requests of a stranger until it goes, or the gate closes its
// connection. The stranger takes nothing from the budgets, and does not learn the epoch.
func (c *conn) turnAway() error {
	for range maxDenials {
		b, err := c.r.Next(proto.HeaderSize)
		if err != nil {
			return err
		}
		h, err := proto.DecodeHeader(b)
		if err != nil {
			return err
		}
		c.logDenial(h.Op)
		_, err = c.nc.Write(proto.Response{Op: h.Op, Seq: h.Seq, Result: proto.ResultDenied}.Printable(&h).Append(nil))
		if err != nil || h.Payload() > maxOther {
			break
		}
		if err := c.r.Skip(int64(h.Payload())); err != nil {
			return err
		}
	}
	return sheep.ErrDenied
}

// maxDenials bounds the answers to one connection of a stranger. More than one lets a
// program with several requests in flight show the true cause.
const maxDenials = 16

// beginsDeletion reports whether a client begins to delete a VDI. C's dog empties the map before
// it sends DEL_VDI, so the denial of that would come too late.
func beginsDeletion(h *proto.Header, id sheep.ObjectID, w *sheep.Write) bool {
	return clearsSlots(id, w) && !discards(h, id, w)
}
