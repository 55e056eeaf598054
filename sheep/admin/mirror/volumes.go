package mirror

import (
	"context"
	"errors"
	"slices"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/internal/known"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/sharing"
)

func pointLabels(tag string) sheep.Labels { return sheep.Labels(admin.PointLabel + "=" + tag) }

// A group has one header for each volume of a mirror.
type group []*proto.InodeHeader

func (g group) names() (names []string) {
	for _, h := range g {
		names = append(names, h.Name)
	}
	return names
}

func (g group) numbers() (ids []sheep.VDIID) {
	for _, h := range g {
		ids = append(ids, h.VDI)
	}
	return ids
}

// at returns a header, or nil if the group is empty.
func (g group) at(i int) *proto.InodeHeader {
	if len(g) == 0 {
		return nil
	}
	return g[i]
}

// heads returns the volumes of m as they are now.
func (c Calls) heads(ctx context.Context, m Mirror) (g group, _ error) {
	for _, v := range m.Volumes {
		h, err := c.head(ctx, m, v)
		if err != nil {
			return nil, err
		}
		g = append(g, h)
	}
	return g, nil
}

func (c Calls) head(ctx context.Context, m Mirror, v volume) (*proto.InodeHeader, error) {
	if !v.Made {
		return nil, admin.Refuse(admin.Failed, "The mirror %s lacks its volume %s: repeat 'dog mirror add' at the primary", m.Name, v.Name)
	}
	return known.Volume(ctx, c.client, v.Name, v.Disk)
}

// followRenames records the present names of the volumes.
func (c Calls) followRenames(ctx context.Context, m *Mirror) error {
	heads, err := c.heads(ctx, *m)
	if err != nil {
		return err
	}
	return c.update(ctx, m, func(m *Mirror) bool {
		for i, h := range heads {
			m.Volumes[i].Name = h.Name
		}
		return true
	})
}

// find returns the snapshots of the names with the tag, or with an empty tag their volumes.
func (c Calls) find(ctx context.Context, names []string, tag string) (g group, _ error) {
	for _, name := range names {
		id, err := c.client.Volumes().Lookup(ctx, admin.Ref{Name: name, Tag: tag})
		if err != nil {
			return nil, err
		}
		h, err := c.client.Remote().Header(ctx, sheep.VDIID(id))
		if err != nil {
			return nil, err
		}
		g = append(g, h)
	}
	return g, nil
}

// snapshots returns the snapshots of a point. The code is NotFound if one of them has gone.
func (c Calls) snapshots(ctx context.Context, m Mirror, p point) (group, error) {
	names := m.staging()
	if !p.Staged {
		heads, err := c.heads(ctx, m)
		if err != nil {
			return nil, err
		}
		names = heads.names()
	}
	g, err := c.find(ctx, names, p.Tag)
	if err == nil && slices.ContainsFunc(g, func(h *proto.InodeHeader) bool { return h.SnapTime != p.Instant }) {
		return nil, admin.Refuse(admin.NotFound, "The snapshots %s are not those that the mirror %s has taken", p.Tag, m.Name)
	}
	return g, err
}

// intact returns the ids of the points of m that have all their snapshots, the oldest first.
func (c Calls) intact(ctx context.Context, m Mirror) (ids []string, _ error) {
	for _, p := range m.Points {
		if _, err := c.snapshots(ctx, m, p); err == nil {
			ids = append(ids, p.ID)
		} else if admin.CodeOf(err) != admin.NotFound {
			return nil, err
		}
	}
	return ids, nil
}

// unchanged reports whether the volumes have the content of the latest point of m. Without a point
// they must be empty. It compares the maps: the first write after a snapshot makes a new object.
func (c Calls) unchanged(ctx context.Context, m Mirror, heads group) (bool, error) {
	var base group
	if len(m.Points) > 0 {
		var err error
		if base, err = c.snapshots(ctx, m, m.last()); admin.CodeOf(err) == admin.NotFound {
			return false, nil
		} else if err != nil {
			return false, err
		}
	}
	for i, h := range heads {
		if b := base.at(i); b != nil && (b.Size != h.Size || b.BlockShift != h.BlockShift) {
			return false, nil
		}
		for _, err := range sharing.Diff(ctx, c.client.Remote().Host(), versionOf(base.at(i)), versionOf(h), 0) {
			return false, err
		}
	}
	err := c.stillThere(ctx, slices.Concat(heads, base)...)
	return err == nil, err
}

func versionOf(h *proto.InodeHeader) sharing.Version {
	if h == nil {
		return sharing.Version{}
	}
	return sharing.VersionOf(h)
}

// stillThere fails if one of the VDIs is being deleted. A deletion clears the map, so what the
// caller has read of it may have been holes instead of its data. It skips nil.
func (c Calls) stillThere(ctx context.Context, all ...*proto.InodeHeader) error {
	for _, h := range all {
		if h == nil {
			continue
		}
		now, err := c.client.Remote().Header(ctx, h.VDI)
		if err != nil {
			return err
		}
		if now.Deleted() || now.Emptied() || now.CreateTime != h.CreateTime {
			return admin.Refuse(admin.Failed, "VDI %v of %s was deleted while the mirror read it", h.VDI, h.Name)
		}
	}
	return nil
}

// protect makes the volumes of m read-only, and returns them as they are then.
func (c Calls) protect(ctx context.Context, m Mirror) (group, error) {
	heads, err := c.heads(ctx, m)
	if err != nil {
		return nil, err
	}
	access, err := c.client.Remote().Attachments(ctx, heads.names()...)
	if err != nil {
		return nil, err
	}
	var open []string
	for _, name := range heads.names() {
		if slices.ContainsFunc(access[name].Attachments, func(a sheep.Attachment) bool { return a.State.Holds() }) {
			return nil, inUse(name)
		}
		if !access[name].ReadOnly {
			open = append(open, name)
		}
	}
	for _, name := range open {
		if err := c.client.Remote().SetAccess(ctx, name, sheep.OrderProtect, ""); errors.Is(err, sheep.ErrVDILocked) {
			return nil, inUse(name)
		} else if err != nil {
			return nil, err
		}
	}
	return c.heads(ctx, m)
}

func inUse(name string) error {
	return admin.Refuse(admin.InUse, "A client has %s: stop it, or take the volume away; see 'dog vdi attachments %[1]s'", name)
}

// unprotect lets clients write those volumes of m that exist.
func (c Calls) unprotect(ctx context.Context, m Mirror) error {
	for _, v := range m.Volumes {
		h, err := known.Volume(ctx, c.client, v.Name, v.Disk)
		if err == nil && (v.Made || m.hasCreated(h)) {
			err = c.client.Remote().SetAccess(ctx, h.Name, sheep.OrderUnprotect, "")
		}
		if err != nil && admin.CodeOf(err) != admin.NotFound {
			return err
		}
	}
	return nil
}

func (m Mirror) hasCreated(h *proto.InodeHeader) bool {
	id, _ := h.Labels().Get(admin.MirrorLabel)
	return id == m.ID
}

// sweep deletes the snapshots and the staging volumes that the mirror needs no more. A tag is in the
// record before its snapshots exist. So sweep lists first, and reads the record afterwards.
func (c Calls) sweep(ctx context.Context, name string) error {
	selector, _ := sheep.ParseSelector(admin.PointLabel)
	volumes := c.client.Volumes()
	listed, err := volumes.Search(ctx, admin.SearchRequest{Selector: selector})
	if err != nil {
		return err
	}
	m, err := c.get(ctx, name)
	if err != nil {
		return err
	}
	var refs []admin.Ref
	for _, match := range listed {
		if tag, _ := match.Labels.Get(admin.PointLabel); strings.HasPrefix(tag, m.prefix()) && !m.needs(tag) {
			refs = append(refs, admin.Ref{Name: match.Name, Tag: tag})
		}
	}
	if m.Role != Secondary {
		for _, name := range m.staging() {
			refs = append(refs, admin.Ref{Name: name})
		}
	}
	for _, ref := range refs {
		if _, err := volumes.Delete(ctx, admin.DeleteRequest{Ref: ref}); err != nil && admin.CodeOf(err) != admin.InUse {
			return err
		}
	}
	return nil
}

func (m Mirror) needs(tag string) bool {
	return slices.ContainsFunc(m.Points, func(p point) bool { return p.Tag == tag }) ||
		m.Round != nil && m.Round.Point.Tag == tag || m.Pending != nil && m.Pending.Tag == tag
}
