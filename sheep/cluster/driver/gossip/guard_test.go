package gossip_test

import (
	"bytes"
	"encoding/json"
	"math"
	"math/rand/v2"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"sheepdog/sheep/sheeptest"
)

// Addr, Accept and Close make a stranger a net.Listener, which nobody calls.
func (s *stranger) Addr() net.Addr            { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 9} }
func (s *stranger) Accept() (net.Conn, error) { select {} }
func (s *stranger) Close() error              { return nil }

// Dial implements raft.StreamLayer.
func (s *stranger) Dial(raft.ServerAddress, time.Duration) (net.Conn, error) { return s.open('r'), nil }

// TestForgedRequestsDoNotReachRaft sends each node what would make Raft panic,
// remove committed entries, or take the last term that there is.
func TestForgedRequestsDoNotReachRaft(t *testing.T) {
	t.Parallel()
	nodes := begin(t, 3)
	awaitVoters(t, nodes[0], 3, 0)
	want := propose(t, nodes, "kept")
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("feed"), Addr: []byte("127.0.0.1:9")}
	later := uint64(1 << 20) // a term that might come
	entries := func(term uint64, e ...*raft.Log) func(*raft.NetworkTransport, raft.ServerAddress) error {
		return func(trans *raft.NetworkTransport, to raft.ServerAddress) error {
			q := raft.AppendEntriesRequest{RPCHeader: header, Term: term, Entries: e}
			return trans.AppendEntries("x", to, &q, new(raft.AppendEntriesResponse))
		}
	}
	for _, test := range []struct {
		name string
		send func(*raft.NetworkTransport, raft.ServerAddress) error
	}{
		{"the last term, from a leader", entries(math.MaxUint64)},
		{"the last term, from a candidate", func(trans *raft.NetworkTransport, to raft.ServerAddress) error {
			q := raft.RequestVoteRequest{RPCHeader: header, Term: math.MaxUint64, LastLogIndex: math.MaxUint64, LastLogTerm: math.MaxUint64, LeadershipTransfer: true}
			return trans.RequestVote("x", to, &q, new(raft.RequestVoteResponse))
		}},
		{"no entry", entries(later, nil)},
		{"an entry that replaces the first", entries(later, &raft.Log{Index: 1, Term: later, Type: raft.LogCommand})},
		{"an entry far ahead", entries(later, &raft.Log{Index: math.MaxUint64, Term: later, Type: raft.LogCommand})},
		{"a configuration that is none", entries(later, &raft.Log{Index: 1, Term: later, Type: raft.LogConfiguration, Data: []byte("\xff\x00")})},
		{"an entry of an old type", entries(later, &raft.Log{Index: 1, Term: later, Type: raft.LogAddPeerDeprecated, Data: []byte("\xff\x00")})},
		{"a snapshot without a configuration", func(trans *raft.NetworkTransport, to raft.ServerAddress) error {
			q := raft.InstallSnapshotRequest{RPCHeader: header, SnapshotVersion: 1, Term: later, LastLogIndex: 1 << 40, LastLogTerm: later, Size: 4}
			return trans.InstallSnapshot("x", to, &q, new(raft.InstallSnapshotResponse), bytes.NewReader(make([]byte, 4)))
		}},
	} {
		for _, n := range nodes {
			s := newStranger(t, n)
			trans := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{Stream: s, MaxPool: 1, Timeout: timeout})
			if err := test.send(trans, raft.ServerAddress(n.addr())); err == nil {
				t.Errorf("%s: a node has taken it", test.name)
			}
		}
	}
	if got := propose(t, nodes, "on"); !slices.Equal(got[:len(want)], want) {
		t.Errorf("the log begins with %v, it was %v", got, want)
	}
}

// TestGarbageOnThePort sends random bytes, with and without a right begin, in
// streams of each kind and in packets.
func TestGarbageOnThePort(t *testing.T) {
	t.Parallel()
	nodes := begin(t, 3)
	seed := sheeptest.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 0))
	garbage := func() []byte {
		b := make([]byte, rng.IntN(2000))
		for i := range b {
			b[i] = byte(rng.Uint32() >> (rng.IntN(4) * 8)) // small numbers are more often right
		}
		return b
	}
	n := nodes[1]
	s := newStranger(t, n)
	var open []net.Conn
	for range 1000 {
		kind := []byte("rcgx")[rng.IntN(4)]
		conn := s.open(kind)
		b := garbage()
		if kind == 'r' && len(b) > 0 {
			b[0] = byte(rng.IntN(6)) // a type of request
		}
		_, _ = conn.Write(b) // the node may have closed the stream
		if rng.IntN(4) > 0 {
			conn.Close()
		} else {
			open = append(open, conn)
		}
	}
	udp, err := net.Dial("udp", n.addr())
	if err != nil {
		t.Fatal(err)
	}
	defer udp.Close()
	for range 1000 {
		b := append([]byte{byte(rng.IntN(16))}, garbage()...)
		_, _ = udp.Write(b) // nobody promises that it arrives
	}
	propose(t, nodes, "on")
	for _, conn := range open {
		conn.Close()
	}
}

// TestAVoteIsForANodeAndNotForItsAddress has two nodes ask for a vote in one term, one after
// the other from the same address.
func TestAVoteIsForANodeAndNotForItsAddress(t *testing.T) {
	t.Parallel()
	nodes := begin(t, 3)
	awaitVoters(t, nodes[0], 3, 0)
	status := func(n *node) (s struct {
		ID   string
		Term uint64
	}) {
		t.Helper()
		if err := json.Unmarshal(newStranger(t, n).ask("/1/status", nil), &s); err != nil {
			t.Fatal(err)
		}
		return s
	}
	candidates := []string{status(nodes[0]).ID, status(nodes[1]).ID}
	nodes[0].stop()
	nodes[1].stop()
	term := status(nodes[2]).Term + 100
	trans := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{Stream: newStranger(t, nodes[2]), MaxPool: 1, Timeout: timeout})
	defer trans.Close()
	for i, id := range candidates {
		q := raft.RequestVoteRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: []byte(nodes[0].addr())},
			Term:      term, LastLogIndex: math.MaxUint64, LastLogTerm: term, LeadershipTransfer: true,
		}
		var a raft.RequestVoteResponse
		if err := trans.RequestVote(raft.ServerID("x"), raft.ServerAddress(nodes[2].addr()), &q, &a); err != nil {
			t.Fatal(err)
		}
		if want := i == 0; a.Granted != want {
			t.Errorf("candidate %d has the vote: %t, want %t", i, a.Granted, want)
		}
	}
}
