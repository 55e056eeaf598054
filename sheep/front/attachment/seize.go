package attachment

import (
	"context"
	"errors"

	"sheepdog/sheep"
)

// Seize claims the disk for a client whose connections are paths, of which only one may change it.
// The log fences the sessions at other gateways, and Seize those at this one that are older than s.
// It must come before all changes of s. Its errors are those of Change.
func (s *Session) Seize(ctx context.Context, by *sheep.Caller, v sheep.VDIID) error {
	s.seizes = true
	return s.Change(ctx, by, v, false, func() error { return nil })
}

// Overtaken reports whether a later session of the client has fenced this one.
func (s *Session) Overtaken() bool {
	if err := s.refused.Load(); err != nil {
		return errors.Is(*err, sheep.ErrOvertaken)
	}
	head, _ := s.host.cluster.VDITable().Head(s.disk)
	_, err := s.Check(head)
	return errors.Is(err, sheep.ErrOvertaken)
}
