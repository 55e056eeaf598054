package mirror

import (
	"context"
	"errors"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/rpc/order"
)

// A stateRequest comes from a primary. With a Point it says that nothing was written since that.
type stateRequest struct {
	Point string    `json:"point,omitempty"`
	AsOf  time.Time `json:"as_of,omitzero"`
}

type stateAnswer struct {
	Role    Role     `json:"role"`
	Points  []string `json:"points,omitempty"`
	Discard bool     `json:"discard,omitempty"`
}

// state answers verbState.
func (c Calls) state(ctx context.Context, m Mirror, r stateRequest) (a stateAnswer, err error) {
	if m.Role == Primary {
		return stateAnswer{Role: Primary}, c.update(ctx, &m, func(m *Mirror) bool { m.Diverged = true; return true })
	}
	if err := c.publish(ctx, &m); err != nil {
		return a, err
	}
	if m.Diverged {
		return a, m.divergence()
	}
	if r.Point != "" {
		err = c.update(ctx, &m, func(m *Mirror) bool {
			m.AsOf = r.AsOf
			return m.last().ID == r.Point && m.Pending == nil && !m.Discard
		})
		return stateAnswer{Role: Secondary}, err
	}
	points, err := c.intact(ctx, m)
	return stateAnswer{Secondary, points, m.Discard}, err
}

// commit answers verbCommit. It makes a point of the staging volumes, and publishes that.
func (c Calls) commit(ctx context.Context, m Mirror, tag string) error {
	if m.Role == Secondary && m.last().Tag == tag {
		return c.publish(ctx, &m)
	}
	if !m.receives(tag) || m.Round.Cursor.Volume < len(m.Volumes) {
		return errOvertaken
	}
	p, clean, err := c.freeze(ctx, m)
	if err != nil {
		return err
	}
	heads, err := c.verify(ctx, m)
	if err != nil {
		return err
	}
	err = c.update(ctx, &m, func(m *Mirror) bool {
		open := m.receives(tag)
		m.Pending = &publication{Heads: heads.numbers(), Tag: m.newTag(), Keep: m.Discard}
		if m.Discard {
			m.Pending.Tag = "diverged." + p.ID
		}
		m.Points, m.Clean, m.Round, m.Discard = []point{p}, clean, nil, false
		return open
	})
	if err != nil {
		return err
	}
	if err := c.publish(ctx, &m); err != nil {
		return err
	}
	_ = c.sweep(ctx, m.Name) // the next run of the schedule tells of a failure
	c.recheck(ctx, m.Name)
	return nil
}

// receives reports whether the round with the tag is open.
func (m Mirror) receives(tag string) bool {
	return m.Role == Secondary && m.Round != nil && m.Round.Point.Tag == tag && len(m.Round.Heads) == len(m.Volumes)
}

// freeze takes the snapshots of a complete round. It returns their point, and the staging volumes
// that follow them. No round has written these, because none has had their numbers.
func (c Calls) freeze(ctx context.Context, m Mirror) (p point, clean []sheep.VDIID, _ error) {
	p = m.Round.Point
	_, err := c.client.Remote().Order(ctx, order.Order{Snapshot: &order.Snapshot{Names: m.staging(), Tag: p.Tag, Labels: pointLabels(p.Tag), Heads: m.Round.Heads}})
	if sheep.IsAny(err, sheep.ErrReadOnly, sheep.ErrNoVDI, sheep.ErrVDIExists) { // a person has touched a staging volume
		err = errors.Join(err, c.update(ctx, &m, func(m *Mirror) bool {
			open := m.receives(p.Tag)
			m.Round = nil
			return open
		}))
	}
	if err != nil {
		return p, nil, err
	}
	frozen, err := c.find(ctx, m.staging(), p.Tag)
	if err != nil {
		return p, nil, err
	}
	p.Instant = frozen[0].SnapTime
	next, err := c.find(ctx, m.staging(), "")
	for i, h := range next {
		if h.Parent != frozen[i].VDI {
			return p, nil, nil
		}
	}
	return p, next.numbers(), err
}

// verify returns the volumes of a secondary, if the mirror may replace their content: they still
// equal its latest point, or a person has given them up. Otherwise it records the divergence.
func (c Calls) verify(ctx context.Context, m Mirror) (group, error) {
	heads, err := c.protect(ctx, m)
	if err != nil || m.Discard {
		return heads, err
	}
	if same, err := c.unchanged(ctx, m, heads); same || err != nil {
		return heads, err
	}
	last := m.last()
	err = c.update(ctx, &m, func(m *Mirror) bool {
		m.Diverged = true
		return m.last() == last && m.Pending == nil && !m.Discard
	})
	if err != nil {
		return nil, err
	}
	return nil, m.divergence()
}

// publish carries out the pending publication, if there is one. Any number of nodes may do so at
// once. The order succeeds only while the volumes have the recorded numbers, and so never after a
// promotion.
func (c Calls) publish(ctx context.Context, m *Mirror) error {
	for m.Pending != nil {
		pending, p := *m.Pending, m.last()
		heads, err := c.heads(ctx, *m)
		if err != nil {
			return err
		}
		failure := c.replace(ctx, *m, heads.names())
		if failure == nil {
			if err := c.markFilled(ctx, heads...); err != nil {
				return err
			}
		}
		if failure != nil && !errors.Is(failure, sheep.ErrReadOnly) && admin.CodeOf(failure) != admin.NotFound {
			return failure
		}
		err = c.update(ctx, m, func(m *Mirror) bool {
			switch {
			case m.Pending == nil || m.Pending.Tag != pending.Tag || !slices.Equal(m.Pending.Heads, pending.Heads):
			case failure == nil:
				m.Pending, m.AsOf = nil, p.Time
			case errors.Is(failure, sheep.ErrReadOnly): // somebody has taken a snapshot of the copy
				m.Pending.Heads = heads.numbers()
			default: // somebody has deleted the point
				m.Pending, m.Diverged = nil, true
			}
			return true
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// replace gives the volumes the content of the latest point, all in one step.
func (c Calls) replace(ctx context.Context, m Mirror, names []string) error {
	content, err := c.snapshots(ctx, m, m.last())
	if err != nil {
		return err
	}
	s := &order.Snapshot{Names: names, Tag: m.Pending.Tag, Heads: m.Pending.Heads}
	if !m.Pending.Keep {
		s.Labels = pointLabels(s.Tag)
	}
	for _, h := range content {
		s.Then = append(s.Then, order.Content{Name: h.Name, VDI: h.VDI, Size: h.Size})
	}
	_, err = c.client.Remote().Order(ctx, order.Order{Snapshot: s})
	return err
}

// yield answers verbYield. It agrees only if the other site has all that this one has.
func (c Calls) yield(ctx context.Context, m Mirror, last string) error {
	if m.Role != Secondary {
		return admin.Refuse(admin.InUse, "it is the primary of %s: use 'dog mirror demote %[1]s' there first", m.Name)
	}
	if m.Discard || m.last().ID != last {
		return admin.Refuse(admin.Failed, "it has another state of %s", m.Name)
	}
	if err := c.publish(ctx, &m); err != nil {
		return err
	}
	if _, err := c.verify(ctx, m); err != nil {
		return err
	}
	return c.update(ctx, &m, func(m *Mirror) bool {
		m.Term++ // ends a promotion of this site that is under way
		return m.last().ID == last
	})
}

// silence is how long a secondary waits beyond two intervals, before its schedule fails.
const silence = 15 * time.Minute

// watch is Run at a secondary.
func (c Calls) watch(ctx context.Context, m Mirror) error {
	if err := c.publish(ctx, &m); err != nil {
		return err
	}
	if err := c.sweep(ctx, m.Name); err != nil {
		return err
	}
	switch lag := time.Since(m.AsOf); {
	case m.Diverged:
		return m.divergence()
	case !m.AsOf.IsZero() && lag > 2*time.Duration(m.Every)+silence:
		return admin.Refuse(admin.Failed, "The copy of %s is %s old: see 'dog mirror status' at the primary", m.Name, admin.Duration(lag).Short())
	}
	return nil
}
