package nbd_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"sheepdog/nbd"
	"sheepdog/sheep/base/block"
)

// choose gets a client of a pipe as far as the requests.
func (c *client) choose(name string) {
	c.t.Helper()
	c.read(18)
	c.send(u32(3))
	c.option(optGo, ask(name))
	c.reply(optGo, repInfo)
	c.reply(optGo, repACK)
}

func TestDrainAnswersWhatItHasReadAndNothingElse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, m := newPipes(), newMemory(1<<20)
		s := serveAt(t, exports{"a": m}, nbd.Config{}, l)
		c := l.dial(t)
		c.choose("a")
		release := m.block()
		c.request(cmdWrite, 0, 0, 4, []byte("ewes"))
		synctest.Wait()
		s.stop()
		synctest.Wait()
		go c.Write(append(request(cmdWrite, 0, cookie(64), 64, 4), "rams"...)) // nobody reads that
		synctest.Wait()
		select {
		case err := <-s.done:
			t.Fatalf("Serve returns %v with a write in flight", err)
		default:
		}
		release()
		if no := c.simple(0); no != 0 {
			t.Errorf("the write in flight answers %d", no)
		}
		if rest := c.closed(); len(rest) > 0 {
			t.Errorf("%x comes at the end", rest)
		}
		if err := <-s.done; err != nil {
			t.Errorf("Serve returns %v", err)
		}
		s.done <- nil
		if m.flushes.Load() == 0 || m.dirtyAtClose.Load() || m.closes.Load() != 1 {
			t.Errorf("%d flushes, dirty %v, %d closes", m.flushes.Load(), m.dirtyAtClose.Load(), m.closes.Load())
		}
		if string(m.data[64:68]) == "rams" {
			t.Error("a write without an answer was carried out")
		}
	})
}

func TestDrainEndsIdleClientsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, m := newPipes(), newMemory(1<<20)
		s := serveAt(t, exports{"a": m}, nbd.Config{}, l)
		c := l.dial(t)
		c.choose("a")
		synctest.Wait()
		start := time.Now()
		s.stop()
		if rest := c.closed(); len(rest) > 0 {
			t.Errorf("%x comes at the end", rest)
		}
		if err := <-s.done; err != nil || time.Since(start) != 0 {
			t.Errorf("Serve returns %v after %v", err, time.Since(start))
		}
		s.done <- nil
	})
}

// TestADeviceThatEndsAnswersNothing has a device say that the server is about to end.
func TestADeviceThatEndsAnswersNothing(t *testing.T) {
	for cmd, op := range map[uint16]string{cmdRead: "read", cmdWrite: "write", cmdFlush: "flush", cmdZeroes: "zero", cmdStatus: "extents"} {
		t.Run(op, func(t *testing.T) {
			m := newMemory(1 << 20)
			m.set(op, fmt.Errorf("%w: this node ends", syscall.ESHUTDOWN))
			c := serve(t, exports{"a": m}, nbd.Config{}).open(t, "a", structured, "base:allocation")
			length, payload := uint64(512), []byte(nil)
			switch cmd {
			case cmdFlush:
				length = 0
			case cmdWrite:
				payload = make([]byte, 512)
			}
			c.request(cmd, 0, 0, length, payload)
			if rest, err := io.ReadAll(c); len(rest) > 0 {
				t.Errorf("the client is answered %x (%v)", rest, err)
			}
			m.set(op, nil)
		})
	}
}

func TestDrainTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, m := newPipes(), newMemory(1<<20)
		s := serveAt(t, exports{"a": m}, nbd.Config{DrainTimeout: 5 * time.Second}, l)
		c := l.dial(t)
		c.choose("a")
		release := m.block()
		defer release()
		c.request(cmdWrite, 0, 0, 4, []byte("ewes"))
		synctest.Wait()
		start := time.Now()
		s.stop()
		if err := <-s.done; err == nil {
			t.Error("Serve hides that it did not finish")
		}
		s.done <- nil
		if d := time.Since(start); d != 5*time.Second {
			t.Errorf("the end takes %v", d)
		}
	})
}

func TestDrainDuringHandshake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newPipes()
		s := serveAt(t, twoDisks(), nbd.Config{}, l)
		c := l.dial(t)
		c.read(18)
		synctest.Wait()
		start := time.Now()
		s.stop()
		c.closed()
		if err := <-s.done; err != nil || time.Since(start) != 0 {
			t.Errorf("Serve returns %v after %v", err, time.Since(start))
		}
		s.done <- nil
	})
}

func TestVanishedClientLosesNothing(t *testing.T) {
	m := newMemory(1 << 20)
	s := serve(t, exports{"a": m}, nbd.Config{})
	c := s.open(t, "a", simple)
	release := m.block()
	for i := range uint64(20) {
		c.request(cmdWrite, 0, i*4096, 4096, ramp(4096))
	}
	await(t, "all writes are under way", func() bool { return m.entered.Load() == 20 })
	c.send(request(cmdWrite, 0, 0, 1<<19, 4096), make([]byte, 100)) // cut off in the middle
	c.Close()
	release()
	await(t, "the device is closed", func() bool { return m.closes.Load() == 1 })
	if m.dirtyAtClose.Load() || m.flushes.Load() == 0 {
		t.Error("the device was closed without a flush")
	}
	for i := range 20 {
		if got := m.data[i*4096+4095]; got != ramp(4096)[4095] {
			t.Errorf("write %d is missing", i)
		}
	}
	if m.data[1<<19] != 0 || m.states[1<<19/blockSize] != 0 {
		t.Error("half a write was carried out")
	}
	await(t, "all memory is given back", func() bool { return s.Stats().InFlight == 0 })
}

// A queue is a device whose writes wait for their turn as long as their clients do.
type queue struct {
	*memory
	turn   chan struct{}
	client block.Client
}

func (q queue) List(context.Context) ([]nbd.Export, error)     { return nil, nil }
func (q queue) Stat(context.Context, string) (nbd.Info, error) { return q.info, nil }

func (q queue) Open(_ context.Context, _ string, c block.Client) (block.Device, nbd.Info, error) {
	q.client = c
	return q, q.info, nil
}

func (q queue) Write(ctx context.Context, p []byte, off uint64, fua bool) error {
	q.entered.Add(1)
	client := q.client.Present(uint64(len(p)))
	select {
	case <-q.turn:
		return q.memory.Write(ctx, p, off, fua)
	case <-client.Done():
		return context.Cause(client)
	}
}

// TestAWriteThatWaitsEndsWithItsClient: the client sends it again over another connection,
// and something newer after it. It does not end with the server, which answers it.
func TestAWriteThatWaitsEndsWithItsClient(t *testing.T) {
	for _, n := range []int64{1, 700} { // that is more than the reader takes: then it cannot read the end
		t.Run(fmt.Sprint(n, " writes"), func(t *testing.T) {
			q := queue{memory: newMemory(1 << 20), turn: make(chan struct{})}
			c := serve(t, q, nbd.Config{}).open(t, "a", simple)
			for range n {
				c.request(cmdWrite, 0, 0, 4, []byte("ewes"))
			}
			await(t, "they wait", func() bool { return q.entered.Load() >= min(n, 256) })
			c.Close()
			await(t, "the device is closed", func() bool { return q.closes.Load() == 1 })
			if q.data[0] != 0 {
				t.Error("a write was carried out though its client had gone")
			}
		})
	}
	t.Run("the server closes the connection", func(t *testing.T) {
		q := queue{memory: newMemory(1 << 20), turn: make(chan struct{})}
		c := serve(t, q, nbd.Config{}).open(t, "a", simple)
		for range 700 {
			c.request(cmdWrite, 0, 0, 4, []byte("ewes"))
		}
		await(t, "they wait", func() bool { return q.entered.Load() >= 256 })
		q.set("write", syscall.ESHUTDOWN)
		q.turn <- struct{}{}
		await(t, "the device is closed", func() bool { return q.closes.Load() == 1 })
	})
	t.Run("the client goes while the server ends", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c, q := stopDuringWrite(t)
			c.Close()
			synctest.Wait()
			close(q.turn)
			synctest.Wait()
			if q.data[0] != 0 {
				t.Error("a write was carried out though its client had gone")
			}
		})
	})
	t.Run("the server ends", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c, q := stopDuringWrite(t)
			close(q.turn)
			if no := c.simple(0); no != 0 {
				t.Errorf("the write answers %d", no)
			}
			c.closed()
		})
	})
}

// stopDuringWrite returns the client of a draining server, whose write waits in the queue.
func stopDuringWrite(t *testing.T) (*client, queue) {
	l, q := newPipes(), queue{memory: newMemory(1 << 20), turn: make(chan struct{})}
	s := serveAt(t, q, nbd.Config{}, l)
	c := l.dial(t)
	c.choose("a")
	c.request(cmdWrite, 0, 0, 4, []byte("ewes"))
	synctest.Wait()
	s.stop()
	synctest.Wait()
	return c, q
}

func TestADeviceLearnsWhenTheClientHasHeardOfItsFailure(t *testing.T) {
	for about, test := range map[string]struct {
		client func(c *client)
		acked  int64
	}{
		"it asks again":      {func(c *client) { c.simple(0); c.request(cmdFlush, 0, 0, 0); c.simple(0) }, 1},
		"it leaves in order": {func(c *client) { c.simple(0); c.request(cmdDisc, 0, 0, 0) }, 1},
		"it closes":          {func(c *client) { c.simple(0); c.Close() }, 1},
		"it breaks off before it has read the reply": {func(c *client) {
			raw, err := c.Conn.(*net.UnixConn).SyscallConn()
			if err != nil {
				t.Fatal(err)
			}
			await(t, "the reply is there", func() (there bool) {
				raw.Control(func(fd uintptr) {
					n, err := unix.IoctlGetInt(int(fd), unix.SIOCINQ)
					there = err != nil || n > 0
				})
				return there
			})
			c.Close()
		}, 0},
	} {
		t.Run(about, func(t *testing.T) {
			m := newMemory(1 << 20)
			m.set("flush", syscall.EIO)
			c := serve(t, exports{"a": m}, nbd.Config{}).open(t, "a", simple)
			c.request(cmdFlush, 0, 0, 0)
			test.client(c)
			m.set("flush", nil)
			c.Close()
			await(t, "the device is closed", func() bool { return m.closes.Load() == 1 })
			if got := m.acked.Load(); got < test.acked || test.acked == 0 && got > 0 {
				t.Errorf("the device was told %d times, want %d", got, test.acked)
			}
		})
	}
}

func TestStuckClientIsCutOff(t *testing.T) {
	for _, tc := range []struct {
		name string
		do   func(c *client)
	}{
		{"neither reads its reply", func(c *client) { c.request(cmdRead, 0, 0, 4096) }},
		{"nor sends its payload", func(c *client) { c.request(cmdWrite, 0, 0, 4096, make([]byte, 99)) }},
		{"nor that of a refused write", func(c *client) { c.request(cmdWrite, 0, 1<<40, 4096, make([]byte, 99)) }},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, m := newPipes(), newMemory(1<<20)
				s := serveAt(t, exports{"a": m}, nbd.Config{StallTimeout: 9 * time.Second}, l)
				c := l.dial(t)
				c.choose("a")
				start := time.Now()
				tc.do(c)
				for s.Stats().Connections > 0 {
					time.Sleep(time.Second)
				}
				if d := time.Since(start); d < 9*time.Second || d > 10*time.Second {
					t.Errorf("cut off after %v", d)
				}
				if n := m.closes.Load(); n != 1 {
					t.Errorf("the device was closed %d times", n)
				}
				if n := s.Stats().InFlight; n != 0 {
					t.Errorf("%d bytes are still taken", n)
				}
			})
		})
	}
}

func TestIdleClientIsNotCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newPipes()
		serveAt(t, twoDisks(), nbd.Config{}, l)
		c := l.dial(t)
		c.choose("a")
		for _, pause := range []time.Duration{time.Hour, 1000 * time.Hour} {
			c.request(cmdWrite, 0, 0, 4, []byte("ewes"))
			if no := c.simple(0); no != 0 {
				t.Fatalf("a write answers %d", no)
			}
			time.Sleep(pause)
		}
	})
}

func TestFailedListenerEndsServing(t *testing.T) {
	a, b := newPipes(), newPipes()
	s := serveAt(t, twoDisks(), nbd.Config{}, a, b)
	a.Close()
	if err := <-s.done; !errors.Is(err, net.ErrClosed) {
		t.Errorf("Serve returns %v", err)
	}
	s.done <- nil
}

func TestServeNeedsAListener(t *testing.T) {
	if err := nbd.NewServer(twoDisks(), nbd.Config{}).Serve(t.Context()); err == nil {
		t.Error("serving nowhere succeeds")
	}
}

// A half-closed connection still gets its answers.
func TestAnswersAfterHalfClose(t *testing.T) {
	c := serve(t, twoDisks(), nbd.Config{}).open(t, "a", simple)
	c.request(cmdRead, 0, 7, 4)
	if err := c.Conn.(*net.UnixConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if got := c.closed(); len(got) != 20 || binary.BigEndian.Uint32(got[4:]) != 0 {
		t.Errorf("got %x", got)
	}
}

func TestFlushFailureReachesTheClient(t *testing.T) {
	m := newMemory(1 << 20)
	c := serve(t, exports{"a": m}, nbd.Config{}).open(t, "a", structured)
	m.set("flush", syscall.EIO)
	c.request(cmdFlush, 0, 0, 0)
	if no := c.answer(0); no != eIO {
		t.Errorf("flush answers %d", no)
	}
}
