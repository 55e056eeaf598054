package mirror

import (
	"context"
	"io"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/admin/schedule"
	"sheepdog/sheep/base/block"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/blockdev"
)

// writers is how many changes of a batch a secondary writes at a time.
const writers = 16

// A layout is what the two sites' volumes have in common. Their redundancy may differ.
type layout struct {
	Size       uint64 `json:"size"`
	BlockShift uint8  `json:"block_size_shift,omitempty"` // 0 for a hyper volume
	Hyper      bool   `json:"hyper,omitempty"`
}

func layoutOf(h *proto.InodeHeader) layout {
	if h.Hyper() {
		return layout{Size: h.Size, Hyper: true}
	}
	return layout{Size: h.Size, BlockShift: h.BlockShift}
}

func (l layout) request(name string, policy sheep.Policy, labels sheep.Labels) admin.CreateRequest {
	return admin.CreateRequest{Name: name, Size: l.Size, BlockShift: l.BlockShift, Hyper: l.Hyper, Redundancy: policy.On(""), Class: policy.Class, Labels: labels}
}

type beginRequest struct {
	Point   string         `json:"point"`
	Time    time.Time      `json:"time"`
	Base    string         `json:"base,omitempty"`
	Volumes []stagedVolume `json:"volumes"`
}

type stagedVolume struct {
	layout
	Empty bool `json:"empty,omitempty"` // the changes start from holes, not from the base
}

type beginAnswer struct {
	Round  string `json:"round"`
	Cursor cursor `json:"cursor"`
}

// begin answers verbBegin.
func (c Calls) begin(ctx context.Context, m Mirror, r beginRequest) (a beginAnswer, _ error) {
	switch {
	case len(r.Volumes) != len(m.Volumes) || !validID(r.Point):
		return a, malformed("the round does not fit the mirror")
	case m.Role != Secondary || m.Pending != nil || !m.Discard && r.Base != "" && r.Point == m.last().ID:
		return a, errOvertaken
	case !m.Discard && r.Base != m.last().ID:
		return a, admin.Refuse(admin.Failed, "the sites have no point of %s in common: 'dog mirror resync %[1]s' there lets the primary overwrite the copy", m.Name)
	}
	staged, err := c.find(ctx, m.staging(), "")
	if err != nil && admin.CodeOf(err) != admin.NotFound {
		return a, err
	}
	if open := m.Round; open != nil && open.Point.ID == r.Point && open.Base == r.Base &&
		(open.Cursor.Volume == len(m.Volumes) || slices.Equal(open.Heads, staged.numbers())) {
		return beginAnswer{open.Point.Tag, open.Cursor}, nil
	}
	clean, last, discard := m.Clean, m.last(), m.Discard
	next := &round{Point: point{ID: r.Point, Time: admin.Stamp(r.Time), Tag: m.newTag(), Staged: true}, Base: r.Base}
	if next.Heads, err = c.stage(ctx, m, r, staged); err != nil {
		return a, err
	}
	return beginAnswer{Round: next.Point.Tag}, c.update(ctx, &m, func(m *Mirror) bool {
		same := m.last() == last && m.Pending == nil && m.Discard == discard && slices.Equal(m.Clean, clean)
		m.Round, m.Clean = next, nil
		return same
	})
}

// stage returns staging volumes that have the content of the base, and that no round has used.
// staged are the present ones, if all exist.
func (c Calls) stage(ctx context.Context, m Mirror, r beginRequest, staged group) (ids []sheep.VDIID, _ error) {
	heads, err := c.heads(ctx, m)
	var base group
	if i := m.index(r.Base); i >= 0 && err == nil {
		base, err = c.snapshots(ctx, m, m.Points[i])
	}
	if err != nil {
		return nil, err
	}
	reusable := len(staged) > 0 && !m.Discard && slices.Equal(m.Clean, staged.numbers())
	for i, name := range m.staging() {
		want := r.Volumes[i]
		switch {
		case !want.Empty && base == nil:
			return nil, errOvertaken
		case !want.Empty && reusable && staged[i].Parent == base[i].VDI && layoutOf(staged[i]) == want.layout:
			ids = append(ids, staged[i].VDI)
			continue
		}
		v, err := c.renew(ctx, m, name, want, base.at(i), heads[i])
		if err != nil {
			return nil, err
		}
		ids = append(ids, sheep.VDIID(v.ID))
	}
	return ids, nil
}

// renew replaces a staging volume by a new one, with the redundancy of the volume like.
func (c Calls) renew(ctx context.Context, m Mirror, name string, want stagedVolume, base, like *proto.InodeHeader) (admin.Volume, error) {
	volumes, labels := c.client.Volumes(), sheep.Internal+sheep.Labels(","+admin.MirrorLabel+"="+m.ID+","+schedule.ExemptLabel+"=")
	policy, err := like.Policy()
	if err == nil {
		_, err = volumes.Delete(ctx, admin.DeleteRequest{Ref: admin.Ref{Name: name}})
	}
	switch {
	case err != nil:
		return admin.Volume{}, err
	case want.Empty:
		r := want.request(name, policy, labels)
		r.Exclusive = true
		return volumes.Create(ctx, r)
	}
	return volumes.Clone(ctx, admin.CloneRequest{Source: admin.Ref{Name: base.Name, Tag: base.Tag}, Name: name, Size: want.Size, Labels: labels, Exclusive: true})
}

// A dataRequest precedes the changes of one volume between two cursors.
type dataRequest struct {
	Round string `json:"round"`
	From  cursor `json:"from"`
	To    cursor `json:"to"`
	Bytes int    `json:"bytes"` // before the compression
}

// receive answers verbData. All changes of a round are those of one point, so a batch that comes
// twice or late does no harm.
func (h handler) receive(ctx context.Context, m Mirror, r dataRequest, in io.Reader) error {
	switch i := r.From.Volume; {
	case i < 0 || i >= len(m.Volumes) || r.To.Volume != i && r.To != cursor{Volume: i + 1}:
		return malformed("the cursors do not fit the mirror")
	case !m.receives(r.Round) || m.Round.Cursor.before(r.From):
		return errOvertaken
	case !m.Round.Cursor.before(r.To):
		return nil
	}
	leave, err := h.takeRoom(ctx)
	if err != nil {
		return err
	}
	defer leave()
	batch, err := decompress(in, r.Bytes)
	if err != nil {
		return malformed(err)
	}
	if err := h.write(ctx, m.staging()[r.From.Volume], m.Round.Heads[r.From.Volume], batch); err != nil {
		return err
	}
	return h.update(ctx, &m, func(m *Mirror) bool {
		if m.receives(r.Round) && m.Round.Cursor.before(r.To) {
			m.Round.Cursor = r.To
		}
		return m.receives(r.Round)
	})
}

// write durably applies a batch to a staging volume, while that has the number id.
func (c Calls) write(ctx context.Context, name string, id sheep.VDIID, batch []byte) error {
	disk, err := blockdev.Open(ctx, pinned{remote.InternalHost(c.client.Remote()), id}, name, "", 0, blockdev.Config{})
	if err != nil {
		return err
	}
	defer disk.Close(ctx) // has nothing to flush
	changes, err := decodeChanges(batch, disk.Size())
	if err != nil {
		return malformed(err)
	}
	return wait.Each(changes, writers, func(c change) error {
		if c.data == nil {
			return disk.Zero(ctx, c.off, c.length, block.ZeroOptions{Durable: true})
		}
		return disk.WriteAt(ctx, c.data, c.off, true)
	})
}

// A pinned host keeps a disk from following its volume past a snapshot, into the next round.
type pinned struct {
	blockdev.Host
	id sheep.VDIID
}

func (p pinned) Lookup(ctx context.Context, name, tag string, snapID uint32) (sheep.VDI, error) {
	v, err := p.Host.Lookup(ctx, name, tag, snapID)
	if err == nil && v.ID != p.id {
		return sheep.VDI{}, errOvertaken
	}
	return v, err
}
