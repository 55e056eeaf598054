package harness

import (
	"context"
	"net"
	"os"
	"testing"
	"time"

	"sheepdog/tests/lib/tier"
)

func TestMain(m *testing.M) { Main(m) }

// An endpoint is a UDP socket on a host.
type endpoint struct {
	*net.UDPConn
	t *testing.T
}

func newEndpoint(t *testing.T, h *Hosts, i int) endpoint {
	t.Helper()
	var p endpoint
	err := h.hosts[i].inside(func() (err error) {
		p = endpoint{t: t}
		p.UDPConn, err = net.ListenUDP("udp4", &net.UDPAddr{IP: net.ParseIP(HostAddr(i)), Port: 99})
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	return p
}

// reaches sends datagrams until one arrives, and returns the time since the first.
// It sends 20 in a second, and at most the given number.
func (p endpoint) reaches(q endpoint, datagrams int) (time.Duration, bool) {
	p.t.Helper()
	sent := time.Now()
	for range datagrams {
		if _, err := p.WriteTo([]byte(sent.Format(time.RFC3339Nano)), q.LocalAddr()); err != nil {
			p.t.Fatal(err)
		}
		q.SetReadDeadline(time.Now().Add(50 * time.Millisecond))
		b := make([]byte, 100)
		for {
			n, err := q.Read(b)
			if os.IsTimeout(err) {
				break
			}
			if err != nil {
				p.t.Fatal(err)
			}
			if string(b[:n]) == sent.Format(time.RFC3339Nano) {
				return time.Since(sent), true
			}
		}
	}
	return 0, false
}

func TestLinkFaults(t *testing.T) {
	h := NewHosts(t, 3, func(int) []string { return nil })
	endpoints := []endpoint{newEndpoint(t, h, 0), newEndpoint(t, h, 1), newEndpoint(t, h, 2)}
	reach := func(from, to int, want bool) time.Duration {
		t.Helper()
		datagrams := 8
		if want {
			datagrams = 1000
		}
		took, got := endpoints[from].reaches(endpoints[to], datagrams)
		if got != want {
			t.Errorf("host %d reaches host %d: %v, want %v", from, to, got, want)
		}
		return took
	}
	all := func() {
		t.Helper()
		for i := range endpoints {
			reach(i, (i+1)%3, true)
			reach(i, (i+2)%3, true)
		}
	}
	all()
	h.SetLinkFaults(1, LinkFaults{Deaf: true})
	reach(0, 1, false)
	reach(2, 0, true)
	h.SetLinkFaults(1, LinkFaults{})
	all()
	h.SetLinkFaults(1, LinkFaults{Mute: true})
	reach(1, 2, false)
	reach(2, 0, true)
	h.SetLinkFaults(1, LinkFaults{Strangers: []int{2}})
	reach(0, 1, true)
	reach(1, 0, true)
	reach(1, 2, false)
	reach(2, 1, false)
	h.Part(1, 2)
	reach(0, 1, false)
	h.SetLinkFaults(1, LinkFaults{Delay: 20 * time.Millisecond})
	if took := reach(1, 2, true); took < 20*time.Millisecond {
		t.Errorf("a letter with a delay of 20 ms took %v", took)
	}
	reach(0, 1, false)
	h.SetLinkFaults(1, LinkFaults{Loss: 0.5})
	reach(2, 1, true)
	h.Heal()
	h.SetLinkFaults(1, LinkFaults{})
	all()
}

// TestWireCarriesStreams sends a stream, whose long frames the kernel leaves
// uncut and without checksums, through a wire that loses some.
func TestWireCarriesStreams(t *testing.T) {
	h := NewHosts(t, 2, func(int) []string { return nil })
	var l net.Listener
	var c net.Conn
	err := h.hosts[0].inside(func() (err error) {
		l, err = net.Listen("tcp", HostAddr(0)+":99")
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	h.SetLinkFaults(1, LinkFaults{Loss: 0.01, Delay: time.Millisecond})
	err = h.hosts[1].inside(func() (err error) {
		c, err = net.Dial("tcp", l.Addr().String())
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	in, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	const size = 8 << 20
	go c.Write(make([]byte, size))
	in.SetDeadline(time.Now().Add(timeout))
	begin := time.Now()
	for got := 0; got < size; {
		n, err := in.Read(make([]byte, 1<<20))
		if err != nil {
			t.Fatal(err)
		}
		got += n
	}
	t.Logf("%d bytes in %v", size, time.Since(begin))
}

func TestClocks(t *testing.T) {
	h := NewHosts(t, 1, func(int) []string { return nil })
	if !h.SetClocks(0, 1000*time.Hour) {
		tier.Skip(t, tier.Machine, "this kernel gives no process a clock of its own")
	}
	h.Nodes[0].Start()
	h.Until("sheep to answer", func(ctx context.Context) error {
		_, err := h.Stat(ctx, 0)
		return err
	})
}
