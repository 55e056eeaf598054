package gossip

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"sheepdog/sheep"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/driver/gossip/internal/disk"
	"sheepdog/sheep/cluster/driver/gossip/internal/fsm"
	"sheepdog/sheep/cluster/driver/gossip/internal/port"
)

var _ cluster.Driver = (*Driver)(nil)

var (
	errNotMember = fmt.Errorf("%w: this process is not a member", sheep.ErrCluster)
	errLapsed    = fmt.Errorf("%w: the lease of this process has run out", sheep.ErrCluster)
)

// The timeouts of a clean leave. If the leave fails, the others expel the member.
const (
	leaveTimeout = 2 * time.Second // to log its leave
	linger       = time.Second     // to see it logged, and to vote for the leaves of the others
)

// maxDeliveries bounds what Raft has committed and the machine has not applied.
const maxDeliveries = 1024

// A Driver is this process's part in a cluster on many machines.
type Driver struct {
	cfg Config       // set once
	log *slog.Logger // set once

	// Set by Run before anything else may use them.
	inc       sheep.Incarnation
	self      cluster.Self
	data      *disk.Dir
	mux       *port.Port
	raft      *raft.Raft
	snapshots raft.SnapshotStore
	trans     *guardedTransport
	client    *http.Client
	book      *addressBook
	discovery *discovery

	// The parts, each with a state of its own.
	founding  founding
	joiner    joiner
	applier   applier
	lease     lease
	leads     leader
	deaths    deaths
	timelines timelines

	wake wait.Event // something about the leader or the others has changed
	life
}

// A life is how far a Driver's process has come.
type life struct {
	failed  chan error    // has one element when this process cannot go on
	leaving atomic.Bool   // this process wants to leave
	stopped chan struct{} // closed when the machine is given no more

	mu      sync.Mutex
	cluster fsm.ClusterID // guarded by mu; what this node belongs to
	running bool          // guarded by mu
	err     error         // guarded by mu; why Run has returned
}

// New returns a driver. It opens no file and no socket before Run.
func New(cfg Config) *Driver {
	cfg = cfg.withDefaults()
	d := &Driver{cfg: cfg, log: cfg.Log, life: life{failed: make(chan error, 1), stopped: make(chan struct{})}}
	d.founding.d, d.lease.d, d.timelines.d = d, d, d
	d.joiner = joiner{d: d, logged: make(chan struct{})}
	d.applier = applier{d: d, deliveries: make(chan delivery, maxDeliveries)}
	d.leads = leader{d: d, elected: make(chan bool, 16)}
	d.deaths = deaths{d: d, heard: map[sheep.Incarnation]int64{}}
	return d
}

// Run implements cluster.Driver. Before self has joined, m may be restored
// again, from a newer snapshot.
func (d *Driver) Run(ctx context.Context, self cluster.Self, m cluster.Machine) error {
	if err := d.cfg.check(); err != nil {
		return fmt.Errorf("gossip cluster: %w", err)
	}
	if len(self.Hello) > cluster.MaxJoin {
		return fmt.Errorf("join the cluster: %w: %d bytes", sheep.ErrInvalid, len(self.Hello))
	}
	if d.inc, d.self = self.Incarnation, self; self.Locate == nil { // all members are in one zone
		d.self.Locate = func(sheep.Incarnation) (sheep.Node, bool) { return sheep.Node{}, true }
	}
	work, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var wg sync.WaitGroup
	err := d.open(work, &wg, m)
	if err == nil {
		err = d.run(ctx, work, &wg, self, m)
	}
	if d.data != nil && errors.Is(context.Cause(ctx), cluster.ErrSetBack) {
		err = errors.Join(context.Cause(ctx), d.data.AskRenewal())
	}
	d.end(err)
	d.handOff(err)
	cancel()
	d.close()
	wg.Wait()
	return err
}

// run joins, and serves the log until the membership ends.
func (d *Driver) run(ctx, work context.Context, wg *sync.WaitGroup, self cluster.Self, m cluster.Machine) error {
	if err := m.Restore(0, nil); err != nil {
		return err
	}
	d.founding.began = time.Now()
	wg.Go(func() { d.founding.exchangeBeacons(work) })
	wg.Go(func() { d.founding.guard(work) })
	wg.Go(func() { d.leads.monitor(work) })
	wg.Go(d.electSelf)
	wg.Go(func() { d.discovery.run(work) })
	wg.Go(func() { d.book.run(work) })
	wg.Go(func() { d.deaths.bequeath(work) })
	wg.Go(func() { d.deaths.listen(work) })
	wg.Go(func() { d.timelines.watch(work) })
	wg.Go(func() { d.joiner.join(work, self.Hello) })
	return d.serve(ctx, work, wg, m)
}

// serve delivers committed commands to the machine. When ctx ends it logs the leave, and
// keeps delivering until the leave arrives or times out.
func (d *Driver) serve(ctx, work context.Context, wg *sync.WaitGroup, m cluster.Machine) error {
	done := ctx.Done()
	logged := make(chan error, 1) // what became of the leave
	var undelivered, unjoined <-chan time.Time
	for joinLogged := d.joiner.logged; ; {
		select {
		case v := <-d.applier.deliveries:
			if err := d.applier.receive(work, wg, v, m); err != nil {
				return err
			}
			if d.applier.departed {
				return d.applier.leaveErr
			}
		case <-joinLogged:
			joinLogged, unjoined = nil, time.After(d.cfg.ExpelAfter)
		case <-unjoined: // a snapshot may have covered the join, and no lease was renewed
			if !d.applier.joined && done != nil {
				return expelled("the log has not brought its join in time")
			}
		case err := <-d.failed:
			return err
		case <-done:
			done = nil
			d.leaving.Store(true)
			wg.Go(func() { logged <- d.leave(work) })
		case err := <-logged:
			if err != nil || !d.applier.joined {
				return nil // the others will expel what they think is a member
			}
			undelivered = time.After(linger)
		case <-undelivered: // whoever logged the leave may have stopped as well
			return nil
		}
	}
}

// leave logs that this process leaves. It never overtakes the join, which would leave a member
// behind that nobody runs.
func (d *Driver) leave(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	if d.joiner.asked.Load() {
		select {
		case <-d.joiner.logged:
		case <-ctx.Done():
		}
	}
	return d.submit(ctx, fsm.Command{Kind: fsm.KindLeave, Member: d.inc, Time: time.Now().UnixNano(), Data: []byte("left")})
}

// fail ends Run with the error. Only the first call counts.
func (d *Driver) fail(err error) {
	d.lease.start.Store(-1)
	select {
	case d.failed <- err:
	default:
	}
}

// end makes all calls return.
func (d *Driver) end(reason error) {
	if reason == nil {
		reason = errNotMember
	}
	d.lease.start.Store(-1)
	d.mu.Lock()
	d.err, d.running = reason, false
	d.mu.Unlock()
	close(d.stopped)
	d.wake.Fire()
}

// handOff keeps a departing voter running for a moment, so that members which leave at the
// same time still find a majority. If members remain and this node leads, it then
// transfers the leadership.
func (d *Driver) handOff(reason error) {
	if reason != nil || d.raft == nil {
		return
	}
	over := time.After(linger)
	for d.isNeeded() {
		changed := d.wake.Next()
		select {
		case <-changed:
		case <-over:
			if d.raft.State() == raft.Leader {
				if err := d.raft.LeadershipTransfer().Error(); err != nil {
					d.log.Debug("transfer the leadership", "err", err)
				}
			}
			return
		}
	}
}

// isNeeded reports whether the vote of this node may matter to members.
func (d *Driver) isNeeded() bool {
	return len(d.applier.members()) > 0 && slices.ContainsFunc(d.voters(), func(s raft.Server) bool { return string(s.ID) == d.data.ID })
}

// randomNumber returns a number that is not zero.
func randomNumber() uint64 {
	var b [8]byte
	for {
		rand.Read(b[:])
		if n := binary.LittleEndian.Uint64(b[:]); n != 0 {
			return n
		}
	}
}

// isPermanent reports whether err ends a call, and not just one attempt.
func isPermanent(err error) bool {
	return errors.Is(err, cluster.ErrDeparted) || errors.Is(err, fsm.ErrBadCommand)
}
