package port

import (
	"context"
	"errors"
	"net"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/raft"
)

// ControlStreams returns the streams of control requests.
func (m *Port) ControlStreams() net.Listener { return m.control }

// DialControl opens a stream for control requests.
func (m *Port) DialControl(ctx context.Context, addr string) (net.Conn, error) {
	return m.dial(ctx, streamControl, addr)
}

// RaftStreams returns the port for Raft. isAt returns nil if a node answers at an address.
func (m *Port) RaftStreams(isAt func(ctx context.Context, id, addr string) error) raft.StreamLayer {
	return raftStreams{m.raft, isAt}
}

// GossipTransport returns the port for memberlist.
func (m *Port) GossipTransport() memberlist.Transport { return gossipTransport{m} }

// RaftStreams is the port as Raft sees it.
type raftStreams struct {
	*listener
	isAt func(ctx context.Context, id, addr string) error // returns nil if the node answers there
}

var _ raft.StreamLayer = raftStreams{}

// Dial implements raft.StreamLayer. The address names the node that has to be there, see
// guardedTransport.at.
func (s raftStreams) Dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	id, addr, _ := strings.Cut(string(to), "@")
	if err := s.isAt(ctx, id, addr); err != nil {
		return nil, err
	}
	return s.mux.dial(ctx, streamRaft, addr)
}

// GossipTransport is the port as memberlist sees it.
type gossipTransport struct{ *Port }

var _ memberlist.Transport = gossipTransport{}

// FinalAdvertiseAddr implements memberlist.Transport.
func (t gossipTransport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return t.Advertise.Addr().AsSlice(), int(t.Advertise.Port()), nil
}

// WriteTo implements memberlist.Transport.
func (t gossipTransport) WriteTo(b []byte, addr string) (time.Time, error) {
	to, err := net.ResolveUDPAddr("udp", addr)
	if err != nil {
		return time.Time{}, err
	}
	if _, err = t.udp.WriteTo(t.keys.Seal(b), to); errors.Is(err, net.ErrClosed) {
		err = nil // memberlist stops a little later than the port
	}
	return time.Now(), err
}

// PacketCh implements memberlist.Transport.
func (t gossipTransport) PacketCh() <-chan *memberlist.Packet { return t.packets }

// DialTimeout implements memberlist.Transport.
func (t gossipTransport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return t.dial(ctx, streamGossip, addr)
}

// StreamCh implements memberlist.Transport.
func (t gossipTransport) StreamCh() <-chan net.Conn { return t.gossip }

// Shutdown implements memberlist.Transport. The port is closed by its owner.
func (t gossipTransport) Shutdown() error { return nil }
