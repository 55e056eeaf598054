package native_test

import (
	"bytes"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/front/native"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/auth/authtest"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/wire/wiretest"
)

const greedyHost, otherHost = "192.0.2.1", "192.0.2.2"

// serveHosts runs a server until the test ends. dial connects to it from a host.
func serveHosts(t *testing.T, h native.Handler, cfg native.Config) (dial func(host string) net.Conn) {
	l, done := newPipes(), make(chan error)
	go func() { done <- native.New(h, slog.New(slog.DiscardHandler), cfg).Serve(t.Context(), l) }()
	t.Cleanup(func() { <-done })
	return func(host string) net.Conn {
		ours, theirs := wiretest.Pipe(host)
		t.Cleanup(func() { ours.Close() })
		l.conns <- theirs
		synctest.Wait()
		return ours
	}
}

func TestStalledClientsDelayNoSmallRequestAndNoOtherHost(t *testing.T) {
	const large = stallBudget / 32
	for name, stall := range map[string]func(net.Conn){
		"frozen within large writes": func(c net.Conn) { announce(c, large) },
		"frozen within small writes": func(c net.Conn) { announce(c, 4096) },
		"answers never read":         func(c net.Conn) { c.Write(bytes.Repeat(read(idEcho, 1, 4096), 1024)) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dial := serveHosts(t, newHandler(), native.Config{Bytes: stallBudget})
				for range 12 {
					go dial(greedyHost).Write(bytes.Repeat(read(idEcho, 1, 16<<10), 256))
					synctest.Wait()
				}
				if d := timeWrite(t, dial(otherHost), large); d > 0 {
					t.Errorf("a large write of another host waited %v", d)
				}
				for range 40 {
					go stall(dial(greedyHost))
					synctest.Wait()
				}
				if d := timeWrite(t, dial(greedyHost), 64<<10); d > 0 {
					t.Errorf("a small write of the same host waited %v", d)
				}
			})
		})
	}
}

func TestAHostWithBusyConnectionsKeepsNoOtherOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dial := serveHosts(t, newHandler(), native.Config{Conns: 4})
		for range 20 {
			send(dial(greedyHost), read(idBlock, 1, 0))
			synctest.Wait()
		}
		timeWrite(t, dial(otherHost), 4096)
	})
}

func TestAFloodOfConnectionsEvictsNoOtherHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dial := serveHosts(t, newHandler(), native.Config{Conns: 4})
		quiet := dial(otherHost)
		for range 100 {
			dial(greedyHost)
		}
		time.Sleep(time.Minute)
		timeWrite(t, quiet, 4096)
	})
}

func TestAHolderOfTheKeyGetsInFromAHostThatHasItsShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		keys := authtest.NewKeyring(t)
		gate := auth.NewGate(auth.Policy{Keys: keys, Clients: []netip.Prefix{netip.MustParsePrefix(greedyHost + "/32")}})
		dial := serveHosts(t, newHandler(), native.Config{Conns: 4, Gate: gate})
		for range 4 {
			send(dial(greedyHost), read(idBlock, 1, 0))
			synctest.Wait()
		}
		keyless := dial(greedyHost)
		send(keyless, read(idEcho, 1, 0))
		if answer, _ := io.ReadAll(keyless); len(answer) > 0 {
			t.Error("a client beyond the share is served")
		}
		keyed, _, err := auth.Credentials{Keys: keys, Role: sheep.RoleAdmin}.Prove(t.Context(), dial(greedyHost))
		must(t, err)
		time.Sleep(time.Minute)
		timeWrite(t, keyed, 4096)
	})
}

// A mixed handler leaves HELLO to a daemon.
type mixed struct {
	*handler
	daemon *native.Daemon
}

func (m mixed) of(h *proto.Header) native.Handler {
	if h.Op == proto.OpHello {
		return m.daemon
	}
	return m.handler
}

func (m mixed) Plan(h *proto.Header) native.Plan { return m.of(h).Plan(h) }
func (m mixed) Serve(r *native.Request)          { m.of(&r.Header).Serve(r) }

func TestPeersGetInFromAHostThatHasItsShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dial := serveHosts(t, mixed{newHandler(), newWorld(t).daemon()}, native.Config{Conns: 4})
		hello := proto.Hello{Version: proto.PeerVersion, Incarnation: 9}.Append(nil)
		header := proto.Header{Version: proto.OpHello.Version(), Op: proto.OpHello, Flags: proto.FlagWrite, DataLen: uint32(len(hello))}
		var peers []net.Conn
		for range 8 { // the first ones find a seat, and the others none
			peer := dial(greedyHost)
			send(peer, header.Append(nil), hello)
			if resp, _ := receive(t, peer); resp.Result != proto.ResultSuccess {
				t.Fatalf("HELLO answers %v", resp.Result)
			}
			peers = append(peers, peer)
			send(dial(greedyHost), read(idBlock, 1, 0))
			synctest.Wait()
		}
		time.Sleep(time.Minute)
		for _, peer := range peers {
			timeWrite(t, peer, 4096)
		}
	})
}
