package gossip

import (
	"context"
	"fmt"
	"io"
	"sync"

	"github.com/hashicorp/raft"

	"sheepdog/sheep"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/driver/gossip/internal/fsm"
)

// A delivery passes one step from Raft's goroutine to the machine. It carries entries
// (perhaps none), a snapshot to restore, or a request for a snapshot.
type delivery struct {
	raftIndex uint64
	entries   []cluster.Entry
	restore   *machineState
	snapshot  chan<- []byte // gets the machine's state
}

// A machineState is the machine's state after the entry with the index.
type machineState struct {
	index uint64
	state []byte
}

// has reports whether the delivery has an entry of the kind about a member.
func (v delivery) has(inc sheep.Incarnation, kind cluster.EntryKind) bool {
	for _, e := range v.entries {
		if e.Member == inc && e.Kind == kind {
			return true
		}
	}
	return false
}

// An election is the start of a leadership in the log.
type election struct{ leadership, term uint64 }

// applier is the driver as Raft sees it. It holds the driver's part of the replicated state, and passes
// the entries on to the machine. Raft makes all calls from one goroutine.
type applier struct {
	d          *Driver
	deliveries chan delivery // from Raft to the goroutine of Run
	moved      wait.Event    // applied has changed

	mu      sync.Mutex
	state   fsm.State // guarded by mu; written by Raft's goroutine alone
	latest  election  // guarded by mu; the latest leadership that began
	applied uint64    // guarded by mu; Raft's index of what the machine was given last

	// Of the goroutine of Run.
	joined, departed bool
	leaveErr         error // nil if this process wanted to leave
}

var _ raft.FSM = (*applier)(nil)

// Apply implements raft.FSM. It returns nil, or the error for the command's author.
func (f *applier) Apply(l *raft.Log) any {
	c, err := fsm.DecodeCommand(l.Data)
	f.mu.Lock()
	entries, answer := []cluster.Entry(nil), err
	if err == nil {
		entries, answer = f.state.Apply(l.Index, c)
	} else {
		f.state.RaftIndex = l.Index
	}
	if c.Kind == fsm.KindLeadership {
		f.latest = election{c.Leadership, l.Term}
	}
	id := f.state.Cluster
	f.mu.Unlock()
	if c.Kind == fsm.KindLeadership {
		f.d.setClusterID(id)
	}
	f.push(delivery{raftIndex: l.Index, entries: entries})
	for _, e := range entries {
		if e.Kind != cluster.EntryMessage {
			f.d.wake.Fire()
			break
		}
	}
	return answer
}

// push queues a delivery. It returns false if the driver has stopped.
func (f *applier) push(v delivery) bool {
	select {
	case f.deliveries <- v:
		return true
	case <-f.d.stopped:
		return false
	}
}

// Snapshot implements raft.FSM.
func (f *applier) Snapshot() (raft.FSMSnapshot, error) {
	answer := make(chan []byte, 1)
	if !f.push(delivery{snapshot: answer}) {
		return nil, errNotMember
	}
	select {
	case state := <-answer:
		f.mu.Lock()
		defer f.mu.Unlock()
		return snapshot(append(f.state.Append(nil), state...)), nil
	case <-f.d.stopped:
		return nil, errNotMember
	}
}

// Restore implements raft.FSM.
func (f *applier) Restore(r io.ReadCloser) error {
	b, err := io.ReadAll(r)
	if err != nil {
		return fmt.Errorf("read a snapshot: %w", err)
	}
	s, machine, err := fsm.DecodeState(b)
	if err != nil {
		return err
	}
	f.mu.Lock()
	f.state = s
	f.mu.Unlock()
	f.d.setClusterID(s.Cluster)
	f.push(delivery{raftIndex: s.RaftIndex, restore: &machineState{s.Index, machine}})
	return nil
}

// A snapshot is marshalled already.
type snapshot []byte

// Persist implements raft.FSMSnapshot.
func (s snapshot) Persist(sink raft.SnapshotSink) error {
	if _, err := sink.Write(s); err != nil {
		sink.Cancel()
		return fmt.Errorf("write a snapshot: %w", err)
	}
	return sink.Close()
}

// Release implements raft.FSMSnapshot.
func (snapshot) Release() {}

// deliver gives the machine a delivery.
func (f *applier) deliver(v delivery, m cluster.Machine) error {
	switch {
	case v.snapshot != nil:
		v.snapshot <- m.Snapshot()
		return nil
	case v.restore != nil && f.joined:
		// A member cannot skip entries: its hooks would miss epochs and ownerships.
		return expelled("it fell behind by more than the log keeps")
	case v.restore != nil:
		if err := m.Restore(v.restore.index, v.restore.state); err != nil {
			return fmt.Errorf("restore a snapshot of the cluster: %w", err)
		}
	}
	for _, e := range v.entries {
		m.Apply(e)
		if e.Kind == cluster.EntryJoin {
			f.d.wake.Fire() // the autopilot waits for the member's zone
		}
		if e.Member == f.d.inc && e.Kind == cluster.EntryLeave {
			f.depart(string(e.Data))
			break
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.applied = max(f.applied, v.raftIndex)
	f.moved.Fire()
	return nil
}

// depart ends this process's membership.
func (f *applier) depart(reason string) {
	f.d.lease.start.Store(-1)
	f.departed = true
	if reason != "left" || !f.d.leaving.Load() {
		f.leaveErr = expelled(reason)
	}
}

func expelled(reason string) error { return rejoining("this process was expelled: " + reason) }

// receive delivers v. If v has this member's join, the renewals of its lease begin.
func (f *applier) receive(ctx context.Context, wg *sync.WaitGroup, v delivery, m cluster.Machine) error {
	joining := v.has(f.d.inc, cluster.EntryJoin) && !f.joined
	if joining {
		f.d.joiner.awaitLease()
	}
	err := f.deliver(v, m)
	if joining && err == nil {
		f.joined = true
		wg.Go(func() { f.d.lease.keep(ctx) })
	}
	return err
}

// members returns the current members. The caller may read the slice without mu, and must
// not change it.
func (f *applier) members() []cluster.Process {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.state.Members // never changed in place, but appended to
}

// lastCommand returns Raft's index of the last command that was applied here.
func (f *applier) lastCommand() uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.state.RaftIndex
}

func (f *applier) hasApplied(index uint64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.applied >= index
}

// member returns the member with the incarnation.
func (f *applier) member(inc sheep.Incarnation) (cluster.Process, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.state.Member(inc)
}

// lastElection returns the latest leadership that has begun.
func (f *applier) lastElection() election {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.latest
}

// awaitApplied waits until the machine has got all commands up to Raft's index.
func (f *applier) awaitApplied(ctx context.Context, index uint64) error {
	for {
		moved := f.moved.Next()
		if f.hasApplied(index) {
			return nil
		}
		if err := f.d.ended(); err != nil {
			return err
		}
		select {
		case <-moved:
		case <-f.d.stopped:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
