package world

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/health"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
)

// outages are the faults that keep their machines down until an operator's commands have ended.
// One seed in five has one of them beside its other faults.
var outages = []fault{
	{name: "operations without nodes", strike: operateWithoutNodes, alone: true},
	{name: "lost zones", strike: loseZone, alone: true, suit: suitRacks},
}

// operateWithoutNodes takes a snapshot of a disk whose policy is not the cluster's default,
// while nodes are away. The snapshot must end, and succeed if a copy of each inode is left.
// The creation of another disk must succeed.
func operateWithoutNodes(m *machine, d dice) {
	w := m.w
	w.await("recovery before nodes go away", w.healed)
	policies := []sheep.Policy{sheep.Replicated(2), sheep.Replicated(3), {Data: 2, Parity: 1}}
	policy := pick(d, slices.DeleteFunc(policies, func(p sheep.Policy) bool { return p == sheep.Replicated(w.plan.copies) })...)
	name := fmt.Sprintf("spare%x", d.Uint32())
	copies := policy.Width()
	if parts, ok := m.parts(); ok { // a node that has been full may still take no objects
		copies = min(copies, parts.Cluster.View().Ring.Zones())
	}
	w.createSpare(name, policy)
	away := []*machine{m}
	if !w.plan.gossip && !d.oneIn(3) { // gossip needs its majority
		away = append(away, w.machines[m.number%len(w.machines)])
	}
	w.without(away, d, func() {
		var both sync.WaitGroup
		both.Go(func() { w.snapshotSpare(name, len(away) < copies) })
		both.Go(func() { w.createSpare(name+"b", sheep.Replicated(3)) })
		both.Wait()
	})
	w.within("a snapshot after the nodes are back", func() { w.snapshotSpare(name, true) })
}

// loseZone takes the power from a whole zone, once health sees no risk for the votes. The
// others must serve.
func loseZone(m *machine, d dice) {
	w := m.w
	w.await("recovery before a zone is lost", w.healed)
	a := w.newAdmin("monitor")
	defer a.close()
	w.await("voters in all zones", func() error {
		c := a.at(m)
		defer c.Close()
		if r := health.Diagnose(context.Background(), c); r.Level >= health.Stopped || r.ZoneLoss.Stops {
			return fmt.Errorf("health is %v: %q", r.Level, r.Reasons)
		}
		return nil
	})
	zone := slices.DeleteFunc(slices.Clone(w.machines), func(o *machine) bool { return w.plan.zone(o.number) != w.plan.zone(m.number) })
	w.without(zone, d, func() { w.createSpare(fmt.Sprintf("spare%x", d.Uint32()), sheep.Replicated(3)) })
}

// suitRacks gives the first rack most of the nodes that start first.
func suitRacks(p *plan) {
	p.racks = []sheep.ZoneID{1, 1, 1, 2, 2, 3, 3}
	p.nodes, p.gateway, p.copies, p.gossip, p.strikes = len(p.racks), false, 3, true, 3
	for i := range p.disks {
		p.disks[i].policy, p.disks[i].watched = sheep.Replicated(3), false
	}
}

// zone returns the zone of the machine with the number.
func (p plan) zone(number int) sheep.ZoneID {
	if p.racks != nil {
		return p.racks[number-1]
	}
	return sheep.ZoneID(number)
}

// without runs commands while the machines have no power.
func (w *world) without(away []*machine, d dice, commands func()) {
	for _, m := range away {
		w.note(m.name, "loses its power")
		m.cutPower(d)
	}
	w.within(fmt.Sprintf("commands without %v", away), commands)
	for _, m := range away {
		m.restart(0)
	}
}

// createSpare creates a disk that no guest uses.
func (w *world) createSpare(name string, policy sheep.Policy) {
	a := w.newAdmin(name + ".admin")
	defer a.close()
	newDisk(w, name, diskPlan{policy: policy}).create(a)
}

// snapshotSpare takes a snapshot. Unless it must succeed, it also accepts that nodes are missing.
func (w *world) snapshotSpare(name string, mustSucceed bool) {
	a := w.newAdmin(name + ".backup")
	defer a.close()
	a.insist(newDisk(w, name, diskPlan{}), "takes a snapshot", func(ctx context.Context, c *remote.Cluster) error {
		_, err := c.TakeSnapshot(ctx, &proto.InodeHeader{Name: name}, "")
		if errors.Is(err, sheep.ErrHalt) && !mustSucceed {
			return nil
		}
		return err
	})
}
