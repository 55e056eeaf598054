package model

import (
	"errors"
	"slices"
)

// A Client is one writer of a disk, over all its connections.
type Client struct {
	// Replays says that the client sends its unflushed changes again after a failover. It is set before the first change.
	Replays bool

	disk      *Disk
	open      []*Change // given up, and not yet known to have ended
	unflushed []*Change // answered, and not covered by the answer to a flush
	flushed   [2]moment // when its last two successful flushes began, the older one first
	detached  moment
	doubted   moment
	changed   bool // it has sent a change, or locked the disk
}

// NewClient returns a client that has done nothing yet.
func (d *Disk) NewClient() *Client { return &Client{disk: d, detached: never} }

// Lock records that the client has locked the disk. The cluster takes it for a writer from then
// on, so it may hear of a loss without a write of its own.
func (c *Client) Lock() {
	c.disk.mu.Lock()
	defer c.disk.mu.Unlock()
	c.changed = true
}

// Doubt records that the cluster cannot tell whether the client has heard of the last loss.
func (c *Client) Doubt() {
	c.disk.mu.Lock()
	defer c.disk.mu.Unlock()
	c.doubted = c.disk.tick()
}

// Detach records that nothing of the client may change the disk from now on.
func (c *Client) Detach() {
	c.disk.mu.Lock()
	defer c.disk.mu.Unlock()
	c.detached = min(c.detached, c.disk.tick())
}

// A Change is a write or a zeroing of adjacent cells.
type Change struct {
	client       *Client
	first        int
	versions     []*version
	writeThrough bool

	begin   moment
	givenUp moment
	end     moment  // from then on it does not happen
	fence   *Change // the change that has ended it, after it was given up
	durable moment
}

// Change records the begin of a change of the cells from first on. A change that is written
// through is durable when it is answered.
func (c *Client) Change(first int, values []Value, writeThrough bool) *Change {
	c.disk.mu.Lock()
	defer c.disk.mu.Unlock()
	ch := &Change{client: c, first: first, writeThrough: writeThrough, begin: c.disk.tick(), end: never, durable: never}
	c.changed = true
	for i, value := range values {
		v, cell := &version{ch, value}, &c.disk.cells[first+i]
		ch.versions, cell.versions = append(ch.versions, v), append(cell.versions, v)
	}
	return ch
}

// over returns the moment from which ch does not happen.
func (ch *Change) over() moment { return min(ch.end, ch.client.detached) }

// mayRecur reports whether a replay of ch may follow the moment t.
func (ch *Change) mayRecur(t moment) bool {
	return ch.client.Replays && t < min(ch.durable, ch.client.detached)
}

// precedes reports whether ch, if it has happened, did so before later.
func (ch *Change) precedes(later *Change) bool {
	return ch.over() < later.begin || ch.fence == later
}

// Done records a successful answer. It returns an error if the change had to be refused.
func (ch *Change) Done() error {
	c, d := ch.client, ch.client.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	if c.detached < ch.begin {
		return errors.New("its client had lost the disk before")
	}
	ch.end = d.tick()
	if ch.writeThrough {
		ch.durable = ch.end
	} else {
		c.unflushed = append(c.unflushed, ch)
	}
	for i, v := range ch.versions {
		cell := &d.cells[ch.first+i]
		cell.sightings = append(cell.sightings, sighting{begin: ch.begin, end: ch.end, value: v.value, of: v})
	}
	c.open = slices.DeleteFunc(c.open, func(old *Change) bool {
		if old.givenUp > ch.begin {
			return false
		}
		old.end, old.fence = ch.end, ch
		return true
	})
	return nil
}

// GiveUp records that the client has left the connection of a change that has not succeeded.
func (ch *Change) GiveUp() {
	d := ch.client.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	ch.givenUp = d.tick()
	ch.client.open = append(ch.client.open, ch)
}

// A Flush covers the changes of its client that were answered before it began.
type Flush struct {
	client *Client
	begin  moment
}

// Flush records the begin of a flush.
func (c *Client) Flush() Flush {
	c.disk.mu.Lock()
	defer c.disk.mu.Unlock()
	return Flush{c, c.disk.tick()}
}

// Done records a successful answer.
func (f Flush) Done() {
	c := f.client
	c.disk.mu.Lock()
	defer c.disk.mu.Unlock()
	c.flushed = [2]moment{c.flushed[1], f.begin}
	f.settle(c.disk.tick())
}

// Lost records an answer that reports lost writes. Later flushes do not cover the changes
// that this one covers. Lost returns an error if the client cannot have lost any. A client may
// hear of one crash again after a flush that has succeeded.
func (f Flush) Lost() error {
	c := f.client
	c.disk.mu.Lock()
	defer c.disk.mu.Unlock()
	f.settle(never)
	if !c.changed {
		return errors.New("a flush reports lost writes to a client that has sent none")
	}
	if !c.disk.crashedSince(c.flushed[0]) && max(c.disk.doubted, c.doubted) <= c.flushed[0] {
		return errors.New("a flush reports lost writes, but nothing has crashed")
	}
	return nil
}

func (f Flush) settle(durable moment) {
	f.client.unflushed = slices.DeleteFunc(f.client.unflushed, func(ch *Change) bool {
		if ch.end < f.begin {
			ch.durable = durable
		}
		return ch.end < f.begin
	})
}
