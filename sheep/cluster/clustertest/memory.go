// Package clustertest helps to test drivers and the users of a cluster.
//
// A Log is a cluster log in memory. It lets a test run several members in one process. It
// detects no failures: the test expels members itself.
//
// Drivers is the conformance suite that every real driver passes. It starts members as
// processes, kills and stops them, and compares the entries that they got.
package clustertest

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

var errNotMember = fmt.Errorf("%w: not a member", sheep.ErrCluster)

// A Log orders entries in memory. The zero value is an empty log.
type Log struct {
	mu       sync.Mutex
	entries  []cluster.Entry             // guarded by mu
	seq      cluster.Sequencer           // guarded by mu
	expelled map[sheep.Incarnation]error // guarded by mu
	grown    chan struct{}               // guarded by mu; closed at the next entry
	more     bool                        // guarded by mu
}

// Driver returns a driver for one more member.
func (l *Log) Driver() cluster.Driver { return &driver{log: l} }

// Rewind drops all entries after the first n, as a log does whose machines are set back. The log
// must have no members now, and must have had none then.
func (l *Log) Rewind(n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.entries = slices.Clone(l.entries[:n])
	l.seq.Index = l.entries[n-1].Index
}

// Expel logs that a member has left, without asking it. Its lease is over when
// Expel returns, and its driver's Run returns an error.
func (l *Log) Expel(inc sheep.Incarnation, reason string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, ok := l.seq.Member(inc); !ok {
		return
	}
	if l.expelled == nil {
		l.expelled = map[sheep.Incarnation]error{}
	}
	l.expelled[inc] = fmt.Errorf("%w: expelled: %s", sheep.ErrCluster, reason)
	l.remove(inc, reason)
}

// remove logs the leave of a member. The caller holds mu.
func (l *Log) remove(inc sheep.Incarnation, reason string) {
	l.append(l.seq.Leave(cluster.Leave{Members: []sheep.Incarnation{inc}, Time: time.Now().UnixNano(), Reason: reason}))
}

// Step sets Entry.More of all later entries to more.
func (l *Log) Step(more bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.more = more
}

// Await returns when the log has n entries.
func (l *Log) Await(n int) {
	for {
		_, grown := l.after(n - 1)
		if grown == nil {
			return
		}
		<-grown
	}
}

// Entries returns a copy of all entries.
func (l *Log) Entries() []cluster.Entry {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.entries)
}

// append logs entries. The caller holds mu.
func (l *Log) append(entries []cluster.Entry) {
	for _, e := range entries {
		e.More = l.more
		l.entries = append(l.entries, e)
	}
	if l.grown != nil {
		close(l.grown)
		l.grown = nil
	}
}

// after returns the entries after the first n, or a channel that is closed
// when there are some.
func (l *Log) after(n int) ([]cluster.Entry, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.entries) > n {
		return l.entries[n:], nil
	}
	if l.grown == nil {
		l.grown = make(chan struct{})
	}
	return nil, l.grown
}

// driver is one member's part in a Log.
type driver struct {
	log *Log

	mu      sync.Mutex
	self    sheep.Incarnation // guarded by mu; 0 before Run
	applied int               // guarded by mu; entries that the machine has seen
	moved   chan struct{}     // guarded by mu; closed when applied grows
	ended   bool              // guarded by mu; Run has returned
}

func (d *driver) Run(ctx context.Context, self cluster.Self, m cluster.Machine) error {
	defer d.end()
	if err := m.Restore(0, nil); err != nil {
		return err
	}
	if err := d.join(self); err != nil {
		return err
	}
	for n := 0; ; {
		entries, grown := d.log.after(n)
		for _, e := range entries {
			m.Apply(e)
			n++
			d.advance(n)
			if e.Kind == cluster.EntryLeave && e.Member == self.Incarnation {
				return d.log.reason(self.Incarnation)
			}
		}
		if grown == nil {
			continue
		}
		select {
		case <-grown:
		case <-ctx.Done():
			d.log.leave(self.Incarnation)
			ctx = context.WithoutCancel(ctx)
		}
	}
}

func (d *driver) join(self cluster.Self) error {
	d.mu.Lock()
	d.self = self.Incarnation
	d.mu.Unlock()
	l := d.log
	l.mu.Lock()
	defer l.mu.Unlock()
	entries, err := l.seq.Join(cluster.Join{Incarnation: self.Incarnation, Time: time.Now().UnixNano(), Hello: slices.Clone(self.Hello)})
	l.append(entries)
	return err
}

func (d *driver) advance(n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.applied = n
	d.wake()
}

// wake wakes those in Sync; the caller holds mu.
func (d *driver) wake() {
	if d.moved != nil {
		close(d.moved)
		d.moved = nil
	}
}

func (d *driver) end() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.ended = true
	d.wake()
}

// leave logs the voluntary leave of a member, unless it was expelled.
func (l *Log) leave(inc sheep.Incarnation) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.remove(inc, "")
}

// reason returns why a member was expelled, or nil.
func (l *Log) reason(inc sheep.Incarnation) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.expelled[inc]
}

func (d *driver) incarnation() sheep.Incarnation {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.self
}

func (d *driver) Propose(_ context.Context, data []byte) error {
	inc := d.incarnation()
	d.log.mu.Lock()
	defer d.log.mu.Unlock()
	entries, err := d.log.seq.Message(inc, time.Now().UnixNano(), slices.Clone(data))
	if err != nil {
		return cmp.Or(d.log.expelled[inc], errNotMember)
	}
	d.log.append(entries)
	return nil
}

func (d *driver) Sync(ctx context.Context) error {
	d.log.mu.Lock()
	want := len(d.log.entries)
	d.log.mu.Unlock()
	for {
		d.mu.Lock()
		if d.applied >= want {
			d.mu.Unlock()
			return nil
		}
		if d.ended {
			d.mu.Unlock()
			return errNotMember
		}
		if d.moved == nil {
			d.moved = make(chan struct{})
		}
		moved := d.moved
		d.mu.Unlock()
		select {
		case <-moved:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// Lease outlasts a voluntary leave until Run returns, as the contract allows.
func (d *driver) Lease() error {
	d.mu.Lock()
	inc, ended := d.self, d.ended
	d.mu.Unlock()
	if err := d.log.reason(inc); err != nil || inc != 0 && !ended {
		return err
	}
	return errNotMember
}
