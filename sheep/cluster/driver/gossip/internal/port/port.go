// Package port is the one TCP and UDP port of the gossip driver.
//
// A preamble says whether a stream is for Raft, for control requests or for gossip. With a cluster
// key, every stream is TLS and every datagram is sealed.
//
// The port bounds the streams of each host, and passes a stream to Raft only within its timeline.
package port

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster/driver/gossip/internal/fsm"
	"sheepdog/sheep/rpc/auth"
)

// What a stream is for, as its preamble says.
const (
	streamRaft    byte = 'r'
	streamControl byte = 'c'
	streamGossip  byte = 'g'
)

// A preamble begins every stream, inside of its encryption:
//
//	offset  size  field
//	     0     6  "SHEEP" and the version of the streams, 1
//	     6     1  what the stream is for
//	     7    24  cluster ID of the node that opens it; Raft's streams stay within a timeline
const preambleSize = 7 + fsm.ClusterIDSize

var preambleMagic = []byte("SHEEP\x01")

// preambleTimeout bounds the TLS handshake and the preamble of a stream.
const preambleTimeout = 5 * time.Second

// A Port is the one TCP and UDP port of the cluster's traffic.
type Port struct {
	network   Network
	keys      *auth.Keyring
	Advertise netip.AddrPort       // with the port that is listened on
	clusterID func() fsm.ClusterID // this node's
	log       *slog.Logger

	tcp net.Listener
	udp net.PacketConn

	raft, control *listener
	gossip        chan net.Conn
	packets       chan *memberlist.Packet
	Notices       chan sheep.Incarnation // of processes that have exited
	closed        chan struct{}
	lobby         auth.Lobby // of the streams without their preambles
	refusals      auth.RefusalLog
	once          sync.Once
	wg            sync.WaitGroup

	mu      sync.Mutex
	streams map[string]int // guarded by mu; open ones by host
}

// Config has the fields of gossip.Config that concern the port.
type Config struct {
	Network         Network
	Bind, Advertise netip.AddrPort
	Keys            *auth.Keyring
	Log             *slog.Logger
}

// Listen opens the port. ClusterID returns this node's.
func Listen(cfg Config, clusterID func() fsm.ClusterID) (*Port, error) {
	m := &Port{
		network: cfg.Network, keys: cfg.Keys, clusterID: clusterID, log: cfg.Log,
		gossip:  make(chan net.Conn),
		packets: make(chan *memberlist.Packet, 64),
		Notices: make(chan sheep.Incarnation, 64),
		closed:  make(chan struct{}),
		streams: map[string]int{},
	}
	var err error
	if m.tcp, m.udp, err = cfg.Network.Listen(cfg.Bind); err != nil {
		return nil, fmt.Errorf("listen for the cluster's traffic: %w", err)
	}
	m.Advertise = cfg.Advertise
	number := uint16(m.tcp.Addr().(*net.TCPAddr).Port)
	if m.Advertise.Port() == 0 {
		m.Advertise = netip.AddrPortFrom(m.Advertise.Addr(), number)
	}
	m.raft, m.control = newListener(m), newListener(m)
	m.wg.Go(m.accept)
	m.wg.Go(m.receive)
	return m, nil
}

// Close closes the port and waits for its goroutines. Accepted streams stay open; their
// users close them.
func (m *Port) Close() {
	m.once.Do(func() {
		close(m.closed)
		m.tcp.Close()
		m.udp.Close()
	})
	m.wg.Wait()
}

// accept takes streams until the port is closed.
func (m *Port) accept() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	for {
		conn, err := m.tcp.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			m.log.Warn("accept a stream of the cluster's", "err", err)
			if !m.pause(100 * time.Millisecond) { // out of files: some will be closed
				return
			}
			continue
		}
		if conn = m.count(conn); conn == nil {
			continue
		}
		m.wg.Go(func() { m.serveConn(ctx, conn) })
	}
}

func (m *Port) pause(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-m.closed:
		return false
	}
}

// serveConn passes a stream to Raft, the control server or gossip, as its preamble says.
func (m *Port) serveConn(ctx context.Context, raw net.Conn) {
	ctx, cancel := context.WithTimeout(ctx, preambleTimeout)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { raw.Close() })
	conn, kind, err := m.admit(raw)
	stop() // if it is too late, the stream's user finds it closed
	if errors.Is(err, sheep.ErrDenied) {
		m.refusals.Log(m.log, "refused a node without this cluster's key", "node", raw.RemoteAddr())
		return
	}
	if err != nil {
		m.log.Debug("refused a stream of the cluster's", "node", raw.RemoteAddr(), "err", err)
		return
	}
	switch kind {
	case streamRaft:
		m.raft.put(conn)
	case streamControl:
		m.control.put(conn)
	default:
		select {
		case m.gossip <- conn:
		case <-m.closed:
			conn.Close()
		}
	}
}

// admit secures a stream and reads its preamble. It closes the stream after an error.
func (m *Port) admit(raw net.Conn) (net.Conn, byte, error) {
	defer m.lobby.Enter(raw)()
	conn, err := m.keys.AcceptStream(raw)
	if errors.Is(err, auth.ErrPlain) {
		askForKey(raw)
	}
	if err != nil {
		raw.Close()
		return nil, 0, err
	}
	kind, err := m.readPreamble(conn)
	if err != nil {
		conn.Close()
		return nil, 0, err
	}
	return conn, kind, nil
}

// readPreamble returns what a stream is for.
func (m *Port) readPreamble(conn net.Conn) (byte, error) {
	var b [preambleSize]byte
	if _, err := io.ReadFull(conn, b[:]); err != nil {
		return 0, fmt.Errorf("read the preamble of a stream: %w", err)
	}
	if !bytes.HasPrefix(b[:], preambleMagic) {
		return 0, errors.New("a stream of another program or version")
	}
	theirs, err := fsm.DecodeClusterID(b[7:])
	if err != nil {
		return 0, err
	}
	switch kind := b[6]; kind {
	case streamControl, streamGossip:
		return kind, nil
	case streamRaft:
		// A node without a cluster accepts no Raft stream, so a caller cannot adopt it.
		if own := m.clusterID(); !own.Known() || theirs != own {
			return 0, fmt.Errorf("a stream of cluster %v, this node belongs to %v", theirs, own)
		}
		return kind, nil
	default:
		return 0, fmt.Errorf("a stream for %q", kind)
	}
}

// dial opens a stream.
func (m *Port) dial(ctx context.Context, kind byte, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, preambleTimeout)
	defer cancel()
	raw, err := m.network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { raw.Close() })
	conn, err := m.keys.DialStream(raw)
	if err != nil {
		conn = raw
	} else {
		b := append(append([]byte{}, preambleMagic...), kind)
		_, err = conn.Write(m.clusterID().Append(b))
	}
	if !stop() && err == nil {
		err = context.Cause(ctx)
	}
	if err != nil {
		conn.Close()
		return nil, fmt.Errorf("open a stream to %s: %w", addr, err)
	}
	return conn, nil
}

// receive takes packets until the port is closed.
func (m *Port) receive() {
	buf := make([]byte, 64<<10)
	for {
		n, from, err := m.udp.ReadFrom(buf)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			continue // an error of something sent before
		}
		packet, ok := m.keys.Unseal(buf[:n])
		if !ok || len(packet) == 0 {
			continue
		}
		if inc, ok := decodeNotice(packet); ok {
			select {
			case m.Notices <- inc:
			default: // its sender repeats it
			}
			continue
		}
		select {
		case m.packets <- &memberlist.Packet{Buf: bytes.Clone(packet), From: from, Timestamp: time.Now()}:
		case <-m.closed:
			return
		}
	}
}

// maxKeylessRequest bounds what a closed node reads of a plain stream, in bytes.
const maxKeylessRequest = 4 << 10

// askForKey answers a control request without TLS, so that its sender can tell its operator
// what is missing. The first byte of the preamble has been read.
func askForKey(conn net.Conn) {
	in := bufio.NewReader(io.LimitReader(conn, maxKeylessRequest))
	rest := make([]byte, preambleSize-1)
	if _, err := io.ReadFull(in, rest); err != nil || rest[len(preambleMagic)-1] != streamControl {
		return
	}
	if req, err := http.ReadRequest(in); err == nil {
		req.Body.Close() // reads the rest: a close with unread bytes would reset the stream
		refusal := http.Response{StatusCode: http.StatusUnauthorized, ProtoMajor: 1, ProtoMinor: 1, Close: true}
		_ = refusal.Write(conn) // fails only if the sender has gone
	}
}
