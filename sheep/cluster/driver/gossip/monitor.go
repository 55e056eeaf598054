package gossip

import (
	"context"
	"sync"

	"github.com/hashicorp/raft"
)

// monitorLeadership runs leaderLoop while this node is Raft's leader. It fires d.wake at
// every change of leader.
func (d *Driver) monitorLeadership(ctx context.Context) {
	news := make(chan raft.Observation, 16)
	o := raft.NewObserver(news, false, func(o *raft.Observation) bool {
		_, ok := o.Data.(raft.LeaderObservation)
		return ok
	})
	d.raft.RegisterObserver(o)
	defer d.raft.DeregisterObserver(o)
	stop := func() {}
	for {
		select {
		case leads := <-d.leaderCh:
			stop()
			stop = func() {}
			if leads {
				stop = d.startLead(ctx)
			}
			d.wake.fire()
		case <-news:
			d.wake.fire()
		case <-ctx.Done():
			stop()
			for { // Raft waits for this to be read
				select {
				case <-d.leaderCh:
				default:
					return
				}
			}
		}
	}
}

// startLead runs leaderLoop in a goroutine. stop ends it and waits for it.
func (d *Driver) startLead(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { d.leaderLoop(ctx) })
	return func() {
		cancel()
		wg.Wait()
	}
}

// electSelf starts an election at once if this node is the only voter.
func (d *Driver) electSelf() {
	if voters := d.voters(); len(voters) == 1 && string(voters[0].ID) == d.data.id {
		d.startElection()
	}
}

// startElection makes this node a candidate, without the wait for Raft's timeouts.
func (d *Driver) startElection() {
	self := raft.ServerAddress(d.mux.advertise.String())
	q := raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}
	if err := d.trans.TimeoutNow(raft.ServerID(d.data.id), self, &q, new(raft.TimeoutNowResponse)); err != nil {
		d.log.Debug("elect this node", "err", err)
	}
}
