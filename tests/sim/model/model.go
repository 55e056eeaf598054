// Package model judges the answers that clients get from one disk.
//
// A disk is a row of cells. Each change writes a value of its own to some cells, or zeroes
// them. The model records when requests begin and end, and which crashes lie between. It
// accepts a read unless something that was known before the read contradicts its value:
//
//   - A change that was answered, or that a read has shown, hides all earlier ones.
//   - A change that had ended and that a read did not show stays hidden.
//   - A crash may undo either, but not once the change is durable: by a later flush of its client
//     that has succeeded, or by its own flag and an answer or a read.
//   - A change without an answer may happen at any time, until its client has the answer to
//     a change on another connection, or is detached.
//
// The model has no clock but the order of the calls. They may be concurrent.
package model

import (
	"fmt"
	"math"
	"slices"
	"sync"
)

// A Value is the content of a cell. 0 stands for zeroes.
type Value uint64

// A moment is a place in the order of events.
type moment uint64

const never moment = math.MaxUint64

// A Disk is the history of one disk.
type Disk struct {
	mu      sync.Mutex // guards the disk, its clients and their requests
	now     moment
	values  Value // how many there have been
	cells   []cell
	crashes []moment
	doubted moment // see Doubt
}

type cell struct {
	versions  []*version
	sightings []sighting
}

// A version is what one change puts into one cell.
type version struct {
	*Change
	value Value
}

// A sighting says that a cell had a value at some moment between begin and end.
type sighting struct {
	begin, end moment
	value      Value
	of         *version // nil if several changes may have made the zeroes
	read       bool
}

// NewDisk returns a disk of so many cells that hold zeroes.
func NewDisk(cells int) *Disk {
	d := &Disk{cells: make([]cell, cells)}
	d.NewClient().Change(0, make([]Value, cells), true).Done()
	return d
}

func (d *Disk) tick() moment {
	d.now++
	return d.now
}

// NewValue returns a value that no change has had.
func (d *Disk) NewValue() Value {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.values++
	return d.values
}

// Crash records an event that may cost changes which are not durable.
func (d *Disk) Crash() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.crashes = append(d.crashes, d.tick())
}

// Doubt records an event that costs no change, but that the cluster cannot tell from a crash.
// A flush may report a loss afterwards.
func (d *Disk) Doubt() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.doubted = d.tick()
}

func (d *Disk) crashedSince(t moment) bool {
	return len(d.crashes) > 0 && d.crashes[len(d.crashes)-1] > t
}

// A Read is a read or a snapshot.
type Read struct {
	disk       *Disk
	begin, end moment
}

// Read records the begin of a read.
func (d *Disk) Read() *Read {
	d.mu.Lock()
	defer d.mu.Unlock()
	return &Read{disk: d, begin: d.tick()}
}

// Done records the answer.
func (r *Read) Done() {
	r.disk.mu.Lock()
	defer r.disk.mu.Unlock()
	r.end = r.disk.tick()
}

// Found returns an error unless the cell may have had the value during the read. It may be
// called long after Done, as for a snapshot.
func (r *Read) Found(index int, value Value) error {
	r.disk.mu.Lock()
	defer r.disk.mu.Unlock()
	c := &r.disk.cells[index]
	err := fmt.Errorf("nobody has written %d there", value)
	var legal []*version
	for _, v := range c.versions {
		if v.value == value && v.begin < r.end {
			if err = r.contradiction(c, v); err == nil {
				legal = append(legal, v)
			}
		}
	}
	if len(legal) == 0 {
		return fmt.Errorf("cell %d holds %d, but %w", index, value, err)
	}
	s := sighting{begin: r.begin, end: r.end, value: value, read: true}
	if len(legal) == 1 {
		s.of = legal[0]
	}
	c.sightings = append(c.sightings, s)
	return nil
}

// contradiction returns why r cannot have found v, or nil.
func (r *Read) contradiction(c *cell, v *version) error {
	if v.client.detached < v.begin {
		return fmt.Errorf("the client of %d had been detached before it sent that", v.value)
	}
	for _, s := range slices.Backward(c.sightings) {
		if s.end > r.begin || s.value == v.value {
			continue
		}
		replaced := s.of != nil && v.precedes(s.of.Change)
		switch {
		case replaced && s.of.durable < r.begin:
			return fmt.Errorf("%d has replaced that durably", s.value)
		case replaced && s.read && s.of.writeThrough:
			return fmt.Errorf("a read has shown %d, which was written through and has replaced that", s.value)
		case r.disk.crashedSince(s.begin):
		case replaced:
			return fmt.Errorf("%d has replaced that, and nothing has crashed since", s.value)
		case s.read && v.over() < s.begin && !v.mayRecur(s.begin):
			return fmt.Errorf("a read has shown %d after that change had ended, and nothing has crashed since", s.value)
		}
	}
	return nil
}
