package auth_test

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/auth/authtest"
	"sheepdog/sheep/rpc/proto"
)

const (
	nodeAddr     = "192.0.2.1:7000"
	strangerAddr = "198.51.100.7:40000"
	sentence     = "a very secret sentence"
)

// An end is an end of a pipe with TCP addresses. It records what it sends.
type end struct {
	net.Conn
	local, remote string
	sent          [][]byte
	tamper        func(message []byte) // changes the first message; may be nil
}

func tcp(addr string) net.Addr { return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(addr)) }

func (e *end) LocalAddr() net.Addr  { return tcp(e.local) }
func (e *end) RemoteAddr() net.Addr { return tcp(e.remote) }

func (e *end) Write(p []byte) (int, error) {
	p = bytes.Clone(p)
	if e.tamper != nil && len(e.sent) == 0 {
		e.tamper(p)
	}
	e.sent = append(e.sent, p)
	return e.Conn.Write(p)
}

func (e *end) leaked() bool { return bytes.Contains(slices.Concat(e.sent...), []byte(sentence)) }
func (e *end) closed() bool { return e.SetDeadline(time.Time{}) != nil }

func pipe(t *testing.T, from string) (dialer, listener *end) {
	a, b := net.Pipe()
	t.Cleanup(func() { a.Close() })
	return &end{Conn: a, local: from, remote: nodeAddr}, &end{Conn: b, local: nodeAddr, remote: from}
}

// listen serves a proof and reads one sentence. The returned function waits for that.
func listen(t *testing.T, policy auth.Policy, raw *end) func() *auth.Pass {
	pass := auth.NewGate(policy).Enter(raw)
	t.Cleanup(pass.Leave)
	var wg sync.WaitGroup
	wg.Go(func() {
		opening := make([]byte, auth.OpeningSize)
		io.ReadFull(raw, opening)
		if conn, err := pass.Verify(opening); err == nil {
			io.ReadFull(conn, make([]byte, len(sentence)))
		}
	})
	return func() *auth.Pass { wg.Wait(); return pass }
}

// prove proves keys as an administrator, and sends the sentence.
func prove(t *testing.T, keys *auth.Keyring, raw *end) error {
	conn, _, err := auth.Credentials{Keys: keys, Role: sheep.RoleAdmin, Encrypt: keys.Secret() == auth.None()}.Prove(t.Context(), raw)
	if err != nil {
		raw.Close()
		return err
	}
	_, err = io.WriteString(conn, sentence)
	return err
}

func TestWhichKeysMeet(t *testing.T) {
	for _, tt := range []struct {
		name             string
		dialer, listener []string
		want             bool
	}{
		{"the same key", []string{first}, []string{first}, true},
		{"the listener accepts all its keys", []string{second}, []string{first, second}, true},
		{"a listener that is being closed", []string{first}, []string{"none", first}, true},
		{"the dialer uses only its first", []string{first, second}, []string{second}, false},
		{"a dialer without a key", []string{"none"}, []string{first}, false},
		{"a dialer with a key does not fall back", []string{first}, []string{"none"}, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			theirs, ours := ring(t, tt.dialer...), ring(t, tt.listener...)
			a, b := pipe(t, strangerAddr)
			pass := listen(t, auth.Policy{Keys: ours}, b)
			err := prove(t, theirs, a)
			if role := pass().Role(); (role == sheep.RoleAdmin) != tt.want || errors.Is(err, sheep.ErrDenied) == tt.want {
				t.Errorf("the proof gives role %d and %v", role, err)
			}
			if got := streamArrives(t, theirs, ours); got != tt.want {
				t.Errorf("a stream arrives: %v", got)
			}
			if got, ok := ours.Unseal(theirs.Seal([]byte(sentence))); (ok && string(got) == sentence) != tt.want {
				t.Errorf("a datagram arrives as %q, %v", got, ok)
			}
		})
	}
}

// streamArrives also checks that a stream is encrypted, and that it ends with its key.
func streamArrives(t *testing.T, theirs, ours *auth.Keyring) bool {
	ours, err := auth.Load(ours.File())
	check(t, err)
	a, b := pipe(t, strangerAddr)
	go func() {
		if conn, err := theirs.DialStream(a); err == nil {
			io.WriteString(conn, sentence)
		}
	}()
	conn, err := ours.AcceptStream(b)
	if err != nil {
		return false
	}
	_, err = io.ReadFull(conn, make([]byte, len(sentence)))
	if authtest.Rotate(t, ours); a.leaked() || !b.closed() {
		t.Errorf("the stream is readable: %v; it has ended with its key: %v", a.leaked(), b.closed())
	}
	return err == nil
}

// Among these changes are a higher role, and the removal of the demand for TLS.
func TestEveryByteOfBothHellosIsProved(t *testing.T) {
	keys := ring(t, first)
	for at := proto.HeaderSize; at < auth.OpeningSize; at++ {
		for side := range 2 {
			a, b := pipe(t, strangerAddr)
			[]*end{a, b}[side].tamper = func(message []byte) { message[at] ^= 1 }
			pass := listen(t, auth.Policy{Keys: keys, Encrypt: true}, b)
			if err := prove(t, keys, a); err == nil || pass().Role() != sheep.RoleStranger {
				t.Errorf("a change of byte %d of side %d goes unnoticed", at, side)
			}
		}
	}
}

func TestRecordedProofsAreWorthless(t *testing.T) {
	policy := auth.Policy{Keys: ring(t, first)}
	dialer, listener := pipe(t, strangerAddr)
	pass := listen(t, policy, listener)
	check(t, prove(t, policy.Keys, dialer))
	pass()

	a, b := pipe(t, strangerAddr)
	go io.Copy(io.Discard, a)
	go a.Write(slices.Concat(dialer.sent...))
	if listen(t, policy, b)().Role() != sheep.RoleStranger {
		t.Error("the listener accepts a replay")
	}
	for attack, reflect := range map[string]bool{"replay": false, "reflection": true} {
		a, b := pipe(t, strangerAddr)
		go func() {
			proof, last := make([]byte, sha256.Size), bytes.Clone(listener.sent[1])
			io.ReadFull(b, make([]byte, auth.OpeningSize))
			b.Write(listener.sent[0])
			if io.ReadFull(b, proof); reflect {
				copy(last[proto.HeaderSize:], proof)
			}
			b.Write(last)
			b.Close()
		}()
		if err := prove(t, policy.Keys, a); !errors.Is(err, sheep.ErrDenied) {
			t.Errorf("%s to the dialer: got %v, want a denial", attack, err)
		}
	}
}

func TestWhenAConnectionIsEncrypted(t *testing.T) {
	for _, tt := range []struct {
		name, dialled string
		encrypt, want bool
	}{
		{"not by default", nodeAddr, false, false},
		{"if the listener demands it", nodeAddr, true, true},
		{"if somebody relays it", "192.0.2.2:7000", false, true},
	} {
		keys := ring(t, first)
		a, b := pipe(t, strangerAddr)
		a.remote = tt.dialled
		pass := listen(t, auth.Policy{Keys: keys, Encrypt: tt.encrypt}, b)
		check(t, prove(t, keys, a))
		if got := pass().Encrypted(); got != tt.want || a.leaked() == tt.want {
			t.Errorf("%s: encrypted %v, readable %v", tt.name, got, a.leaked())
		}
	}
}

func TestAConnectionEndsWithItsKey(t *testing.T) {
	keys := ring(t, first)
	a, b := pipe(t, "127.0.0.1:40000")
	wait := listen(t, auth.Policy{Keys: keys}, b)
	check(t, prove(t, keys, a))
	pass := wait()
	if check(t, rewrite(keys, second, first)); b.closed() {
		t.Error("the connection has ended while its key is accepted")
	}
	if check(t, rewrite(keys, second)); !b.closed() || pass.Role() != sheep.RoleStranger {
		t.Error("the connection outlives its key")
	}
}

func TestRolesWithoutAKey(t *testing.T) {
	for _, tt := range []struct {
		from  string
		admin bool
		want  sheep.Role
	}{
		{"127.0.0.1:1", false, sheep.RoleClient},
		{"[::1]:1", true, sheep.RoleAdmin},
		{"[::ffff:10.1.2.3]:1", false, sheep.RoleClient},
		{"10.2.0.1:1", true, sheep.RoleStranger},
	} {
		keys := authtest.OpenKeyring(t)
		gate := auth.NewGate(auth.Policy{Keys: keys, ClientsAdmin: tt.admin, Clients: []netip.Prefix{netip.MustParsePrefix("10.1.0.0/16")}})
		enter := func() *auth.Pass {
			_, conn := pipe(t, tt.from)
			pass := gate.Enter(conn)
			t.Cleanup(pass.Leave)
			return pass
		}
		early, peer := enter(), enter()
		peer.MarkNode()
		authtest.Rotate(t, keys)
		if late := enter(); early.Role() != tt.want || late.Role() != tt.want || peer.Role() != sheep.RoleStranger {
			t.Errorf("%s: role %d from before the node closed, %d after, %d as a node; want %d", tt.from, early.Role(), late.Role(), peer.Role(), tt.want)
		}
	}
}

func TestAFloodDisplacesOnlyItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lobby auth.Lobby
		_, friend := pipe(t, "192.0.2.2:1")
		leave := lobby.Enter(friend)
		flood := make([]*end, 400)
		for i := range flood {
			_, flood[i] = pipe(t, strangerAddr)
			lobby.Enter(flood[i])
		}
		leave()
		if !flood[0].closed() {
			t.Error("the lobby has no bound")
		}
		if time.Sleep(time.Minute); friend.closed() || !flood[len(flood)-1].closed() {
			t.Error("the friend is cut off, or a stranger may stay")
		}
	})
}
