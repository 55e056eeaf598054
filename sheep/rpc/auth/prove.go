package auth

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// ErrOpen says that a node has no key to check a proof with. It comes with sheep.ErrDenied.
// Anybody on the path can cause it.
var ErrOpen = errors.New("the node runs without a key")

var errUnproven = fmt.Errorf("%w: the other side has not proved the cluster key", sheep.ErrDenied)

// Credentials are what the dialling side of the native protocol proves. The zero value
// proves nothing.
type Credentials struct {
	Keys    *Keyring
	Role    sheep.Role // RoleAdmin or RoleNode
	Encrypt bool       // ask for TLS even if the listener does not
}

// Prove proves the ring's first key over a new connection, and checks that the other side
// knows it. It returns that key, and the connection for requests: raw itself, or TLS over
// it. With the key None and without Encrypt, it sends nothing.
//
// A refusal by either side matches sheep.ErrDenied. The caller closes raw after an error.
func (c Credentials) Prove(ctx context.Context, raw net.Conn) (net.Conn, Key, error) {
	key := c.Keys.primary()
	if key == None() && !c.Encrypt {
		return raw, key, nil
	}
	stop := context.AfterFunc(ctx, func() { raw.Close() })
	conn, err := c.prove(raw, key)
	if !stop() {
		err = context.Cause(ctx)
	}
	return conn, key, err
}

func (c Credentials) prove(raw net.Conn, key Key) (net.Conn, error) {
	ch := challenge{dialer: newHello(c.Role, c.Encrypt, endpointOf(tcpAddr(raw.RemoteAddr())))}
	answer, err := c.exchange(raw, ch.dialer.append(openingHeader()), helloSize)
	if err != nil {
		return nil, err
	}
	if ch.listener, err = decodeHello(answer); err != nil {
		return nil, err
	}
	if answer, err = c.exchange(raw, ch.proof(key, dialer), sha256.Size); err != nil {
		return nil, err
	}
	if !hmac.Equal(answer, ch.proof(key, listener)) {
		return nil, errUnproven
	}
	if !ch.encrypted() {
		return raw, nil
	}
	conn := tlsConn{tls.Client(raw, key.tlsConfig(ch.channel(), dialer, listener))}
	return conn, conn.Handshake()
}

// exchange sends a message, and returns the size bytes that follow a response of success.
func (c Credentials) exchange(conn net.Conn, message []byte, size int) ([]byte, error) {
	if _, err := conn.Write(message); err != nil {
		return nil, err
	}
	header, data := make([]byte, proto.HeaderSize), make([]byte, size)
	if _, err := io.ReadFull(conn, header); err != nil {
		return nil, err
	}
	switch resp, err := proto.DecodeResponse(header); {
	case err != nil:
		return nil, err
	case resp.Result == proto.ResultDenied:
		return nil, c.Keys.Refused()
	case resp.Result == proto.ResultInvalid && c.Keys.primary() == None():
		return nil, fmt.Errorf("%w: the node knows no keys; upgrade it first", sheep.ErrNotSupported)
	case resp.Result == proto.ResultInvalid: // also of C Sheepdog and of earlier builds
		return nil, fmt.Errorf("%w: %w, and cannot prove that it knows %s; --cluster-key %s accepts that",
			sheep.ErrDenied, ErrOpen, c.Keys.File(), NoFile)
	case resp.Result != proto.ResultSuccess:
		return nil, resp.Result.Err()
	}
	_, err := io.ReadFull(conn, data)
	return data, err
}

// Verify is the other side of Credentials.Prove. The caller has read opening, the first
// OpeningSize bytes of the connection, and nothing more. Verify gives the pass the proven
// role, and returns the connection for requests. The caller closes it after an error.
func (p *Pass) Verify(opening []byte) (net.Conn, error) {
	theirs, err := decodeHello(opening[proto.HeaderSize:])
	if err != nil {
		return nil, errors.Join(err, p.respond(proto.ResultVersion, nil))
	}
	ch := challenge{theirs, newHello(theirs.role, p.gate.policy.Encrypt || p.relayed(theirs), theirs.target)}
	key, err := p.challenge(ch)
	if err != nil {
		return nil, err
	}
	conn := p.conn
	if p.encrypted = ch.encrypted(); p.encrypted {
		secured := tlsConn{tls.Server(conn, key.tlsConfig(ch.channel(), listener, dialer))}
		if err := secured.Handshake(); err != nil {
			return nil, err
		}
		conn = secured
	}
	p.leaveLobby()
	p.grant(theirs.role, key, sheep.RoleStranger)
	return conn, nil
}

// relayed reports whether the dialer has dialled another address than this node's. The
// relay may be a tunnel, or a stranger at the address of a dead node who wants to take the
// connection over after the proofs. TLS serves the first and defeats the second.
func (p *Pass) relayed(h hello) bool {
	own := func(addr netip.AddrPort) bool { return addr.IsValid() && endpointOf(addr) == h.target }
	return endpointOf(tcpAddr(p.conn.LocalAddr())) != h.target && !slices.ContainsFunc(p.gate.addrs, own)
}

// challenge exchanges the proofs, and returns the key that the dialer has proved.
func (p *Pass) challenge(ch challenge) (Key, error) {
	if err := p.respond(proto.ResultSuccess, ch.listener.append(nil)); err != nil {
		return Key{}, err
	}
	proof := make([]byte, sha256.Size)
	if _, err := io.ReadFull(p.conn, proof); err != nil {
		return Key{}, err
	}
	keys := p.gate.policy.Keys
	if key, ok := keys.find(func(k Key) bool { return hmac.Equal(proof, ch.proof(k, dialer)) }); ok {
		return key, p.respond(proto.ResultSuccess, ch.proof(key, listener))
	}
	refusal := proto.ResultDenied
	if keys.primary() == None() {
		refusal = proto.ResultInvalid
	}
	return Key{}, errors.Join(errUnproven, p.respond(refusal, nil))
}

func (p *Pass) respond(result proto.Result, data []byte) error {
	header := proto.Response{Op: opHello, Result: result, DataLen: uint32(len(data))}.Append(nil)
	_, err := p.conn.Write(append(header, data...))
	return err
}
