package mirror

import (
	"context"
	"slices"
	"time"

	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/schedule"
)

// Demote makes the primary a secondary, without a loss: it makes the volumes read-only, and waits
// until the other site has all of them. The code is InUse while a client has one.
//
// After a failure the site is still the primary, and its volumes may be read-only. Promote undoes that.
func (c Calls) Demote(ctx context.Context, name string) (Status, error) {
	m, err := c.inRole(ctx, name)
	if err != nil {
		return Status{}, err
	}
	if m.Role == Primary && m.Diverged {
		return Status{}, m.divergence()
	}
	if _, err := c.protect(ctx, m); err != nil {
		return Status{}, err
	}
	if m.Role == Primary {
		if err := c.handOver(ctx, m); err != nil {
			return Status{}, advise(err, "The volumes are read-only: repeat the command, or undo it with 'dog mirror promote %s'", name)
		}
	}
	return c.Get(ctx, name)
}

// inRole returns a mirror that is a primary or a secondary.
func (c Calls) inRole(ctx context.Context, name string) (Mirror, error) {
	m, err := c.get(ctx, name)
	if err == nil && m.Role == Removed {
		err = admin.Refuse(admin.NotFound, "The mirror %s is being removed: finish that with 'dog mirror remove %[1]s'", name)
	}
	return m, err
}

// handOver has the nodes send all that a protected primary has, and then changes its role.
func (c Calls) handOver(ctx context.Context, m Mirror) error {
	run := func() error {
		if _, err := schedule.Of(c.client).Run(ctx, schedule.MirrorPrefix+m.Name); err != nil {
			return err
		}
		return c.update(ctx, &m, func(*Mirror) bool { return true })
	}
	if err := run(); err != nil {
		return err
	}
	// A write that was admitted before the protection may still be on its way. A snapshot waits for it.
	if err := c.plan(ctx, &m); err != nil {
		return err
	}
	if err := run(); err != nil {
		return err
	}
	heads, err := c.protect(ctx, m)
	if err != nil {
		return err
	}
	last := m.last()
	same, err := c.unchanged(ctx, m, heads)
	if err != nil {
		return err
	}
	return c.update(ctx, &m, func(m *Mirror) bool {
		m.Role, m.Diverged = Secondary, false
		return same && m.last() == last && m.Acked == last.ID
	})
}

// Promote makes this site the primary, and lets clients write the volumes.
//
// Without force it asks the other site, which must be a secondary with the same content: nothing is
// lost, and at most one site is the primary. With force it asks nobody, and the volumes keep their
// latest point. If the other site is a primary too, both then report a divergence.
func (c Calls) Promote(ctx context.Context, name string, force bool) (Status, error) {
	m, err := c.inRole(ctx, name)
	if err == nil && m.Role == Secondary {
		err = c.takeOver(ctx, &m, force)
	}
	if err == nil {
		err = c.unprotect(ctx, m)
	}
	if err != nil {
		return Status{}, err
	}
	c.recheck(ctx, name)
	return c.Get(ctx, name)
}

func (c Calls) takeOver(ctx context.Context, m *Mirror, force bool) error {
	if err := c.publish(ctx, m); err != nil {
		return err
	}
	heads, _ := c.heads(ctx, *m) // a lost volume does not keep the others from their promotion
	switch {
	case m.AsOf.IsZero() && (!m.Discard || slices.ContainsFunc(heads, unfilled)):
		return admin.Refuse(admin.Failed, "The first round of %s has not ended, so its volumes are empty here", m.Name)
	case !force && m.Discard:
		return admin.Refuse(admin.Failed, "%s waits for the content of the other site: try again when 'dog mirror status' shows it", m.Name)
	}
	term, last := m.Term, m.last().ID
	if !force {
		if err := c.askToYield(ctx, *m); admin.CodeOf(err) == admin.Unreachable || admin.CodeOf(err) == admin.NotFound {
			return advise(err, "If that site is lost, use --force: this abandons what was written there since %s", m.AsOf.Format(time.RFC3339))
		} else if err != nil {
			return err
		}
	}
	return c.update(ctx, m, func(m *Mirror) bool {
		same := m.Pending == nil && (force || m.Term == term && m.last().ID == last)
		m.Role, m.Round, m.Clean, m.Discard, m.Diverged, m.Acked = Primary, nil, nil, false, false, ""
		return same
	})
}

func (c Calls) askToYield(ctx context.Context, m Mirror) error {
	l, err := c.dial(ctx, m)
	if err != nil {
		return err
	}
	defer l.close()
	_, err = call[any](ctx, l, verbYield, m.last().ID, nil)
	return err
}

// Resync gives up the content of this site after a divergence, and makes it the secondary. The next
// round of the other site sends the difference since their last common point. What the volumes had
// then stays as snapshots, whose tags begin with "diverged".
//
// A site that is the secondary already also gives up its points, because these may be what is wrong.
// The next round then sends everything.
//
// The code is InUse while a client has a volume.
func (c Calls) Resync(ctx context.Context, name string) (Status, error) {
	m, err := c.inRole(ctx, name)
	if err != nil {
		return Status{}, err
	}
	if m.Role == Primary {
		if err := c.checkRival(ctx, m); err != nil {
			return Status{}, err
		}
	}
	if _, err := c.protect(ctx, m); err != nil {
		return Status{}, err
	}
	if err := c.publish(ctx, &m); err != nil {
		return Status{}, err
	}
	err = c.update(ctx, &m, func(m *Mirror) bool {
		if m.Role == Secondary && !m.Discard {
			m.Points, m.Round, m.Clean = nil, nil, nil
		}
		m.Role, m.Discard, m.Diverged, m.Term = Secondary, true, false, m.Term+1
		return m.Pending == nil
	})
	if err != nil {
		return Status{}, err
	}
	return c.Get(ctx, name)
}

// checkRival fails unless the other site is a primary too. Otherwise this one has the only content
// that counts.
func (c Calls) checkRival(ctx context.Context, m Mirror) error {
	l, err := c.dial(ctx, m)
	if err != nil {
		return err
	}
	defer l.close()
	theirs, err := call[stateAnswer](ctx, l, verbState, stateRequest{}, nil)
	if err == nil && theirs.Role != Primary {
		return admin.Refuse(admin.Failed, "This site is the only primary of %s: use the command at the other one, or use 'dog mirror demote'", m.Name)
	}
	return err
}
