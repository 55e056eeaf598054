package gossip

import (
	"slices"

	"github.com/hashicorp/raft"
)

// Compact takes a snapshot now.
func (d *Driver) Compact() error { return d.raft.Snapshot().Error() }

// IsCalled reports whether a node of another cluster has gossiped with this one.
func (d *Driver) IsCalled() bool {
	d.founding.mu.Lock()
	defer d.founding.mu.Unlock()
	return len(d.founding.callers) > 0
}

// Leads reports whether Raft takes this node for the leader.
func (d *Driver) Leads() bool { return d.ended() == nil && d.raft.State() == raft.Leader }

// Pending returns how much the machine has yet to be given.
func (d *Driver) Pending() int { return len(d.applier.deliveries) }

// Neighbours returns the addresses that this node has from beacons.
func (d *Driver) Neighbours() []string {
	d.founding.mu.Lock()
	defer d.founding.mu.Unlock()
	return slices.Clone(d.founding.neighbours)
}

// Applied returns Raft's index of the last command that this node has applied.
func (d *Driver) Applied() uint64 { return d.applier.lastCommand() }
