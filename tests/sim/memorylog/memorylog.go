// Package memorylog is a cluster driver for the simulation. A service that never fails orders the
// cluster's log in memory. Its members hold leases, and it expels those that are silent. It costs
// less than a real driver, and lets any number of nodes die.
package memorylog

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

// The times are those of the driver gossip.
const (
	heartbeat  = 500 * time.Millisecond
	Lease      = 4 * time.Second
	ExpelAfter = 6 * time.Second
)

// ErrKilled is the cause with which the driver of a killed process ends.
var ErrKilled = errors.New("killed")

var (
	errNoLease  = fmt.Errorf("%w: no lease", sheep.ErrCluster)
	errDeparted = fmt.Errorf("%w: not a member", sheep.ErrCluster)
)

// A Log is the service. The zero Log is empty; the caller must run ExpelSilent.
type Log struct {
	mu      sync.Mutex
	seq     cluster.Sequencer               // guarded by mu
	entries []cluster.Entry                 // guarded by mu
	heard   map[sheep.Incarnation]time.Time // guarded by mu; of the last renewals
	grown   chan struct{}                   // guarded by mu; closed at the next entry
}

// append logs entries. The caller holds mu.
func (l *Log) append(entries []cluster.Entry) {
	l.entries = append(l.entries, entries...)
	if l.grown != nil && len(entries) > 0 {
		close(l.grown)
		l.grown = nil
	}
}

// after returns the entries after the first n, and a channel that is closed at the next one.
func (l *Log) after(n int) ([]cluster.Entry, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.grown == nil {
		l.grown = make(chan struct{})
	}
	return l.entries[n:], l.grown
}

// ExpelSilent runs for ever. An expulsion is one step with the next entry if the remaining
// members may be dead too.
func (l *Log) ExpelSilent() {
	for range time.Tick(heartbeat) {
		l.mu.Lock()
		leave := cluster.Leave{Time: time.Now().UnixNano(), Reason: "silent", More: true}
		for _, m := range l.seq.Members {
			silence := time.Since(l.heard[m.Incarnation])
			if silence > ExpelAfter {
				leave.Members = append(leave.Members, m.Incarnation)
			}
			leave.More = leave.More && silence > Lease
		}
		l.append(l.seq.Leave(leave))
		l.mu.Unlock()
	}
}

// A member is the cluster.Driver of one process.
type member struct {
	log       *Log
	name      string
	reachable func() time.Time
	ended     chan struct{} // closed when Run has returned

	// guarded by the log's mu
	self    sheep.Incarnation
	renewed time.Time
	applied int
	moved   chan struct{} // closed when applied grows
}

// Driver returns the driver of one process on the machine of that name. reachable returns when the
// present cut between the machine and the log ends.
func (l *Log) Driver(name string, reachable func() time.Time) cluster.Driver {
	return &member{log: l, name: name, reachable: reachable, ended: make(chan struct{}), moved: make(chan struct{})}
}

// travel takes the time of one way between the member and the log.
func (d *member) travel(ctx context.Context) error {
	select {
	case <-time.After(max(0, time.Until(d.reachable())) + rand.N(time.Millisecond)):
		return nil
	case <-d.ended:
		return errDeparted
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// call runs fn at the log, under its mutex.
func (d *member) call(ctx context.Context, fn func(l *Log) error) error {
	if err := d.travel(ctx); err != nil {
		return err
	}
	d.log.mu.Lock()
	defer d.log.mu.Unlock()
	return fn(d.log)
}

// Run implements cluster.Driver. A process that is killed logs no leave.
func (d *member) Run(ctx context.Context, self cluster.Self, m cluster.Machine) error {
	defer close(d.ended)
	if err := m.Restore(0, nil); err != nil {
		return err
	}
	if err := d.call(ctx, func(l *Log) error { return d.join(self) }); err != nil {
		return nil // ctx has ended
	}
	go d.keepLease(ctx, self)
	err := d.deliver(ctx, m)
	if ctx.Err() == nil || context.Cause(ctx) == ErrKilled {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), Lease)
	defer cancel()
	_ = d.call(ctx, func(l *Log) error { // if that fails, the log expels the member
		l.append(l.seq.Leave(cluster.Leave{Members: []sheep.Incarnation{d.self}, Time: time.Now().UnixNano()}))
		return nil
	})
	_ = d.deliver(ctx, m) // up to the leave
	return nil
}

func (d *member) join(self cluster.Self) error {
	l := d.log
	if l.heard == nil {
		l.heard = make(map[sheep.Incarnation]time.Time)
	}
	d.self, d.renewed, l.heard[self.Incarnation] = self.Incarnation, time.Now(), time.Now()
	entries, err := l.seq.Join(cluster.Join{Incarnation: d.self, Time: time.Now().UnixNano(), Hello: self.Hello, NodeID: d.name})
	l.append(entries)
	return err
}

func (d *member) keepLease(ctx context.Context, self cluster.Self) {
	for ctx.Err() == nil {
		time.Sleep(heartbeat)
		asked := time.Now()
		if self.Health() != nil {
			continue
		}
		err := d.call(ctx, func(l *Log) error {
			if _, ok := l.seq.Member(d.self); !ok {
				return errDeparted
			}
			d.renewed, l.heard[d.self] = asked, time.Now()
			return nil
		})
		if err != nil {
			return
		}
	}
}

// deliver applies entries until ctx ends or the member has left.
func (d *member) deliver(ctx context.Context, m cluster.Machine) error {
	for {
		entries, grown := d.log.after(d.applied)
		if len(entries) == 0 {
			select {
			case <-grown:
				continue
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}
		if err := d.travel(ctx); err != nil {
			return err
		}
		for _, e := range entries {
			m.Apply(e)
			d.advance()
			if e.Kind == cluster.EntryLeave && e.Member == d.self {
				return errDeparted
			}
		}
	}
}

func (d *member) advance() {
	d.log.mu.Lock()
	defer d.log.mu.Unlock()
	d.applied++
	close(d.moved)
	d.moved = make(chan struct{})
}

// Propose implements cluster.Driver.
func (d *member) Propose(ctx context.Context, data []byte) error {
	return d.call(ctx, func(l *Log) error {
		entries, err := l.seq.Message(d.self, time.Now().UnixNano(), slices.Clone(data))
		if err != nil {
			return errDeparted
		}
		l.append(entries)
		return nil
	})
}

// Sync implements cluster.Driver.
func (d *member) Sync(ctx context.Context) error {
	var want int
	if err := d.call(ctx, func(l *Log) error { want = len(l.entries); return nil }); err != nil {
		return err
	}
	for {
		d.log.mu.Lock()
		applied, moved := d.applied, d.moved
		d.log.mu.Unlock()
		if applied >= want {
			return nil
		}
		select {
		case <-moved:
		case <-d.ended:
			return errDeparted
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// Lease implements cluster.Driver.
func (d *member) Lease() error {
	d.log.mu.Lock()
	defer d.log.mu.Unlock()
	if time.Since(d.renewed) >= Lease {
		return errNoLease
	}
	return nil
}
