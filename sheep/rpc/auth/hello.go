package auth

import (
	"bytes"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// A connection that proves a key begins with four messages:
//
//	dialer → listener  request header, hello
//	dialer ← listener  response header, hello
//	dialer → listener  proof
//	dialer ← listener  response header, proof
//
// A proof is the HMAC-SHA256 of both hellos, under the key of the role and the side. The
// dialer proves first, so a stranger who dials gets nothing to guess the key from. A
// response other than success ends the exchange. If either hello asks for encryption, a
// TLS handshake follows.

// opHello is the opcode of the first message. It is a gap in the table of C Sheepdog, whose
// daemon refuses it in good order. Later in a connection it is no operation.
const opHello proto.Opcode = 0x80

const (
	helloVersion = 1
	helloSize    = 53
)

// OpeningSize is the length of the first message, in bytes.
const OpeningSize = proto.HeaderSize + helloSize

// openingHeader returns the header of the first message.
func openingHeader() []byte {
	return proto.Header{Version: proto.InternalVersion, Op: opHello, Flags: proto.FlagWrite, DataLen: helloSize}.Append(nil)
}

// IsOpening reports whether a connection that begins with this request header wants to
// prove a key.
func IsOpening(header []byte) bool { return bytes.Equal(header, openingHeader()) }

// A hello is what each side contributes to the challenge.
//
//	offset  size  field
//	     0     1  version, helloVersion
//	     1     1  role that the dialer claims
//	     2     1  1 if this side asks for encryption, else 0
//	     3    32  random number
//	    35    18  endpoint that the dialer has dialled
type hello struct {
	role    sheep.Role
	encrypt bool
	nonce   [32]byte
	target  endpoint
}

func newHello(role sheep.Role, encrypt bool, target endpoint) hello {
	h := hello{role: role, encrypt: encrypt, target: target}
	rand.Read(h.nonce[:])
	return h
}

func (h hello) append(b []byte) []byte {
	var encrypt byte
	if h.encrypt {
		encrypt = 1
	}
	return slices.Concat(b, []byte{helloVersion, byte(h.role), encrypt}, h.nonce[:], h.target[:])
}

func decodeHello(b []byte) (hello, error) {
	switch {
	case len(b) != helloSize || b[0] != helloVersion:
		return hello{}, fmt.Errorf("%w: hello", sheep.ErrVersion)
	case sheep.Role(b[1]) != sheep.RoleAdmin && sheep.Role(b[1]) != sheep.RoleNode || b[2] > 1:
		return hello{}, fmt.Errorf("%w: hello", proto.ErrMalformed)
	}
	return hello{sheep.Role(b[1]), b[2] == 1, [32]byte(b[3:]), endpoint(b[35:])}, nil
}

// An endpoint is an IP address of 16 bytes and a port. It is zero for a UNIX socket.
type endpoint [18]byte

func endpointOf(addr netip.AddrPort) endpoint {
	ip := addr.Addr().As16()
	return endpoint(binary.LittleEndian.AppendUint16(ip[:], addr.Port()))
}

// tcpAddr returns addr without a zone and without the IPv6 form of IPv4, or zero if addr is
// not of TCP.
func tcpAddr(addr net.Addr) netip.AddrPort {
	tcp, ok := addr.(*net.TCPAddr)
	if !ok {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(tcp.AddrPort().Addr().Unmap().WithZone(""), uint16(tcp.Port))
}

// A challenge is the pair of hellos of one connection.
type challenge struct{ dialer, listener hello }

func (c challenge) channel() string { return fmt.Sprintf("role %d", c.dialer.role) }

func (c challenge) encrypted() bool { return c.dialer.encrypt || c.listener.encrypt }

func (c challenge) proof(k Key, of side) []byte {
	mac := hmac.New(sha256.New, k.derive("proof "+c.channel()+" "+string(of)))
	mac.Write(c.listener.append(c.dialer.append(nil)))
	return mac.Sum(nil)
}
