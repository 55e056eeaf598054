package auth

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"math/big"
)

// A side is an end of a connection. The two sides derive different keys, so neither one
// accepts its own messages.
type side string

const (
	dialer   side = "dialer"
	listener side = "listener"
)

// tlsConfig returns the configuration of one side for TLS 1.3.
//
// Each side has an Ed25519 key pair that follows from k and the channel. TLS makes both
// prove their private keys, and each compares the other's public key with the one that it
// derives. There is no authority, name or date.
func (k Key) tlsConfig(channel string, own, other side) *tls.Config {
	identity := func(s side) ed25519.PrivateKey {
		return ed25519.NewKeyFromSeed(k.derive("tls " + channel + " " + string(s)))
	}
	private, expected := identity(own), identity(other).Public().(ed25519.PublicKey)
	template := &x509.Certificate{SerialNumber: big.NewInt(1)}
	cert := must(x509.CreateCertificate(rand.Reader, template, template, private.Public(), private))
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		ServerName:             k.String(), // lets a listener with several keys choose
		Certificates:           []tls.Certificate{{Certificate: [][]byte{cert}, PrivateKey: private}},
		ClientAuth:             tls.RequireAnyClientCert,
		InsecureSkipVerify:     true, // VerifyConnection checks the one key that counts
		SessionTicketsDisabled: true,
		VerifyConnection: func(s tls.ConnectionState) error {
			if len(s.PeerCertificates) != 1 || !expected.Equal(s.PeerCertificates[0].PublicKey) {
				return errUnproven
			}
			return nil
		},
	}
}

// A tlsConn closes without the alert of TLS, which would wait for a stalled reader. All our
// protocols frame their messages, so they notice a cut without it.
type tlsConn struct{ *tls.Conn }

func (c tlsConn) Close() error { return c.NetConn().Close() }
