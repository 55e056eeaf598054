package cluster

import (
	"context"
	"fmt"
	"slices"

	"sheepdog/sheep"
)

// A cluster shuts down in two steps. First every gateway finishes the requests of its
// clients and logs that it is quiet. The nodes keep serving each other meanwhile. When all
// members are quiet or gone, the status becomes Shutdown and the stores may close. A store
// that closed earlier would miss writes.

// shutdownMsg stops all daemons, after the open plans. A second one does not
// wait for them.
type shutdownMsg struct{}

func (shutdownMsg) kind() messageKind      { return kindShutdown }
func (shutdownMsg) append(b []byte) []byte { return b }

func (shutdownMsg) apply(s *state, _ *member, _ *Entry, fx *effects) error {
	if s.status == Shutdown || s.quieting {
		return nil
	}
	wait := !s.stopping && s.status == OK && len(s.plans) > 0 // else nobody can run it
	s.stopping = true
	if wait {
		s.dropPlans(func(p *plan) error {
			if p.open {
				return nil
			}
			return sheep.ErrShutdown
		}, fx)
		return nil
	}
	s.beginStop(fx)
	return nil
}

// beginStop tells all gateways to stop serving clients.
func (s *state) beginStop(fx *effects) {
	fx.shutdown, s.quieting = true, true
	s.stopWhenQuiet(fx)
}

// stopWhenQuiet sets the status Shutdown once all gateways are quiet. A waiting cluster
// serves no clients, so it stops at once.
func (s *state) stopWhenQuiet(fx *effects) {
	busy := func(m *member) bool { return !m.quiet }
	if !s.quieting || s.status == Shutdown || s.status == OK && slices.ContainsFunc(s.members, busy) {
		return
	}
	s.status = Shutdown
	fx.view = true
}

// quietMsg says that the proposer's gateway has finished and flushed all client requests,
// and admits no more.
type quietMsg struct{}

func (quietMsg) kind() messageKind      { return kindQuiet }
func (quietMsg) append(b []byte) []byte { return b }

func (quietMsg) apply(s *state, from *member, _ *Entry, fx *effects) error {
	from.quiet = true
	s.eachAt(from.inc, func(d *diskRecords, r *record) { r.suspend(d, s.index) })
	s.stopWhenQuiet(fx)
	return nil
}

// durableMsg says that the proposer has no deferred writes and will take none. Its leave
// then causes no write loss.
type durableMsg struct{}

func (durableMsg) kind() messageKind      { return kindDurable }
func (durableMsg) append(b []byte) []byte { return b }

func (durableMsg) apply(_ *state, from *member, _ *Entry, fx *effects) error {
	from.durable, fx.view = true, true
	return nil
}

// Shutdown tells all daemons to stop after the open plans. It does not wait for them. After
// a second call they stop without finishing the plans.
func (c *Cluster) Shutdown(ctx context.Context) error {
	return c.command(ctx, "shut the cluster down", shutdownMsg{})
}

// Durable records that this node has no deferred writes and will take none. A node calls
// it before a clean leave, so that clients get no false report of a write loss.
func (c *Cluster) Durable(ctx context.Context) error {
	return c.command(ctx, "end deferred writes", durableMsg{})
}

// Quiet records, during a shutdown, that this gateway serves no more clients. It returns
// when all gateways are quiet. The caller may then close the store.
func (c *Cluster) Quiet(ctx context.Context) error {
	if err := c.command(ctx, "end the service for clients", quietMsg{}); err != nil {
		return err
	}
	if err := c.Wait(ctx, func(v *View) bool { return v.Status == Shutdown }); err != nil {
		return fmt.Errorf("wait for the other gateways: %w", err)
	}
	return nil
}
