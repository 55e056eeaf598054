package native_test

import (
	"bytes"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep/front/native"
	"sheepdog/sheep/rpc/proto"
)

const stallBudget = 4 << 20

// announce sends the header of a write of n bytes.
func announce(conn net.Conn, n int) {
	conn.Write(request(idEcho, 1, 0, proto.FlagWrite, n).Append(nil))
}

// trickle moves n bytes ten times a second until move fails.
func trickle(move func([]byte) (int, error), n int) {
	for p := make([]byte, n); ; time.Sleep(100 * time.Millisecond) {
		if _, err := move(p); err != nil {
			return
		}
	}
}

// timeWrite returns how long a write of n bytes takes.
func timeWrite(t *testing.T, conn net.Conn, n int) time.Duration {
	t.Helper()
	begin := time.Now()
	conn.SetReadDeadline(begin.Add(time.Minute))
	send(conn, write(idEcho, 2, make([]byte, n)))
	receive(t, conn)
	return time.Since(begin)
}

// TestStalledClientsCostOnePause has so many clients stall that others take the place of
// the evicted ones throughout the test.
func TestStalledClientsCostOnePause(t *testing.T) {
	const size = stallBudget / 32
	for name, stall := range map[string]func(net.Conn){
		"half the budget announced": func(c net.Conn) { announce(c, stallBudget/2) },
		"frozen within a write":     func(c net.Conn) { announce(c, size); c.Write(make([]byte, size/2)) },
		"a payload byte by byte":    func(c net.Conn) { announce(c, size); trickle(c.Write, 1) },
		"answers never read":        func(c net.Conn) { c.Write(bytes.Repeat(read(idEcho, 1, size), 50)) },
		"answers byte by byte":      func(c net.Conn) { c.Write(read(idEcho, 1, size)); trickle(c.Read, 1) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				defer time.Sleep(time.Second) // for trickle to end
				dial, stop := serve(t, newHandler(), native.Config{Bytes: stallBudget})
				defer stop()
				honest := dial()
				for range 20 {
					timeWrite(t, honest, size)
				}
				for range 200 {
					go stall(dial())
				}
				synctest.Wait()
				if d := timeWrite(t, dial(), 4096); d > 0 {
					t.Errorf("a small write of a new client waited %v", d)
				}
				var waited time.Duration
				for range 10 {
					waited += timeWrite(t, honest, size)
					time.Sleep(time.Second)
				}
				if waited > 3*time.Second {
					t.Errorf("ten large writes waited %v in all", waited)
				}
			})
		})
	}
}

func TestASlowClientThatMakesProgressStays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dial, stop := serve(t, newHandler(), native.Config{Bytes: stallBudget})
		defer stop()
		slow := dial()
		announce(slow, stallBudget)
		synctest.Wait()
		announce(dial(), stallBudget)
		for range 16 {
			time.Sleep(time.Second)
			slow.Write(make([]byte, stallBudget/16))
		}
		receive(t, slow)
	})
}

func TestAPausedClientThatOnlyWaitsForItselfStays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dial, stop := serve(t, newHandler(), native.Config{Bytes: stallBudget})
		defer stop()
		paused := dial()
		send(paused, bytes.Repeat(read(idEcho, 1, 1<<20), 8))
		time.Sleep(10 * time.Minute)
		if _, err := io.CopyN(io.Discard, paused, 8*(proto.HeaderSize+1<<20)); err != nil {
			t.Error(err)
		}
	})
}

func TestAClientAtItsOwnLimitEvictsNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dial, stop := serve(t, newHandler(), native.Config{Bytes: stallBudget, ConnRequests: 1})
		defer stop()
		paused, busy := dial(), dial()
		send(paused, read(idEcho, 1, 1<<20))
		for range 100 {
			send(busy, bytes.Repeat(read(idEcho, 1, 512), 2))
			time.Sleep(time.Second)
			receive(t, busy)
			receive(t, busy)
		}
		receive(t, paused)
	})
}

func TestASmallStallDoesNotHoldUpTheLargestRequestForEver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dial, stop := serve(t, newHandler(), native.Config{Bytes: stallBudget})
		defer stop()
		announce(dial(), 4096)
		synctest.Wait()
		if d := timeWrite(t, dial(), stallBudget); d < 29*time.Second || d > 31*time.Second {
			t.Errorf("the write waited %v, want 30 s", d)
		}
	})
}

func TestStalledClientsDoNotUseUpTheConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dial, stop := serve(t, newHandler(), native.Config{Conns: 4})
		defer stop()
		for range 20 {
			announce(dial(), 1)
			synctest.Wait()
		}
		timeWrite(t, dial(), 4096)
	})
}
