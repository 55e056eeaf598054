package gossip

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"sheepdog/sheep"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/driver/gossip/internal/port"
)

// The leader waits for the lease of a silent member, because that member may still serve. A process
// that has exited serves nobody, and its machine can prove that. So each member leaves a Will with
// a sentinel on its machine, which sends it once the kernel has reported the exit.
//
// A refused connection proves nothing: a firewall refuses too. A notice does. It is sealed with the
// cluster key, and names one incarnation. So it stays true for ever, and a replay does no harm.

// A Will is what the sentinel of a process has to send when that process has exited. Nobody may
// send it earlier: the cluster would go on while the process still answers reads.
type Will struct {
	Notice []byte           // sealed
	To     []netip.AddrPort // the other voters
}

// Execute sends the notice. It repeats that for most of a second, because datagrams get lost. If
// all do, the leader waits for the lease.
func (w Will) Execute(conn net.PacketConn) {
	for _, pause := range [...]time.Duration{0, 50, 200, 500} {
		time.Sleep(pause * time.Millisecond)
		for _, to := range w.To {
			_, _ = conn.WriteTo(w.Notice, net.UDPAddrFromAddrPort(to)) // the other voters may get theirs
		}
	}
}

// deaths keeps this process's will up to date, and collects the notices of the others.
type deaths struct {
	d *Driver

	mu    sync.Mutex
	heard map[sheep.Incarnation]int64 // guarded by mu; when the first notice of a member came
}

// bequeath passes a will to Config.Sentinel, and another one whenever the voters or the keys have
// changed. It returns when ctx ends.
func (x *deaths) bequeath(ctx context.Context) {
	cfg, notice := &x.d.cfg, port.AppendNotice(nil, x.d.inc)
	var last Will
	for cfg.Sentinel != nil && ctx.Err() == nil {
		changed, to := x.d.wake.Next(), x.voterAddresses()
		if opened, ok := cfg.Keys.Unseal(last.Notice); !ok || !bytes.Equal(opened, notice) || !slices.Equal(to, last.To) {
			last = Will{Notice: cfg.Keys.Seal(notice), To: to}
			cfg.Sentinel(last)
		}
		select {
		case <-changed:
		case <-time.After(cfg.Lease / 2): // nothing announces a change of keys
		case <-ctx.Done():
		}
	}
}

// voterAddresses returns those of the other voters.
func (x *deaths) voterAddresses() (all []netip.AddrPort) {
	for _, s := range x.d.voters() {
		addr, err := netip.ParseAddrPort(cmp.Or(x.d.addressOf(string(s.ID)), string(s.Address)))
		if err == nil && string(s.ID) != x.d.data.ID {
			all = append(all, addr)
		}
	}
	return all
}

// listen takes notices until ctx ends.
func (x *deaths) listen(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		select {
		case inc := <-x.d.mux.Notices:
			if m, fresh := x.note(inc); fresh {
				x.d.wake.Fire()
				wg.Go(func() { x.succeed(ctx, raft.ServerID(m.NodeID)) })
			}
		case <-ctx.Done():
			return
		}
	}
}

// note records the death of another member, and reports whether that is news.
func (x *deaths) note(inc sheep.Incarnation) (cluster.Process, bool) {
	m, isMember := x.d.applier.member(inc)
	x.mu.Lock()
	defer x.mu.Unlock()
	if _, known := x.heard[inc]; known || !isMember || inc == x.d.inc {
		return cluster.Process{}, false
	}
	x.heard[inc] = x.d.cfg.Clock()
	return m, true
}

// among returns the members that are known to be dead, with the times of their notices. It
// forgets those that have left.
func (x *deaths) among(members []cluster.Process) map[sheep.Incarnation]int64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	maps.DeleteFunc(x.heard, func(inc sheep.Incarnation, _ int64) bool {
		return !slices.ContainsFunc(members, func(m cluster.Process) bool { return m.Incarnation == inc })
	})
	return maps.Clone(x.heard)
}

// succeed starts an election if the dead node was the leader. The voters take turns, so that they
// do not split the votes. An election is safe at any time.
func (x *deaths) succeed(ctx context.Context, dead raft.ServerID) {
	d := x.d
	voters := slices.DeleteFunc(d.voters(), func(s raft.Server) bool { return s.ID == dead })
	turn := slices.IndexFunc(voters, func(s raft.Server) bool { return string(s.ID) == d.data.ID })
	if _, leader := d.raft.LeaderWithID(); leader != dead && leader != "" || turn < 0 {
		return
	}
	if wait.Sleep(ctx, time.Duration(turn)*d.cfg.ElectionTimeout/4) != nil {
		return
	}
	if _, leader := d.raft.LeaderWithID(); leader == dead || leader == "" {
		d.startElection()
	}
}
