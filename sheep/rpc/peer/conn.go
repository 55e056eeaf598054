package peer

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/proto"
)

// A Conn is a connection over which two sheep have exchanged their identities.
type Conn struct {
	*rpc.Conn
	nc      net.Conn // as dialled
	peer    proto.Hello
	started time.Time // when the clock of the other side showed 0
}

// Peer returns what the sheep at the other end said of itself.
func (c *Conn) Peer() proto.Hello { return c.peer }

// maxSilence is how long data may stay unacknowledged on the second network.
const maxSilence = 10 * time.Second

// limitSilence makes the kernel break a TCP connection after maxSilence. The cluster does
// not watch the second network, so no new epoch would end the wait.
func limitSilence(nc net.Conn) {
	tcp, ok := nc.(*net.TCPConn)
	if !ok {
		return
	}
	if raw, err := tcp.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // fails only on a closed connection
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(maxSilence.Milliseconds()))
		})
	}
}

// connect dials addr and says hello.
func (p *Pool) connect(ctx context.Context, addr netip.AddrPort) (*Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, p.cfg.DialTimeout)
	defer cancel()
	nc, err := p.cfg.Dial(ctx, addr)
	if err != nil {
		return nil, fmt.Errorf("%w: connect to %s: %w", sheep.ErrNetwork, sheep.FormatAddr(addr), err)
	}
	conn, err := p.open(ctx, nc)
	if err != nil {
		return nil, fmt.Errorf("%w: hello to %s: %w", sheep.ErrNetwork, sheep.FormatAddr(addr), err)
	}
	return conn, nil
}

// open proves the cluster key over nc and greets the peer. It closes nc after an error.
func (p *Pool) open(ctx context.Context, nc net.Conn) (*Conn, error) {
	keys := p.cfg.Keys
	as := auth.Credentials{Keys: keys, Role: sheep.RoleNode, Encrypt: p.cfg.Encrypt && keys.Secret() != auth.None()}
	secured, key, err := as.Prove(ctx, nc)
	if err != nil {
		nc.Close()
		return nil, err
	}
	conn := &Conn{Conn: rpc.NewConn(secured), nc: nc}
	if err := p.greet(ctx, conn); err != nil {
		conn.Close()
		return nil, err
	}
	stop := keys.OnRetire(key, func() { conn.Abort(rpc.ErrClosed) })
	p.wg.Go(func() {
		<-conn.Done()
		stop()
	})
	return conn, nil
}

// greet exchanges hellos over a new connection.
func (p *Pool) greet(ctx context.Context, conn *Conn) error {
	h := proto.Header{Version: proto.PeerVersion, Op: proto.OpHello}
	resp, data, err := conn.Do(ctx, h, p.hello.Append(nil), make([]byte, proto.HelloSize))
	if err != nil {
		return err
	}
	if err := resp.Result.Err(); err != nil {
		return err
	}
	conn.started = time.Now().Add(-proto.DecodePeerReply(resp.Body).Clock)
	conn.peer, err = proto.DecodeHello(data)
	if err == nil && conn.peer.Version != proto.PeerVersion {
		err = fmt.Errorf("%w: it speaks version %d", sheep.ErrVersion, conn.peer.Version)
	}
	return err
}
