package world

import (
	"context"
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
	lease      = 4 * time.Second
	expelAfter = 6 * time.Second
)

var (
	errNoLease  = fmt.Errorf("%w: no lease", sheep.ErrCluster)
	errDeparted = fmt.Errorf("%w: not a member", sheep.ErrCluster)
)

// A memoryLog is a service that orders the cluster's log and never fails. Its members hold
// leases, and it expels those that are silent. It costs less than a real driver, and lets
// any number of nodes die.
type memoryLog struct {
	mu      sync.Mutex
	seq     cluster.Sequencer               // guarded by mu
	entries []cluster.Entry                 // guarded by mu
	heard   map[sheep.Incarnation]time.Time // guarded by mu; of the last renewals
	grown   chan struct{}                   // guarded by mu; closed at the next entry
}

// append logs entries. The caller holds mu.
func (l *memoryLog) append(entries []cluster.Entry) {
	l.entries = append(l.entries, entries...)
	if l.grown != nil && len(entries) > 0 {
		close(l.grown)
		l.grown = nil
	}
}

// after returns the entries after the first n, and a channel that is closed at the next one.
func (l *memoryLog) after(n int) ([]cluster.Entry, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.grown == nil {
		l.grown = make(chan struct{})
	}
	return l.entries[n:], l.grown
}

// expelSilent runs for ever. An expulsion is one step with the next entry if the remaining
// members may be dead too.
func (l *memoryLog) expelSilent() {
	for range time.Tick(heartbeat) {
		l.mu.Lock()
		leave := cluster.Leave{Time: time.Now().UnixNano(), Reason: "silent", More: true}
		for _, m := range l.seq.Members {
			silence := time.Since(l.heard[m.Incarnation])
			if silence > expelAfter {
				leave.Members = append(leave.Members, m.Incarnation)
			}
			leave.More = leave.More && silence > lease
		}
		l.append(l.seq.Leave(leave))
		l.mu.Unlock()
	}
}

// A member is the cluster.Driver of one process.
type member struct {
	log     *memoryLog
	machine *machine
	ended   chan struct{} // closed when Run has returned

	// guarded by the log's mu
	self    sheep.Incarnation
	renewed time.Time
	applied int
	moved   chan struct{} // closed when applied grows
}

func (l *memoryLog) driver(m *machine) *member {
	return &member{log: l, machine: m, ended: make(chan struct{}), moved: make(chan struct{})}
}

// travel takes the time of one way between the member and the log.
func (d *member) travel(ctx context.Context) error {
	select {
	case <-time.After(max(0, time.Until(d.machine.logReachable())) + rand.N(time.Millisecond)):
		return nil
	case <-d.ended:
		return errDeparted
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// call runs fn at the log, under its mutex.
func (d *member) call(ctx context.Context, fn func(l *memoryLog) error) error {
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
	if err := d.call(ctx, func(l *memoryLog) error { return d.join(self) }); err != nil {
		return nil // ctx has ended
	}
	go d.keepLease(ctx, self)
	err := d.deliver(ctx, m)
	if ctx.Err() == nil || context.Cause(ctx) == errKilled {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), lease)
	defer cancel()
	_ = d.call(ctx, func(l *memoryLog) error { // if that fails, the log expels the member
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
	entries, err := l.seq.Join(cluster.Join{Incarnation: d.self, Time: time.Now().UnixNano(), Hello: self.Hello, NodeID: d.machine.name})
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
		err := d.call(ctx, func(l *memoryLog) error {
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
	return d.call(ctx, func(l *memoryLog) error {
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
	if err := d.call(ctx, func(l *memoryLog) error { want = len(l.entries); return nil }); err != nil {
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
	if time.Since(d.renewed) >= lease {
		return errNoLease
	}
	return nil
}
