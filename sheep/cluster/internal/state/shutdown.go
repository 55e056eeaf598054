package state

import (
	"slices"

	"sheepdog/sheep"
)

// A cluster shuts down in two steps. First every gateway finishes the requests of its
// clients and logs that it is quiet. The nodes keep serving each other meanwhile. When all
// members are quiet or gone, the status becomes Shutdown and the stores may close. A store
// that closed earlier would miss writes.

// shutdown is how far the cluster has come in that.
type shutdown struct {
	stopping bool    // it shuts down when the open plans are done
	quieting bool    // it shuts down when all gateways are quiet
	waiting  []Entry // joins that wait for its end
}

// ShutdownMsg stops all daemons, after the open plans. A second one does not
// wait for them.
type ShutdownMsg struct{}

func (ShutdownMsg) kind() messageKind      { return kindShutdown }
func (ShutdownMsg) append(b []byte) []byte { return b }

func (ShutdownMsg) apply(s *state, _ *member, _ *Entry, fx *Effects) error {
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
func (s *state) beginStop(fx *Effects) {
	fx.Shutdown, s.quieting = true, true
	s.stopWhenQuiet(fx)
}

// stopWhenQuiet sets the status Shutdown once all gateways are quiet. A waiting cluster
// serves no clients, so it stops at once.
func (s *state) stopWhenQuiet(fx *Effects) {
	busy := func(m *member) bool { return !m.quiet }
	if !s.quieting || s.status == Shutdown || s.status == OK && slices.ContainsFunc(s.members, busy) {
		return
	}
	s.status = Shutdown
	fx.View = true
}

// QuietMsg says that the proposer's gateway has finished and flushed all client requests,
// and admits no more.
type QuietMsg struct{}

func (QuietMsg) kind() messageKind      { return kindQuiet }
func (QuietMsg) append(b []byte) []byte { return b }

func (QuietMsg) apply(s *state, from *member, _ *Entry, fx *Effects) error {
	from.quiet = true
	s.attachments.Suspend(from.inc, s.index)
	s.stopWhenQuiet(fx)
	return nil
}

// DurableMsg says that the proposer has no deferred writes and will take none. Its leave
// then causes no write loss.
type DurableMsg struct{}

func (DurableMsg) kind() messageKind      { return kindDurable }
func (DurableMsg) append(b []byte) []byte { return b }

func (DurableMsg) apply(_ *state, from *member, _ *Entry, fx *Effects) error {
	from.durable, fx.View = true, true
	return nil
}
