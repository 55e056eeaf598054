package gossip

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"sheepdog/sheep/cluster"
)

var _ cluster.Reporter = (*Driver)(nil)

// peers returns the state of all nodes. Only the leader serves it.
func (ld *leader) peers(ctx context.Context) ([]cluster.Peer, error) {
	l, err := ld.leading()
	if err != nil {
		return nil, err
	}
	if err := ld.verify(ctx, l); err != nil {
		return nil, err
	}
	servers, members, now := ld.d.servers(), ld.d.applier.members(), ld.d.cfg.Clock()
	var ids []string
	for _, s := range servers {
		ids = append(ids, string(s.ID))
	}
	missing := ld.d.discovery.missing(ids)
	l.mu.Lock()
	defer l.mu.Unlock()
	var peers []cluster.Peer
	for _, s := range servers {
		p := cluster.Peer{
			ID: string(s.ID), Addr: cmp.Or(ld.d.addressOf(string(s.ID)), string(s.Address)),
			Voter: s.Suffrage == raft.Voter, Leader: string(s.ID) == ld.d.data.ID,
			Suspect: missing[string(s.ID)],
		}
		for _, m := range members {
			if m.NodeID != p.ID {
				continue
			}
			p.Member = m.Incarnation
			if last, ok := l.lastContact[m.Incarnation]; ok {
				p.Silent = max(0, time.Duration(now-last))
			}
			p.Suspect = p.Suspect || p.Silent > 3*ld.d.cfg.Heartbeat
		}
		peers = append(peers, p)
	}
	return peers, nil
}

// Peers implements cluster.Reporter. Without a leader it returns what this node
// finds out by itself.
func (d *Driver) Peers(ctx context.Context) ([]cluster.Peer, error) {
	if err := d.ended(); err != nil {
		return nil, fmt.Errorf("the members of the cluster: %w", err)
	}
	var peers []cluster.Peer
	once, cancel := context.WithTimeout(ctx, d.attempt()/2)
	defer cancel()
	err := d.askLeader(once, pathPeers, struct{}{}, &peers, func() (err error) {
		peers, err = d.leads.peers(once)
		return err
	})
	if err != nil {
		d.log.Debug("ask the leader for the members", "err", err)
		peers = d.peersWithoutLeader(ctx)
	}
	return peers, nil
}

// peersWithoutLeader probes the nodes itself. It returns Raft's servers and all other
// nodes that answer. A silent server is a suspect.
func (d *Driver) peersWithoutLeader(ctx context.Context) []cluster.Peer {
	all := d.probeAll(ctx)
	answered := map[string]string{}
	for _, s := range all {
		answered[s.ID] = cmp.Or(s.addr, d.mux.Advertise.String())
	}
	voters := quorumOf(all).newest.Voters
	members := d.applier.members()
	var peers []cluster.Peer
	add := func(id, addr string) {
		_, there := answered[id]
		p := cluster.Peer{ID: id, Addr: addr, Voter: slices.Contains(voters, id), Suspect: !there}
		if i := slices.IndexFunc(members, func(m cluster.Process) bool { return m.NodeID == id }); i >= 0 {
			p.Member = members[i].Incarnation
		}
		peers = append(peers, p)
	}
	for _, s := range d.servers() {
		id := string(s.ID)
		add(id, cmp.Or(answered[id], d.addressOf(id), string(s.Address)))
		delete(answered, id)
	}
	for _, id := range slices.Sorted(maps.Keys(answered)) {
		add(id, answered[id])
	}
	return peers
}
