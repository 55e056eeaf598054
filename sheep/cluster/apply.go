package cluster

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"sheepdog/sheep"
	"sheepdog/sheep/base/codec"
	"sheepdog/sheep/base/placement"
)

// This file connects the pure state to the node. For each entry, state.apply returns the
// effects, and the runtime carries them out in this order:
//
//  1. It installs the new view and publishes it.
//  2. It passes changes of ownership to the node, and starts the node's turn of a plan.
//  3. It wakes the callers that wait for the entry.
//
// So a proposer finds the effect of its message in View when its call returns. The hooks
// run on the goroutine that applies the log. A hook must therefore never wait for a
// proposal.

// machine is the Cluster as its driver sees it.
type machine struct{ c *Cluster }

// An applier holds the private state of the goroutine that applies the log.
type applier struct {
	ctx    context.Context         // of Run; here because turns start from within the log
	cancel context.CancelCauseFunc // ends Run

	member  bool        // this node's join was accepted
	epoch   sheep.Epoch // the newest in the node's store
	ctime   uint64      // of the cluster that the node's store is formatted for
	turns   []running   // the plans that this node runs
	stopped bool        // Stop was called
	reason  error       // why Run ends, unless its context has ended

	missed []PastEpoch // epochs that have begun before this node was a member

	inStep bool          // the last entry had More
	owners []ownerChange // pending until the step ends
	next   []turn        // pending until the step ends

	wg sync.WaitGroup // everything that Run has started
}

// Restore implements Machine. A snapshot does not say when locks ended, so Restore voids
// all older claims.
func (m machine) Restore(index uint64, snapshot []byte) error {
	s := newState()
	if len(snapshot) > 0 {
		var err error
		if s, err = restoreState(snapshot); err != nil {
			return err
		}
	}
	s.index = index
	m.c.mu.Lock()
	defer m.c.mu.Unlock()
	m.c.state = s
	m.c.fences = fences{all: index}
	m.c.applying.missed = nil
	m.c.applying.miss(s)
	return nil
}

// Snapshot implements Machine. The bytes hold only the replicated state, so any member can
// restore them.
func (m machine) Snapshot() []byte {
	m.c.mu.RLock()
	defer m.c.mu.RUnlock()
	return m.c.state.marshal()
}

// Apply implements Machine. It releases mu before it calls hooks, because they read the
// state.
func (m machine) Apply(e Entry) {
	c, a := m.c, &m.c.applying
	c.mu.Lock()
	c.fences.pass(c.state.index, e.Index)
	fx := c.state.apply(e)
	if a.reason != nil { // the node has stopped, but the driver may still take snapshots
		c.mu.Unlock()
		return
	}
	c.fences.raise(fx.fenced, e.Index)
	if fx.epoch && !a.member {
		a.miss(c.state)
	}
	a.inStep = c.state.inStep
	joined := c.state.member(c.inc) != nil && (a.member || !a.inStep) // a join counts only at the end of its step
	c.mu.Unlock()
	switch {
	case joined:
		c.follow(&fx)
	case a.member: // it has left; later entries call no hooks
		a.member = false
		c.lease.Store(false)
	}
	for _, r := range fx.refused {
		if r.member == c.inc {
			c.stop(fmt.Errorf("%w: %w", ErrRefused, r.reason))
		} else if joined && r.member == e.Member {
			c.witness.noteRefusal(e, r.reason)
		}
	}
	if fx.firstMark {
		c.witness.wake()
	}
	c.applied.fire()
	c.answer(e, &fx)
}

// miss records the epoch of s, which began without this node. It forgets the epochs before
// the last healed one and before the format, because recovery never asks for them.
func (a *applier) miss(s *state) {
	a.missed = slices.DeleteFunc(a.missed, func(p PastEpoch) bool { return p.Epoch < s.healed || p.Epoch >= s.epoch })
	if s.epoch != 0 {
		a.missed = append(a.missed, PastEpoch{s.epoch, codec.UnixTime(s.epochTime), slices.Clone(s.nodes)})
	}
}

// follow calls the node's hooks for the effects of one entry. The view comes first, so
// that a new owner or executor works in the right epoch.
func (c *Cluster) follow(fx *effects) {
	a := &c.applying
	first := !a.member
	a.member = true
	if first || fx.view {
		if err := c.install(fx.format); err != nil {
			c.stop(err)
			return
		}
	}
	if first {
		c.announceOwners()
		c.mu.RLock()
		fx.turns = nil // an earlier entry of the same step may have given this node a turn
		for _, p := range c.state.openPlans() {
			fx.turns = append(fx.turns, p.turn())
		}
		c.mu.RUnlock()
		c.lease.Store(true)
		c.contribute()
	}
	for _, d := range fx.done {
		c.endTurn(d.index)
	}
	a.owners = append(a.owners, fx.owners...)
	for _, t := range fx.turns {
		a.next = append(slices.DeleteFunc(a.next, func(earlier turn) bool { return earlier.index == t.index }), t)
	}
	if !a.inStep {
		c.announce()
	}
	if fx.shutdown {
		c.stopHook(sheep.ErrShutdown)
	}
}

// announce passes the pending ownership changes to the node and starts its pending turns.
// After a member's death it must wait for the epoch without that member. In the old epoch,
// the dead member's last writes may have reached only some copies.
func (c *Cluster) announce() {
	a := &c.applying
	for _, o := range a.owners {
		c.cfg.Hooks.Ownership(o.vid, o.old, o.new)
	}
	if len(a.owners) > 0 {
		c.advanced.fire()
	}
	for _, t := range a.next {
		c.startTurn(t)
	}
	a.owners, a.next = nil, nil
}

// announceOwners passes all ownerships to a node that has just joined. For a VDI in
// hand-over it names the previous owner first, because that gateway still writes.
func (c *Cluster) announceOwners() {
	c.mu.RLock()
	var owned []ownerChange
	for _, vid := range c.state.ownedBy(func(owner) bool { return true }) {
		o, before := c.state.owners[vid], Ownership{}
		if m := c.state.member(o.prev); m != nil {
			before = Ownership{Owner: m.inc, Node: m.node, Generation: o.prevGen}
			owned = append(owned, ownerChange{vid: vid, new: before})
		}
		owned = append(owned, ownerChange{vid, before, o.Ownership})
	}
	c.mu.RUnlock()
	for _, o := range owned {
		c.cfg.Hooks.Ownership(o.vid, o.old, o.new)
	}
}

// install builds a view, calls the hooks, and only then publishes the view. So no request
// sees an epoch that the store has not recorded.
func (c *Cluster) install(format bool) error {
	a := &c.applying
	v := c.buildView()
	v.Missed = slices.DeleteFunc(a.missed, func(p PastEpoch) bool { return p.Epoch >= v.Epoch })
	a.missed = nil
	if format || v.Status == OK && v.Settings.Ctime != a.ctime {
		if err := c.cfg.Hooks.Format(v.Settings); err != nil {
			return fmt.Errorf("format the store: %w", err)
		}
		a.ctime, a.epoch = v.Settings.Ctime, 0
	}
	// A store records no epoch of a cluster for which it is not formatted.
	epochChanged := v.Epoch != a.epoch && v.Settings.Ctime == a.ctime
	if err := c.cfg.Hooks.Install(v, epochChanged); err != nil {
		return fmt.Errorf("install epoch %d: %w", v.Epoch, err)
	}
	if epochChanged {
		a.epoch = v.Epoch
		c.log.Info("new epoch", "epoch", v.Epoch, "nodes", len(v.Nodes))
	}
	newRun := c.witness.saveRun()
	c.logDepartures(c.view.Swap(v), v)
	c.changed.fire()
	if newRun {
		c.witness.wake()
	}
	return nil
}

// logDepartures names the members that are in the old view and not in the new one.
func (c *Cluster) logDepartures(old, v *View) {
	if slices.EqualFunc(old.Members, v.Members, func(a, b Member) bool { return a.Incarnation == b.Incarnation }) {
		return
	}
	present := make(map[sheep.Incarnation]bool)
	for _, m := range v.Members {
		present[m.Incarnation] = true
	}
	for _, m := range old.Members {
		if !present[m.Incarnation] {
			c.log.Info("a member is gone", "node", m.Node, "member", m.Incarnation)
		}
	}
}

// buildView returns the view of the current state. It reuses the last ring if the nodes
// are the same.
func (c *Cluster) buildView() *View {
	c.mu.RLock()
	defer c.mu.RUnlock()
	s, last := c.state, c.View()
	v := &View{
		Status:           s.status,
		Level:            s.level,
		Epoch:            s.epoch,
		EpochTime:        codec.UnixTime(s.epochTime),
		Nodes:            slices.Clone(s.nodes),
		Members:          make([]Member, len(s.members)),
		Settings:         s.settings,
		RecoveryDisabled: s.recoveryOff,
		ForcedEpoch:      s.forced,
		HealedEpoch:      s.healed,
		Joined:           c.applying.member,
	}
	s.healing.show(v, c.cfg.HealDelay)
	s.deadlines.show(v)
	v.Uncached, v.orderlySince = s.uncached, s.departures.since
	v.Limits = s.limits
	for i, m := range s.members {
		v.Members[i] = Member{Node: m.node, Incarnation: m.inc, Joined: m.joined, Complete: m.complete, Durable: m.durable, IntactIn: m.intactIn}
	}
	slices.SortFunc(v.Members, func(a, b Member) int { return sheep.CompareAddr(a.Node.Addr, b.Node.Addr) })
	v.Self = slices.IndexFunc(v.Nodes, func(n sheep.Node) bool { return n.Addr == c.self.Addr })
	if v.Ring = last.Ring; !slices.Equal(v.Nodes, last.Nodes) {
		v.Ring = placement.NewRing(v.Nodes)
	}
	return v
}

// answer wakes the local callers that wait for this entry: its proposer, and the proposers
// of the plans that it ends.
func (c *Cluster) answer(e Entry, fx *effects) {
	c.waitMu.Lock()
	defer c.waitMu.Unlock()
	if r := fx.reply; r != nil && r.member == c.inc {
		done, ok := c.waiting[r.seq]
		delete(c.waiting, r.seq)
		switch {
		case !ok:
		case r.plan && r.err == nil:
			c.planned[e.Index] = done
		default:
			done <- outcome{index: e.Index, ownership: r.ownership, err: r.err}
		}
	}
	for _, d := range fx.done {
		err := d.err
		if own := c.failed[d.index]; own != nil {
			err = own
			delete(c.failed, d.index)
		}
		if done, ok := c.planned[d.index]; ok && d.proposer == c.inc {
			delete(c.planned, d.index)
			done <- outcome{index: d.index, result: d.result, err: err}
		}
	}
}

// stop ends Run with the reason. It ends the lease before it calls the hook, so the node
// answers no read while it stops.
func (c *Cluster) stop(reason error) {
	if c.applying.reason == nil {
		c.applying.reason = reason
	}
	c.lease.Store(false)
	c.stopHook(reason)
	c.applying.cancel(reason)
}

// stopHook calls Hooks.Stop, at most once.
func (c *Cluster) stopHook(reason error) {
	if !c.applying.stopped {
		c.applying.stopped = true
		c.cfg.Hooks.Stop(reason)
	}
}

// contributionSize bounds the encoded VDIs of one message.
const contributionSize = MaxMessage / 2

// contribute proposes the limits, attachments and VDIs of this node's store, if the cluster lacks them. It uses
// another goroutine, because a proposal waits for the one that applies the log.
func (c *Cluster) contribute() {
	c.mu.RLock()
	m := c.state.member(c.inc)
	owed := m != nil && m.owed > 0
	c.mu.RUnlock()
	c.applying.wg.Go(func() {
		if err := c.offerLimits(c.applying.ctx); err != nil { // first, because the last VDI starts the cluster
			c.log.Error("tell the cluster the limits that this store has kept", "err", err)
		}
		if err := c.offerAttachments(c.applying.ctx); err != nil {
			c.log.Error("tell the cluster the attachments that this store has kept", "err", err)
		}
		for vdis := c.cfg.History.VDIs; owed && len(vdis) > 0; {
			n := fitting(vdis)
			if _, err := c.propose(c.applying.ctx, contributeMsg{vdis[:n]}); err != nil {
				c.log.Error("tell the cluster the VDIs of this store", "err", err)
				return
			}
			vdis = vdis[n:]
		}
	})
}

// fitting returns how many of vdis fit into one message, at least one.
func fitting(vdis []KnownVDI) int {
	size := 0
	for i, v := range vdis {
		size += vdiSize + 4 + len(v.VDI.Name)
		if size > contributionSize && i > 0 {
			return i
		}
	}
	return len(vdis)
}
