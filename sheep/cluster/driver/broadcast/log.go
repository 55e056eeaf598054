// Package broadcast makes an external.Log of a service that orders messages and stores
// nothing. The log lives in the memory of the processes.
//
// The order of a Bus is not enough for that. When the network splits, each side goes on
// with an order of its own, and the sides disagree about the last messages before the
// split. So a record counts only after processes on a majority of the hosts have
// acknowledged it twice:
//
//   - A record is prepared when a majority has received the same records up to it. Within
//     a ballot, no other record can then be prepared at its position.
//   - It is committed, and delivered, when a majority has prepared it. Every later ballot
//     then begins with it.
//
// A process that is new, or sees no progress, calls a ballot. All others stop and vote. A
// candidate whose log is as new as those of a majority sends it to everybody. It has no
// role after that, so a process that hangs blocks nobody.
//
// A restarted process has forgotten what it acknowledged. If too many have, committed
// records may be lost. The candidate then waits until all leases are over, and begins an
// empty log. The cluster starts again from its stores.
package broadcast

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/driver/external"
)

// A Bus is one process's connection to a group. It delivers each message to the processes
// that it reaches, always including the sender. The processes of one host get the same
// messages in the same order. Different hosts do so while the network is whole.
type Bus interface {
	// Send sends a message of less than 1000 KiB.
	Send(ctx context.Context, data []byte) error

	// Receive calls deliver for each message, until ctx ends or the connection fails.
	// deliver keeps data. Receive runs concurrently with Send and Hosts.
	Receive(ctx context.Context, deliver func(host uint32, data []byte)) error

	// Hosts returns how many hosts are configured, reachable or not.
	Hosts() int

	// Close frees the connection after all other calls have returned.
	Close() error
}

// A Dialer connects to a group. The Log repeats it until it succeeds, or fails with
// sheep.ErrInvalid.
type Dialer func(ctx context.Context) (Bus, error)

// inboxSize bounds the messages that one acknowledgement covers. The service queues the
// rest.
const inboxSize = 64

// redialPause is the time between two attempts to connect.
const redialPause = time.Second

var _ external.Log = (*Log)(nil)

// A Log is one process's copy of the log of a group.
type Log struct {
	dial Dialer
	cfg  external.Config
}

// New returns the log of the group that dial connects to. All processes of the group must
// have the same cfg.Timeout.
func New(dial Dialer, cfg external.Config) *Log { return &Log{dial, cfg.WithDefaults()} }

// A delivery is a message as the Bus has delivered it.
type delivery struct {
	host uint32
	data []byte
}

// Run implements external.Log. It ends with the connection: a process that has missed
// messages must not speak for its host.
func (l *Log) Run(ctx context.Context, outbox <-chan []byte, reader external.Reader) error {
	bus, err := l.connect(ctx)
	if err != nil {
		return err
	}
	defer bus.Close()
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	inbox := make(chan delivery, inboxSize)
	wg.Go(func() {
		cancel(disconnected(bus.Receive(ctx, func(host uint32, data []byte) {
			select {
			case inbox <- delivery{host, data}:
			case <-ctx.Done():
			}
		})))
	})
	return l.serve(ctx, bus, &replica{id: rand.Uint64(), cfg: l.cfg, reader: reader}, inbox, outbox)
}

func (l *Log) connect(ctx context.Context) (Bus, error) {
	for first := true; ; first = false {
		bus, err := l.dial(ctx)
		if err == nil || errors.Is(err, sheep.ErrInvalid) {
			return bus, err
		}
		if first {
			l.cfg.Log.Warn("waiting for the service of the cluster driver", "err", err)
		}
		select {
		case <-time.After(redialPause):
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// serve feeds the replica and sends its messages.
func (l *Log) serve(ctx context.Context, bus Bus, r *replica, inbox <-chan delivery, outbox <-chan []byte) error {
	tick := time.NewTicker(l.cfg.Heartbeat())
	defer tick.Stop()
	for {
		r.hosts = bus.Hosts()
		for _, m := range r.flush(time.Now()) {
			if err := bus.Send(ctx, m.append(nil)); err != nil {
				return disconnected(err)
			}
		}
		select {
		case d := <-inbox:
			err := r.receive(d, time.Now())
			for n := len(inbox); n > 0 && err == nil; n-- {
				err = r.receive(<-inbox, time.Now())
			}
			if err != nil {
				return err
			}
		case record := <-outbox:
			r.propose(record)
		case <-tick.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

func disconnected(err error) error {
	return fmt.Errorf("%w: %w: %w", sheep.ErrCluster, cluster.ErrRejoin, err)
}
