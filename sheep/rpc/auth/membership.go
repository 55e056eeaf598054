package auth

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"

	"sheepdog/sheep"
)

// membership is the channel of a cluster driver's own traffic.
const membership = "membership"

// tlsHandshake is the first byte of a TLS connection.
const tlsHandshake = 0x16

// ErrPlain says that a closed node has received a stream without TLS.
var ErrPlain = fmt.Errorf("%w: the other side uses no key", sheep.ErrDenied)

// DialStream secures a stream of a cluster driver that this side has opened. The stream is
// TLS unless the ring uses None. It closes when its key retires. The caller bounds the
// handshake by closing raw. The error is that of Refused if the other side lacks the key.
func (r *Keyring) DialStream(raw net.Conn) (net.Conn, error) {
	key := r.primary()
	if key == None() {
		return r.bind(raw, key), nil
	}
	conn := tls.Client(raw, key.tlsConfig(membership, dialer, listener))
	if err := conn.Handshake(); err != nil {
		if e, ok := errors.AsType[*net.OpError](err); ok && e.Op == "remote error" { // an alert
			err = r.Refused()
		}
		return nil, err
	}
	return r.bind(tlsConn{conn}, key), nil
}

// AcceptStream is the other side of DialStream. A plain stream must not begin with the byte
// 0x16. After ErrPlain, AcceptStream has read one byte of raw and has written none.
func (r *Keyring) AcceptStream(raw net.Conn) (net.Conn, error) {
	first := make([]byte, 1)
	if _, err := io.ReadFull(raw, first); err != nil {
		return nil, err
	}
	raw = peekedConn{raw, io.MultiReader(bytes.NewReader(first), raw)}
	if first[0] != tlsHandshake {
		if !r.Open() {
			return nil, ErrPlain
		}
		return r.bind(raw, None()), nil
	}
	var key Key
	conn := tls.Server(raw, &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		var ok bool
		if key, ok = r.find(func(k Key) bool { return k.String() == hello.ServerName }); !ok {
			return nil, errUnproven
		}
		return key.tlsConfig(membership, listener, dialer), nil
	}})
	if err := conn.Handshake(); err != nil {
		return nil, err
	}
	return r.bind(tlsConn{conn}, key), nil
}

// A peekedConn returns the bytes that were read ahead before the others.
type peekedConn struct {
	net.Conn
	all io.Reader
}

func (c peekedConn) Read(p []byte) (int, error) { return c.all.Read(p) }

// bind makes conn close when key retires.
func (r *Keyring) bind(conn net.Conn, key Key) net.Conn {
	return boundConn{conn, r.OnRetire(key, func() { conn.Close() })}
}

type boundConn struct {
	net.Conn
	unbind func()
}

func (c boundConn) Close() error {
	c.unbind()
	return c.Conn.Close()
}

// Seal encrypts a datagram with AES-256-GCM, unless the ring uses None. It does not protect
// against replay.
func (r *Keyring) Seal(datagram []byte) []byte {
	if key := r.primary(); key != None() {
		return key.aead().Seal(nil, nil, datagram, nil)
	}
	return datagram
}

// Unseal is the inverse of Seal. It returns false if no accepted key fits.
func (r *Keyring) Unseal(sealed []byte) ([]byte, bool) {
	for _, key := range r.all() {
		if datagram, err := key.aead().Open(nil, nil, sealed, nil); err == nil {
			return datagram, true
		}
	}
	return sealed, r.Open()
}

func (k Key) aead() cipher.AEAD {
	return must(cipher.NewGCMWithRandomNonce(must(aes.NewCipher(k.derive("datagrams")))))
}
