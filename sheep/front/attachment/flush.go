package attachment

import (
	"context"
	"errors"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/access"
)

// The gateway reports a write loss to whoever flushes, until somebody acknowledges it. That
// may be another client than the one whose writes are lost. So a session acknowledges the loss
// itself. The log then keeps it for the disk, and each attachment hears of it on its own.

// Flush runs flush, which flushes the disk and may run more than once. The error is a
// *sheep.LostWritesError if writes of this client may be lost. Flush repeats that error until
// the caller passes it to sheep.Acked. A client without an attachment has lost nothing.
func (s *Session) Flush(ctx context.Context, flush func() error) error {
	c, mark := s.host.cluster, s.client.beginFlush()
	for {
		before := c.Attachments().StandingOf(s.disk, &s.writer)
		err := flush()
		if head, _ := c.VDITable().Head(s.disk); err == nil && c.Losses().PossibleLoss(head).Since != 0 {
			err = s.host.requests.Flush(ctx, head) // a snapshot may have moved the loss away from the client's VDI
		}
		now := c.Attachments().StandingOf(s.disk, &s.writer)
		lost, isLoss := errors.AsType[*sheep.LostWritesError](err)
		switch {
		case err == nil:
			return s.settle(mark, now)
		case isLoss && now.State == "":
			if s.writer.Anonymous() || s.wrote.Load() || c.View().Level < cluster.LevelAttachments {
				return err // the log does not know who has written
			}
			return nil
		case isLoss:
			if err := s.host.confirm(ctx, lost); err != nil {
				return err
			}
		case !errors.Is(err, sheep.ErrIO) || now.LastLoss == before.LastLoss:
			return err
		}
		// Otherwise another client has confirmed the loss that the owner has answered with.
	}
}

// confirm hands the loss that a flush has met on to the attachments.
func (h *Host) confirm(ctx context.Context, lost *sheep.LostWritesError) error {
	c := h.cluster
	if loss := c.Losses().PossibleLoss(lost.VDI); loss.Unverifiable {
		return c.Losses().AckLoss(ctx, lost.VDI, loss)
	}
	return nil
}

// settle ends a flush that has reached the stores.
func (s *Session) settle(mark uint64, standing access.Standing) error {
	loss := standing.Loss
	hit, spared := s.client.endFlush(mark, standing)
	if spared {
		s.logTold(loss)
	}
	if !hit || loss <= s.heard.Load() {
		return nil
	}
	head, _ := s.host.cluster.VDITable().Head(s.disk)
	return &sheep.LostWritesError{VDI: head, Why: "the nodes that held some deferred writes are gone", Forget: func() {
		s.heard.Store(loss)
		s.passOnHeard()
	}}
}

// passOnHeard settles for the whole client the loss that the session has heard of. A session that has
// not written may be another program with the same identity, and must leave the error to the writer.
func (s *Session) passOnHeard() {
	if loss := s.heard.Load(); loss != 0 && (s.wrote.Load() || s.writer.Client.Exact()) {
		s.client.tell(loss)
		s.logTold(loss)
	}
}

// logTold tells the log that a loss is settled, and does not wait for that. After a failure
// the client may hear of the loss again at another gateway.
func (s *Session) logTold(loss uint64) {
	s.host.spawn(func(ctx context.Context) {
		if err := s.host.cluster.Attachments().Told(ctx, s.disk, s.writer, loss); err != nil && ctx.Err() == nil {
			s.host.log.Warn("a client may hear of a write loss twice", "name", s.disk, "err", err)
		}
	})
}
