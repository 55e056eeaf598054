package nbd_test

import (
	"context"
	"testing"

	"sheepdog/nbd"
	"sheepdog/sheep/base/block"
)

// A gated export hands its client to the test, and lets the test end each write.
type gated struct {
	exports
	clients chan block.Client
	writes  chan chan struct{}
}

type gatedDevice struct {
	block.Device
	writes chan chan struct{}
}

func (g gated) Open(ctx context.Context, name string, c block.Client) (block.Device, nbd.Info, error) {
	dev, info, err := g.exports.Open(ctx, name, c)
	g.clients <- c
	return gatedDevice{dev, g.writes}, info, err
}

func (d gatedDevice) Write(context.Context, []byte, uint64, bool) error {
	end := make(chan struct{})
	d.writes <- end
	<-end
	return nil
}

// overEachTransport runs test on an open connection that has memory for 128 KiB.
func overEachTransport(t *testing.T, test func(t *testing.T, c *client, g gated, barrier func() <-chan struct{})) {
	for name, secure := range map[string]bool{"plain": false, "TLS": true} {
		t.Run(name, func(t *testing.T) {
			a, g := newAuthority(t), gated{exports{"a": newMemory(1 << 20)}, make(chan block.Client, 1), make(chan chan struct{})}
			c := serve(t, g, nbd.Config{TLS: a.server(t, ""), MaxInFlightConn: 128 << 10}).hello(t)
			if secure {
				c.secure(a.client(t, ""))
			}
			c.option(optGo, ask("a"))
			c.reply(optGo, repInfo)
			c.reply(optGo, repACK)
			test(t, c, g, (<-g.clients).Barrier)
		})
	}
}

// The first write runs, the second waits for its memory, and the third lies in the socket.
func TestABarrierWaitsForEveryChangeThatHasArrived(t *testing.T) {
	overEachTransport(t, func(t *testing.T, c *client, g gated, barrier func() <-chan struct{}) {
		c.request(cmdWrite, 0, 0, 128<<10, ramp(128<<10))
		c.request(cmdWrite, 0, 0, 4096, ramp(4096))
		end := <-g.writes
		c.request(cmdWrite, 0, 0, 4096, ramp(4096))
		passed := barrier()
		for i := range 3 {
			if i > 0 {
				end = <-g.writes
			}
			select {
			case <-passed:
				t.Errorf("the barrier is passed during write %d", i+1)
			default:
			}
			close(end)
			c.simple(0)
		}
		<-passed
	})
}

// The writes of the new connection keep their memory, as they do while they wait at the barrier.
func TestABarrierIsPassedWhileItsWaitersHoldTheMemoryOfTheirMachine(t *testing.T) {
	const size = 1 << 20
	g := gated{exports{"a": newMemory(size)}, make(chan block.Client, 2), make(chan chan struct{})}
	server := serve(t, g, nbd.Config{MaxRequest: size, MaxInFlight: 4 * size})
	old, barrier := server.open(t, "a", simple), (<-g.clients).Barrier
	next := server.open(t, "a", simple)
	for _, n := range []int{size, size / 2} {
		next.request(cmdWrite, 0, 0, uint64(n), ramp(n))
		defer close(<-g.writes)
	}
	old.request(cmdWrite, 0, 0, 4096, ramp(4096))
	small := <-g.writes
	old.request(cmdWrite, 0, 0, size)
	passed := barrier()
	close(small)
	old.send(ramp(size))
	close(<-g.writes)
	<-passed
}

// A client that has given its connection up may never send the rest.
func TestABarrierWaitsForNothingThatHasYetToArrive(t *testing.T) {
	overEachTransport(t, func(t *testing.T, c *client, g gated, barrier func() <-chan struct{}) {
		<-barrier()
		c.request(cmdWrite, 0, 0, 4096, ramp(1000))
		<-barrier()
		c.send(ramp(3096))
		close(<-g.writes)
		if no := c.simple(0); no != 0 {
			t.Errorf("the write answers %d", no)
		}
	})
}
