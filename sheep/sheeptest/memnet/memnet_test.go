package memnet_test

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep/sheeptest/memnet"
)

var (
	here  = netip.MustParseAddrPort("10.0.0.1:7000")
	there = netip.MustParseAddrPort("10.0.0.2:7000")
)

// A pair is a connection from here to there.
type pair struct {
	net       memnet.Network
	client    *memnet.Host
	near, far net.Conn
}

func withPair(t *testing.T, test func(*testing.T, *pair)) {
	synctest.Test(t, func(t *testing.T) {
		p := new(pair)
		l := p.net.Host(there).Listen(there.Port())
		p.client = p.net.Host(here)
		var err error
		if p.near, err = p.client.Dial(t.Context(), there); err == nil {
			p.far, err = l.Accept()
		}
		if err != nil {
			t.Fatal(err)
		}
		test(t, p)
	})
}

func TestStalledBytesOutliveTheirSender(t *testing.T) {
	withPair(t, func(t *testing.T, p *pair) {
		began := time.Now()
		p.net.Stall(here, there, time.Hour)
		io.WriteString(p.near, "la")
		io.WriteString(p.near, "te")
		p.client.Kill()
		got, err := io.ReadAll(p.far)
		if string(got) != "late" || !errors.Is(err, syscall.ECONNRESET) || time.Since(began) < time.Hour {
			t.Errorf("got %q, %v after %v; want the bytes and a reset after the stall", got, err, time.Since(began))
		}
		if _, err := p.client.Dial(t.Context(), there); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("a killed host dials: %v", err)
		}
	})
}

func TestACloseOverUnreadBytesIsAReset(t *testing.T) {
	for answer, want := range map[string]error{"": io.EOF, "unread": syscall.ECONNRESET} {
		withPair(t, func(t *testing.T, p *pair) {
			io.WriteString(p.far, answer)
			p.near.Close()
			if _, err := p.far.Read(make([]byte, 1)); !errors.Is(err, want) {
				t.Errorf("after the answer %q: got %v, want %v", answer, err, want)
			}
		})
	}
}

func TestADeadlineEndsARead(t *testing.T) {
	withPair(t, func(t *testing.T, p *pair) {
		time.AfterFunc(time.Second, func() { p.far.SetReadDeadline(time.Now()) })
		if _, err := p.far.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("got %v, want a time-out", err)
		}
	})
}

func TestAStallDropsPackets(t *testing.T) {
	withPair(t, func(t *testing.T, p *pair) {
		from, to := p.client.ListenPacket(1), p.net.Host(there).ListenPacket(1)
		p.net.Stall(here, there, time.Second)
		from.WriteTo([]byte("dropped"), to.LocalAddr())
		time.Sleep(time.Second)
		from.WriteTo([]byte("kept"), to.LocalAddr())
		got := make([]byte, 16)
		if n, addr, err := to.ReadFrom(got); err != nil || string(got[:n]) != "kept" || addr.String() != from.LocalAddr().String() {
			t.Errorf("got %q from %v, %v", got[:n], addr, err)
		}
	})
}
