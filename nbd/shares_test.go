package nbd_test

import (
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/nbd"
	"sheepdog/sheep/rpc/wire/wiretest"
)

func (p *pipes) dialFrom(t testing.TB, host string) *client {
	ours, theirs := wiretest.Pipe(host)
	p.clients <- theirs
	t.Cleanup(func() { ours.Close() })
	return &client{Conn: ours, t: t}
}

func TestOneHostHoldsNoOtherUp(t *testing.T) {
	const conns, large = 64, 256 << 10
	synctest.Test(t, func(t *testing.T) {
		l := newPipes()
		serveAt(t, exports{"a": newMemory(4 << 20)}, nbd.Config{MaxConns: conns, MaxRequest: large, MaxInFlight: 32 * large}, l)
		for range conns {
			hog := l.dialFrom(t, "192.0.2.1")
			hog.choose("a")
			hog.Write(request(cmdWrite, 0, 0, 0, large))
			synctest.Wait()
		}
		if rest := l.dialFrom(t, "192.0.2.1").closed(); len(rest) > 0 {
			t.Errorf("a connection beyond the host's share is greeted with %x", rest)
		}
		c, start := l.dialFrom(t, "192.0.2.2"), time.Now()
		c.choose("a")
		c.request(cmdWrite, 0, 0, large, make([]byte, large))
		if no := c.simple(0); no != 0 || time.Since(start) > 0 {
			t.Errorf("a large write of another host answers %d after %v", no, time.Since(start))
		}
	})
}
