package access

import (
	"fmt"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
)

// A Claim asks for a disk on behalf of a connection.
type Claim struct {
	Disk   string
	Writer Writer

	// Lock marks a LOCK_VDI. Its client sends no change before it has the answer, so the
	// connection is not too old. A native client sends it only when it opens the disk, so that
	// client is a new one.
	Lock bool

	// Overdue is a log index. A client that went away then or earlier has outlasted its grace
	// time, and the claim displaces it.
	Overdue uint64

	// Final says that the client will not ask again. If the disk is in use and the client's
	// process is known, the process comes on the blocklist. So does a client without a known
	// process that resembles the holder, or it would pass for the holder when both redial.
	Final bool
}

// A Fence keeps the changes that were admitted before a step apart from those after it.
type Fence uint8

// The fences.
const (
	NoFence Fence = iota
	Drain         // the owner of the disk drains, and stays the owner
	Move          // the owner drains, and then the gateway of the claim owns the disk
)

// A Grant is the result of a claim.
type Grant struct {
	Fence Fence
	Alone bool   // no other client may have the disk
	Token uint64 // of the attached client
}

// Claim attaches the client of a connection, or moves its attachment to that connection. Its
// errors are those of Judge but for ErrUnclaimed. A claim that fails changes nothing, unless it is
// final: the table then records the refusal.
func (t *Table) Claim(c Claim, at Gate, now Step) (Grant, error) {
	d, w := t.of(c.Disk), &c.Writer
	r, err := c.judge(d, at)
	if err != nil {
		return Grant{}, about(c.Disk, err)
	}
	var rivals []*record
	switch {
	case c.Lock && w.Anonymous():
		rivals = d.rivals(w, at)
	case !d.holds(r, w, at):
		rivals = d.rivals(w, at)
		if w.Anonymous() {
			return Grant{}, about(c.Disk, busy(w, rivals)) // the lock that it meant to join has ended
		}
	}
	if err := d.checkRoom(r, at); err != nil {
		return Grant{}, err
	}
	if slices.ContainsFunc(rivals, func(r *record) bool { return r.state != sheep.Away || r.left > c.Overdue }) {
		resembles := slices.Contains(rivals, r)
		if c.Final && !c.Lock && (w.Client.Process.PID != 0 || resembles && w.Client.Process.Boot == 0) {
			if d = t.edit(c.Disk, now.Index); resembles {
				r = nil // the record is that of the holder
			}
			d.raise(r, w, at.Node).evict(sheep.Refused, now)
			d.trim()
		}
		return Grant{}, about(c.Disk, busy(w, rivals))
	}
	return c.grant(t.edit(c.Disk, now.Index), r, rivals, at, now), nil
}

// judge returns the record that the claim would use, or nil for a new one. It fails if the
// claim would fail even without rivals.
func (c *Claim) judge(d *diskRecords, at Gate) (*record, error) {
	w := &c.Writer
	if !c.Lock || d.readOnly || at.Internal {
		r, err := d.judge(w, at, false)
		if refusal, ok := err.(*Refusal); err == ErrUnclaimed || ok && refusal.Reason == InUse {
			err = nil
		}
		return r, err
	}
	r := d.find(w, at)
	if !w.Anonymous() {
		return r, d.admits(w, r)
	}
	if r != nil && r.gateway.Addr != at.Node.Addr {
		r = nil // QEMU's driver knows one sheep, so this is another client of the same machine
	}
	return r, d.admits(w, nil)
}

// checkRoom fails if a client with the record r cannot join the holders, whoever these are.
func (d *diskRecords) checkRoom(r *record, at Gate) error {
	switch {
	case r != nil && r.state.Holds():
	case len(d.holders()) >= maxHolders:
		return fmt.Errorf("%w: %d clients have the volume; 'dog vdi attachments' lists them", sheep.ErrVDILocked, maxHolders)
	case at.Locks && at.Targets && !d.shared:
		return fmt.Errorf("%w: iSCSI targets share the volume; 'dog vdi lock list' lists them", sheep.ErrVDILocked)
	}
	return nil
}

// grant attaches the client of a claim that has passed all tests. r is its record, or nil. A client
// that displaces one which it resembles may be that one. So it inherits the record with its write
// losses, and a copy goes on the blocklist.
func (c *Claim) grant(d *diskRecords, r *record, displaced []*record, at Gate, now Step) Grant {
	w, g := &c.Writer, c.Writer.groupAt(at.Life)
	for _, other := range displaced {
		switch {
		case other != r:
			other.evict(sheep.Displaced, now)
		case c.Lock:
			r.end() // a new QEMU on the same machine
		default:
			former := new(*r)
			former.evict(sheep.Displaced, now)
			d.records = slices.Insert(d.records, 0, former)
		}
	}
	if w.Anonymous() && !c.Lock {
		w.Client = r.client // only its lock names a native client
	}
	r = d.raise(r, w, at.Node)
	result := Grant{Alone: !d.shared && at.Locks, Token: w.Client.Token}
	if len(displaced) > 0 || r.state.Holds() && r.group != g {
		if result.Fence = Drain; result.Alone {
			result.Fence = Move
		}
	}
	r.attach(c, g, at, now)
	d.trim()
	return result
}

// attach records a granted claim of the group g.
func (r *record) attach(c *Claim, g group, at Gate, now Step) {
	if !r.state.Holds() {
		r.since, r.told, r.opens, r.flushed = now.Time, now.Index, 0, false
		if c.Lock {
			r.claimed, r.foreign = 0, 0 // the client is new; QEMU has opened its connection for I/O before
		}
	}
	if r.group != g {
		r.group, r.foreign = g, r.claimed
	}
	r.claimed = now.Index
	r.returned(at, now.Index)
	switch {
	case c.Lock && c.Writer.Anonymous():
		r.opens++
	case c.Lock:
		r.told = now.Index // the client replays or verifies its unflushed writes itself
	}
}

// Adopt turns an exclusive lock of feature level 2 into an attachment. at.Life is 0 if the gateway
// of the lock is no member.
func (t *Table) Adopt(disk string, w *Writer, since time.Time, at Gate, index uint64) {
	r := t.edit(disk, index).raise(nil, w, at.Node)
	r.since, r.opens = codec.UnixNano(since), 1
	r.wentAway(index)
	if at.Life != 0 {
		r.group = w.groupAt(at.Life)
		r.returned(at, index)
	}
}

// raise moves r to the front of the records, and gives it to w's client at the gateway. If r is
// nil, raise makes an ended record.
func (d *diskRecords) raise(r *record, w *Writer, gateway sheep.Node) *record {
	if r == nil {
		r = new(record)
	}
	d.records = slices.Insert(slices.DeleteFunc(d.records, func(o *record) bool { return o == r }), 0, r)
	r.client, r.addr, r.gateway = w.Client, w.Addr, gateway
	return r
}

// returned records that the client is present at a gateway.
func (r *record) returned(at Gate, index uint64) {
	if r.flushed {
		r.told = index
	}
	r.state, r.gateway, r.life, r.flushed = sheep.Attached, at.Node, at.Life, false
}

// wentAway records that no gateway sees the client. A command of dog never comes back.
func (r *record) wentAway(index uint64) {
	if r.state, r.life, r.left = sheep.Away, 0, index; r.client.Kind == sheep.KindCommand {
		r.end()
	}
}

// suspend is wentAway for a client of d whose writes are flushed. Later losses are not its own.
func (r *record) suspend(d *diskRecords, index uint64) {
	r.flushed = r.told >= d.lost
	r.wentAway(index)
}

// evict puts the client on the blocklist.
func (r *record) evict(state sheep.AttachmentState, now Step) {
	r.state, r.life, r.since, r.evicted = state, 0, now.Time, now.Index
}

// end ends the attachment, or takes the client off the blocklist.
func (r *record) end() { r.state, r.life, r.flushed = ended, 0, false }
