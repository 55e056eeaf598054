package gossip

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"sheepdog/sheep/cluster/driver/gossip/internal/disk"
	"sheepdog/sheep/cluster/driver/gossip/internal/fsm"
)

// A guardedTransport drops requests that no honest leader or candidate sends. Raft trusts
// every request. A forged one could remove committed entries, exhaust the terms, or make
// Raft panic.
type guardedTransport struct {
	*raft.NetworkTransport
	data      *disk.Dir
	addressOf func(id string) string                                  // where a node is now, or an empty string
	mayLead   func() error                                            // why others should elect another leader, or nil
	committed func() uint64                                           // an index up to which entries are committed for certain
	follower  func(id raft.ServerID, term uint64) (raft.Server, bool) // false unless this node leads it in the term
	election  time.Duration                                           // Config.ElectionTimeout
	stopped   <-chan struct{}                                         // closed when the driver ends
	began     time.Time
	checked   chan raft.RPC

	mu         sync.Mutex
	closed     bool           // guarded by mu
	heartbeats sync.WaitGroup // that Raft is handling
}

var (
	_ raft.Transport   = (*guardedTransport)(nil)
	_ raft.WithPreVote = (*guardedTransport)(nil)
)

// run passes valid requests to Raft until ctx ends.
func (t *guardedTransport) run(ctx context.Context) {
	for {
		select {
		case rpc := <-t.NetworkTransport.Consumer():
			if err := t.check(rpc.Command); err != nil {
				rpc.Respond(nil, err)
				continue
			}
			select {
			case t.checked <- rpc:
			case <-ctx.Done():
				rpc.Respond(nil, raft.ErrTransportShutdown)
				return
			}
		case <-ctx.Done():
			return
		}
	}
}

// Consumer implements raft.Transport.
func (t *guardedTransport) Consumer() <-chan raft.RPC { return t.checked }

// SetHeartbeatHandler implements raft.Transport. Heartbeats go past run.
func (t *guardedTransport) SetHeartbeatHandler(f func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(func(rpc raft.RPC) {
		if err := t.check(rpc.Command); err != nil {
			rpc.Respond(nil, err)
			return
		}
		if !t.beginHeartbeat() {
			rpc.Respond(nil, raft.ErrTransportShutdown)
			return
		}
		defer t.heartbeats.Done()
		f(rpc)
	})
}

func (t *guardedTransport) beginHeartbeat() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.closed {
		t.heartbeats.Add(1)
	}
	return !t.closed
}

// Close returns when no heartbeat is handled any more. Raft's shutdown does not wait for them.
// One with a new term writes to the storage, and Raft panics if that is closed.
func (t *guardedTransport) Close() error {
	t.mu.Lock()
	t.closed = true
	t.mu.Unlock()
	defer t.heartbeats.Wait()
	return t.NetworkTransport.Close()
}

// AppendEntriesPipeline implements raft.Transport, and declines. Raft's pipeline can block its
// sender for good. That follower then gets no more entries, and Raft's shutdown never ends.
func (t *guardedTransport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

// Raft identifies a server by its address. A node at the former address of another one
// would vote twice and acknowledge entries twice. So every dialled address includes the
// node's ID, and Dial checks it.

// at returns "id@address" for a node. It prefers the address book, because Raft's
// configuration may be out of date.
func (t *guardedTransport) at(id raft.ServerID, configured raft.ServerAddress) raft.ServerAddress {
	if now := t.addressOf(string(id)); now != "" {
		configured = raft.ServerAddress(now)
	}
	return raft.ServerAddress(id) + "@" + configured
}

// RequestVote implements raft.Transport.
func (t *guardedTransport) RequestVote(id raft.ServerID, to raft.ServerAddress, q *raft.RequestVoteRequest, a *raft.RequestVoteResponse) error {
	return t.NetworkTransport.RequestVote(id, t.at(id, to), q, a)
}

// RequestPreVote implements raft.WithPreVote.
func (t *guardedTransport) RequestPreVote(id raft.ServerID, to raft.ServerAddress, q *raft.RequestPreVoteRequest, a *raft.RequestPreVoteResponse) error {
	return t.NetworkTransport.RequestPreVote(id, t.at(id, to), q, a)
}

// InstallSnapshot implements raft.Transport.
func (t *guardedTransport) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, q *raft.InstallSnapshotRequest, a *raft.InstallSnapshotResponse, data io.Reader) error {
	return t.NetworkTransport.InstallSnapshot(id, t.at(id, to), q, a, data)
}

// TimeoutNow implements raft.Transport.
func (t *guardedTransport) TimeoutNow(id raft.ServerID, to raft.ServerAddress, q *raft.TimeoutNowRequest, a *raft.TimeoutNowResponse) error {
	return t.NetworkTransport.TimeoutNow(id, t.at(id, to), q, a)
}

// maxTermJump bounds how far a request's term may exceed this node's. No node misses that
// many elections.
const maxTermJump = 1 << 32

// check returns an error if no node of the cluster can have sent the request. It also adds
// the sender's ID to its address, because Raft remembers its vote by address.
func (t *guardedTransport) check(request any) error {
	term := uint64(0)
	var err error
	switch q := request.(type) {
	case *raft.AppendEntriesRequest:
		term, err = q.Term, t.checkEntries(q)
		q.Addr = named(q.RPCHeader)
	case *raft.RequestVoteRequest:
		term = q.Term
		q.Addr = named(q.RPCHeader)
	case *raft.RequestPreVoteRequest:
		term = q.Term
		q.Addr = named(q.RPCHeader)
	case *raft.InstallSnapshotRequest:
		term = q.Term
		q.Addr = named(q.RPCHeader)
		if q.SnapshotVersion != raft.SnapshotVersionMax || q.Size < 0 || q.Size > fsm.MaxSnapshot {
			err = fmt.Errorf("%w: snapshot of version %d with %d bytes", fsm.ErrBadCommand, q.SnapshotVersion, q.Size)
		} else {
			err = checkConfiguration(q.Configuration)
		}
	}
	if err != nil {
		return err
	}
	own, err := t.data.GetUint64(currentTermKey)
	if err != nil && !errors.Is(err, disk.ErrNoKeyFound) {
		return err
	}
	if term > own && term-own > maxTermJump {
		return fmt.Errorf("%w: term %d after %d", fsm.ErrBadCommand, term, own)
	}
	return nil
}

// named returns "id@address" for the sender of a request.
func named(h raft.RPCHeader) []byte { return slices.Concat(h.ID, []byte("@"), h.Addr) }

// currentTermKey is where Raft keeps its term.
var currentTermKey = []byte("CurrentTerm")

// checkEntries refuses entries that are out of order, are malformed, or contradict
// committed ones.
func (t *guardedTransport) checkEntries(q *raft.AppendEntriesRequest) error {
	committed := t.committed()
	for i, e := range q.Entries {
		if e == nil || e.Index != q.PrevLogEntry+uint64(i)+1 || e.Term > q.Term {
			return fmt.Errorf("%w: entry %d after %d", fsm.ErrBadCommand, i, q.PrevLogEntry)
		}
		switch e.Type {
		case raft.LogCommand, raft.LogNoop, raft.LogBarrier:
		case raft.LogConfiguration:
			if err := checkConfiguration(e.Data); err != nil {
				return err
			}
		default:
			return fmt.Errorf("%w: entry of type %v", fsm.ErrBadCommand, e.Type)
		}
		var own raft.Log
		if e.Index <= committed && t.data.GetLog(e.Index, &own) == nil && own.Term != e.Term {
			return fmt.Errorf("%w: entry %d is committed with term %d, not %d", fsm.ErrBadCommand, e.Index, own.Term, e.Term)
		}
	}
	return nil
}

// checkConfiguration refuses a configuration that is empty, or that would make Raft's
// decoder panic.
func checkConfiguration(b []byte) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%w: configuration: %v", fsm.ErrBadCommand, r)
		}
	}()
	if len(raft.DecodeConfiguration(b).Servers) == 0 {
		return fmt.Errorf("%w: configuration without servers", fsm.ErrBadCommand)
	}
	return nil
}
