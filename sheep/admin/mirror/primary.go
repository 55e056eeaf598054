package mirror

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"sheepdog/sheep/admin"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/rpc/proto"
)

// Run is one run of the schedule of a mirror. A primary brings the other site up to date. A
// secondary finishes what a dead node has left, and fails if its copy is in trouble.
func (c Calls) Run(ctx context.Context, name string) (err error) {
	const attempts = 3 // a command of a person may come between two steps
	for range attempts {
		if err = c.run(ctx, name); !errors.Is(err, errOvertaken) {
			break
		}
	}
	return err
}

func (c Calls) run(ctx context.Context, name string) error {
	m, err := c.get(ctx, name)
	if err != nil || m.Role == Removed {
		return err
	}
	if err := c.followRenames(ctx, &m); err != nil {
		return err
	}
	if m.Role == Secondary {
		return c.watch(ctx, m)
	}
	l, err := c.dial(ctx, m)
	if err != nil {
		return err
	}
	defer l.close()
	s := sender{Calls: c, m: m, link: l, batch: minBatch}
	for current := false; !current; {
		if current, err = s.step(ctx); err != nil {
			return err
		}
	}
	return cmp.Or(c.sweep(ctx, name), s.sendTraits(ctx)) // last, so that their failure keeps no data back
}

// A sender is one run of a primary.
type sender struct {
	Calls
	m     Mirror
	link  *link
	batch int // bytes in the next one
}

// step sends one point, or finds that none is needed. current is false if the point was one of an
// earlier run.
//
// A mirror takes no point before the other site has answered, and none while one is on its way. So
// a long outage costs no snapshots, and a slow round comes to its end.
func (s *sender) step(ctx context.Context) (current bool, _ error) {
	base, theirs, err := s.negotiate(ctx)
	if err != nil {
		return false, err
	}
	if current = s.m.last().ID == base; current {
		if idle, err := s.idle(ctx, theirs); idle || err != nil {
			return true, err
		}
		if err := s.plan(ctx, &s.m); err != nil {
			return false, err
		}
	}
	if s.m.last().Instant == 0 {
		if err := s.take(ctx); err != nil {
			return false, err
		}
	}
	return current, s.send(ctx, base, s.m.last())
}

// negotiate returns the newest point that both sites have, or "". It drops the points that the mirror
// needs no more, and those that a person has deleted.
func (s *sender) negotiate(ctx context.Context) (base string, theirs stateAnswer, err error) {
	if theirs, err = call[stateAnswer](ctx, s.link, verbState, stateRequest{}, nil); err != nil {
		return "", theirs, err
	}
	if theirs.Role == Primary {
		if err := s.update(ctx, &s.m, func(m *Mirror) bool { m.Diverged = true; return true }); err != nil {
			return "", theirs, err
		}
		return "", theirs, s.m.divergence()
	}
	known := s.m.Points
	ours, err := s.intact(ctx, s.m)
	if err != nil {
		return "", theirs, err
	}
	for _, id := range ours {
		if slices.Contains(theirs.Points, id) {
			base = id
		}
	}
	return base, theirs, s.update(ctx, &s.m, func(m *Mirror) bool {
		same := slices.Equal(m.Points, known)
		m.Points = slices.DeleteFunc(m.Points[max(m.index(base), 0):], func(p point) bool { return p.Instant != 0 && !slices.Contains(ours, p.ID) })
		if m.Diverged, m.Acked = false, base; theirs.Discard {
			m.Acked = ""
		}
		return same
	})
}

func (m Mirror) divergence() error {
	if m.Role == Primary {
		return admin.Refuse(admin.Failed, "The sites have diverged, because both are the primary of %s: use 'dog mirror resync %[1]s' at the one whose changes shall go", m.Name)
	}
	return admin.Refuse(admin.Failed, "The copy of %s has diverged from its last point: 'dog mirror resync %[1]s' at its site lets the primary overwrite it", m.Name)
}

// idle reports whether nothing was written since the point that both sites have. It then tells them
// that the copy is current.
func (s *sender) idle(ctx context.Context, theirs stateAnswer) (bool, error) {
	if len(s.m.Points) == 0 || theirs.Discard {
		return false, nil
	}
	news := stateRequest{Point: s.m.last().ID, AsOf: admin.Stamp(time.Now())}
	heads, err := s.heads(ctx, s.m)
	if err != nil {
		return false, err
	}
	if same, err := s.unchanged(ctx, s.m, heads); !same {
		return false, err
	}
	if _, err := call[stateAnswer](ctx, s.link, verbState, news, nil); err != nil {
		return false, err
	}
	return true, s.update(ctx, &s.m, func(m *Mirror) bool { m.AsOf = news.AsOf; return true })
}

// plan records a new point, whose snapshots have yet to be taken.
func (c Calls) plan(ctx context.Context, m *Mirror) error {
	last := m.last().ID
	return c.update(ctx, m, func(m *Mirror) bool {
		same := m.last().ID == last
		m.Points = append(m.Points, point{ID: newID(), Tag: m.newTag()})
		return same
	})
}

// take takes the snapshots of the latest point.
func (s *sender) take(ctx context.Context) error {
	p := s.m.last()
	heads, err := s.heads(ctx, s.m)
	if err != nil {
		return err
	}
	if _, err := s.client.Volumes().SnapshotGroup(ctx, admin.GroupRequest{Names: heads.names(), Tag: p.Tag, Labels: pointLabels(p.Tag)}); err != nil {
		return err
	}
	taken, err := s.find(ctx, heads.names(), p.Tag)
	if err != nil {
		return err
	}
	return s.update(ctx, &s.m, func(m *Mirror) bool {
		if m.last() != p {
			return false
		}
		p.Instant, p.Time = taken[0].SnapTime, admin.Stamp(proto.TimeFromWire(taken[0].SnapTime))
		m.Points[len(m.Points)-1] = p
		return true
	})
}

// send brings the other site from the point base to p.
func (s *sender) send(ctx context.Context, base string, p point) error {
	to, err := s.snapshots(ctx, s.m, p)
	from := make(group, len(to))
	if i := s.m.index(base); i >= 0 && err == nil {
		from, err = s.snapshots(ctx, s.m, s.m.Points[i])
	}
	if err != nil {
		return err
	}
	r := beginRequest{Point: p.ID, Time: p.Time, Base: base}
	for i, h := range to {
		if b := from[i]; b != nil && (b.Size > h.Size || b.BlockShift != h.BlockShift || b.Hyper() != h.Hyper()) {
			from[i] = nil // a clone of the base cannot become this
		}
		r.Volumes = append(r.Volumes, stagedVolume{layoutOf(h), from[i] == nil})
	}
	open, err := call[beginAnswer](ctx, s.link, verbBegin, r, nil)
	for ; err == nil && open.Cursor.Volume >= 0 && open.Cursor.Volume < len(to); open.Cursor = (cursor{Volume: open.Cursor.Volume + 1}) {
		err = s.sendVolume(ctx, open, from[open.Cursor.Volume], to[open.Cursor.Volume])
	}
	if err != nil {
		return err
	}
	if _, err := call[any](ctx, s.link, verbCommit, open.Round, nil); err != nil {
		return err
	}
	return s.update(ctx, &s.m, func(m *Mirror) bool {
		i := m.index(p.ID)
		m.Points, m.Acked, m.AsOf, m.Sent = m.Points[max(i, 0):], p.ID, p.Time, s.link.sent
		return i >= 0
	})
}

// sendVolume sends the changes of one volume, from the cursor on.
func (s *sender) sendVolume(ctx context.Context, open beginAnswer, base, to *proto.InodeHeader) error {
	var batch []byte
	compressor := newCompressor()
	flush := func(end cursor) error {
		if err := s.stillThere(ctx, base, to); err != nil {
			return err
		}
		err := s.sendBatch(ctx, dataRequest{open.Round, open.Cursor, end, len(batch)}, compressor.EncodeAll(batch, nil))
		batch, open.Cursor = batch[:0], end
		return err
	}
	holes := 0
	for c, err := range newComparison(ctx, s.client.Remote(), base, to).changes(ctx, open.Cursor.Offset) {
		if err != nil {
			return err
		}
		if batch = c.append(batch); c.data == nil {
			holes++
		}
		if len(batch) >= s.batch || holes >= maxHoles {
			if holes, err = 0, flush(cursor{open.Cursor.Volume, c.off + c.length}); err != nil {
				return err
			}
		}
	}
	return flush(cursor{Volume: open.Cursor.Volume + 1})
}

// maxHoles bounds the holes of a batch. They cost the link nothing, but the other site its time.
const maxHoles = 16

// sendBatch sends a batch, and pauses as the rate demands. It sizes the next batch so that one takes
// a few seconds: a cut then loses little, and a fast link has few round trips.
func (s *sender) sendBatch(ctx context.Context, r dataRequest, batch []byte) error {
	start := time.Now()
	if _, err := call[any](ctx, s.link, verbData, r, batch); err != nil {
		return err
	}
	if s.m.Rate > 0 {
		due := time.Duration(float64(len(batch)) / float64(s.m.Rate) * float64(time.Second))
		if err := wait.Sleep(ctx, due-time.Since(start)); err != nil {
			return err
		}
	}
	switch took := time.Since(start); {
	case took < time.Second:
		s.batch = min(2*s.batch, maxBatch)
	case took > 4*time.Second:
		s.batch = max(s.batch/2, minBatch)
	}
	return nil
}
