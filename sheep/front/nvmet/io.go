package nvmet

import (
	"time"

	"sheepdog/sheep/base/block"
)

// rangeSize is the size in bytes of one range of a Dataset Management command.
//
//	offset  size  field
//	     4     4  number of blocks
//	     8     8  first block
const rangeSize = 16

// perform carries out a command of an I/O queue.
func (c *controller) perform(r *request) status {
	op, ns := r.cmd.opcode(), r.cmd.namespace()
	if ns != c.info.ID && (op != opFlush || ns != allNamespaces) {
		return invalidNamespace
	}
	switch op {
	case opRead:
		return c.read(r)
	case opWrite, opWriteZeroes, opDataset:
		return c.write(r)
	case opFlush:
		return c.flush(r)
	}
	switch {
	case c.info.Reserver == nil:
	case op == opRegister, op == opAcquire, op == opRelease:
		return c.reserve(r)
	case op == opReport:
		return c.report(r)
	}
	return invalidOpcode
}

// within reports whether n blocks from first lie within the namespace.
func (c *controller) within(first, n uint64) bool {
	blocks := c.size.Load() >> blockShift
	return first <= blocks && n <= blocks-first
}

// read waits for the I/O limit before it takes memory.
func (c *controller) read(r *request) status {
	first, n := r.cmd.blocks()
	switch {
	case !c.within(first, n):
		return outOfRange
	case n<<blockShift > maxTransfer:
		return invalidField
	case c.ns.Limited() && c.ns.Throttle(c.active, uint32(n<<blockShift)) != nil:
		return abandoned
	}
	p, s := r.reply(n << blockShift)
	if s != success {
		return s
	}
	began := time.Now()
	err := c.ns.Read(c.srv.work, p, first<<blockShift)
	if err == nil {
		err = c.permit(false) // afterwards, because a reservation may have come meanwhile
	}
	r.took(began)
	return c.outcome(r, err)
}

// took notes the time of a command that may run inline.
func (r *request) took(began time.Time) {
	if r.small() {
		r.q.reader.latency[r.cmd.opcode()].Note(time.Since(began))
	}
}

// write carries out any change. Under an I/O limit the change runs at once, and its completion waits
// without memory.
func (c *controller) write(r *request) status {
	if c.info.ReadOnly {
		return writeProtected
	}
	bytes, s := c.prepare(r)
	if s != success || r.cmd.opcode() == opDataset && !r.cmd.flag(11, 2) { // its other attributes are hints
		return s
	}
	began := time.Now()
	err := c.permit(true)
	if err == nil {
		err = c.change(r)
	}
	r.took(began)
	r.releaseData()
	if err == nil && c.ns.Limited() && c.ns.Throttle(c.active, bytes) != nil {
		return abandoned
	}
	return c.outcome(r, err)
}

// prepare checks a change and gets its data. It returns the bytes that count for the I/O limit.
func (c *controller) prepare(r *request) (bytes uint32, s status) {
	if r.cmd.opcode() == opDataset {
		return 0, c.prepareRanges(r)
	}
	switch first, n := r.cmd.blocks(); {
	case !c.within(first, n):
		return 0, outOfRange
	case r.cmd.opcode() == opWriteZeroes:
		return 0, success
	case n<<blockShift > maxTransfer:
		return 0, invalidField
	default:
		_, s = r.receive(n << blockShift)
		return uint32(n << blockShift), s
	}
}

// prepareRanges cuts the data of r down to its ranges, because a host may send a whole page.
func (c *controller) prepareRanges(r *request) status {
	size := (uint64(r.cmd[40]) + 1) * rangeSize
	if _, s := r.receive(max(size, r.cmd.length())); s != success {
		return s
	}
	r.buf.B = r.buf.B[:size]
	for p := r.buf.B; len(p) > 0; p = p[rangeSize:] {
		if !c.within(le.Uint64(p[8:]), uint64(le.Uint32(p[4:]))) {
			return outOfRange
		}
	}
	return success
}

// apply makes the change of r, which prepare has checked. Zeroes take no space, which the protocol
// allows because deallocated blocks read as zeroes.
func (c *controller) apply(r *request, w Writer) error {
	ctx, durable := c.srv.work, c.writeThrough.Load()
	switch first, n := r.cmd.blocks(); r.cmd.opcode() {
	case opWrite:
		return w.Write(ctx, r.buf.B, first<<blockShift, durable || r.cmd.durable())
	case opWriteZeroes:
		return w.Zero(ctx, first<<blockShift, n<<blockShift, block.ZeroOptions{Durable: durable || r.cmd.durable()})
	}
	for p := r.buf.B; len(p) > 0; p = p[rangeSize:] {
		if first, n := le.Uint64(p[8:]), uint64(le.Uint32(p[4:])); n > 0 {
			if err := w.Zero(ctx, first<<blockShift, n<<blockShift, block.ZeroOptions{Durable: durable, Reclaim: true}); err != nil {
				return err
			}
		}
	}
	return nil
}

// flush needs no grant: it covers the changes of all paths.
func (c *controller) flush(r *request) status {
	if err := c.permit(true); err != nil {
		return c.outcome(r, err)
	}
	err := c.ns.Flush(c.srv.work)
	s := c.outcome(r, err)
	if s != success && s != abandoned {
		r.onSent = r.q.delivery.Expect(func() { c.ns.Acked(err) })
	}
	return s
}

// outcome returns the status for the error of a device, and logs a failure.
func (c *controller) outcome(r *request, err error) status {
	s := statusOf(err)
	switch {
	case s == success, s == pathChanges, s == conflict:
	case c.active.Err() != nil:
		return abandoned // the error may only say that the host has gone
	case s == abandoned:
		c.end(err)
	default:
		c.srv.refusals.Log(c.log, "an NVMe command fails", "opcode", r.cmd.opcode(), "err", err)
	}
	return s
}
