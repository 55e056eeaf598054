package mirror

import (
	"context"
	"errors"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/internal/known"
	"sheepdog/sheep/admin/schedule"
	"sheepdog/sheep/rpc/order"
)

// An AddRequest describes a mirror.
type AddRequest struct {
	Name       string
	Volumes    []string // up to 32; none means the volume Name
	Site       string
	Redundancy sheep.Policy // of new copies; zero means the default of the other site
	Pace
}

func (r AddRequest) check() error {
	switch {
	case len(r.Volumes) > order.MaxGroup:
		return admin.Refuse(admin.Invalid, "A mirror has at most %d volumes", order.MaxGroup)
	case len(slices.Compact(slices.Sorted(slices.Values(r.Volumes)))) < len(r.Volumes):
		return admin.Refuse(admin.Invalid, "A volume is given twice")
	}
	if err := admin.CheckName(r.Name); err != nil {
		return err
	}
	return r.schedule(r.Name).Check()
}

// schedule returns the schedule of a mirror. Both sites have it.
func (p Pace) schedule(name string) schedule.Spec {
	return schedule.Spec{Name: schedule.MirrorPrefix + name, Action: schedule.Mirror, Every: p.Every}
}

// Add makes this site the primary of a mirror, and creates the volumes at the other site. They are
// empty until the first round has ended, which begins immediately. A repetition may change the Pace,
// but not the Redundancy.
func (c Calls) Add(ctx context.Context, r AddRequest) (Status, error) {
	if len(r.Volumes) == 0 {
		r.Volumes = []string{r.Name}
	}
	if err := r.check(); err != nil {
		return Status{}, err
	}
	s, exists, err := c.sites.Get(ctx, r.Site)
	if err == nil && !exists {
		err = admin.Refuse(admin.NotFound, "No site has the name %s: see 'dog site add'", r.Site)
	}
	if err != nil {
		return Status{}, err
	}
	heads, err := c.find(ctx, r.Volumes, "")
	if err != nil {
		return Status{}, err
	}
	m, err := c.enlist(ctx, r, s, heads)
	if err != nil {
		return Status{}, err
	}
	if err := c.invite(ctx, m, s, heads, r); err != nil {
		return Status{}, err
	}
	if err := c.update(ctx, &m, func(m *Mirror) bool { m.Pace = r.Pace; return true }); err != nil {
		return Status{}, err
	}
	if _, err := schedule.Of(c.client).Add(ctx, m.schedule(m.Name), true); err != nil {
		return Status{}, err
	}
	return c.Get(ctx, m.Name)
}

// enlist records the primary. A volume has at most one mirror, because a demotion protects it.
func (c Calls) enlist(ctx context.Context, r AddRequest, s site, heads group) (Mirror, error) {
	var volumes []volume
	for _, h := range heads {
		volumes = append(volumes, volume{h.Name, h.Disk(), true})
	}
	same := func(a, b volume) bool { return a.Disk == b.Disk && (a.Disk != 0 || a.Name == b.Name) }
	all, err := c.mirrors.All(ctx)
	if err != nil {
		return Mirror{}, err
	}
	for _, other := range all {
		for _, v := range volumes {
			if other.Name != r.Name && slices.ContainsFunc(other.Volumes, func(o volume) bool { return same(o, v) }) {
				return Mirror{}, admin.Refuse(admin.Exists, "%s is in the mirror %s already", v.Name, other.Name)
			}
		}
	}
	return c.mirrors.Update(ctx, r.Name, func(m *Mirror, exists bool) error {
		if !exists {
			*m = Mirror{Name: r.Name, ID: newID(), Peer: s.ID, Role: Primary, Pace: r.Pace}
		} else if m.Peer != s.ID || m.Role != Primary || !slices.EqualFunc(m.Volumes, volumes, same) {
			return admin.Refuse(admin.Exists, "The mirror %s exists with other volumes, another site or another role: see 'dog mirror status'", r.Name)
		}
		m.Volumes = volumes
		return nil
	})
}

type createRequest struct {
	Volumes    []newVolume  `json:"volumes"`
	Redundancy sheep.Policy `json:"redundancy,omitzero"`
	Pace
}

type newVolume struct {
	Name string `json:"name"`
	layout
	Labels sheep.Labels `json:"labels,omitempty"`
}

// invite has the other site make its part. If that refuses the names, this site gives its own part up.
func (c Calls) invite(ctx context.Context, m Mirror, s site, heads group, wish AddRequest) error {
	r := createRequest{Redundancy: wish.Redundancy, Pace: wish.Pace}
	for _, h := range heads {
		labels, _ := sharedLabels(h.Labels()) // fewer labels always fit
		r.Volumes = append(r.Volumes, newVolume{h.Name, layoutOf(h), labels})
	}
	l, err := c.link(ctx, s, m)
	if err != nil {
		return err
	}
	defer l.close()
	switch _, err := call[any](ctx, l, verbCreate, r, nil); {
	case err == nil, admin.CodeOf(err) == admin.InUse:
		return err
	case admin.CodeOf(err) == admin.Exists && len(m.Points) == 0:
		_, undo := c.Remove(ctx, m.Name)
		return errors.Join(err, undo)
	default:
		return advise(err, "The mirror is not complete: repeat the command, or use 'dog mirror remove %s' at both sites", m.Name)
	}
}

// create answers verbCreate. It never takes a volume that exists.
func (c Calls) create(ctx context.Context, a address, r createRequest) error {
	if err := c.checkRedundancy(ctx, a, r.Redundancy); err != nil {
		return err
	}
	m, err := c.accept(ctx, a, r)
	if err != nil {
		return err
	}
	for i, v := range r.Volumes {
		if m.Volumes[i].Made {
			continue
		}
		labels, err := v.Labels.With(sheep.Labels(admin.MirrorLabel + "=" + m.ID + "," + admin.UnfilledLabel + "=")) // only a repetition finds a volume with these
		if err != nil {
			return err
		}
		made, err := c.client.Volumes().Create(ctx, v.request(m.Volumes[i].Name, r.Redundancy, labels))
		if err != nil {
			return err
		}
		h, err := c.client.Remote().Header(ctx, sheep.VDIID(made.ID))
		if err == nil {
			err = c.client.Remote().SetAccess(ctx, h.Name, sheep.OrderProtect, "")
		}
		if err == nil {
			err = c.update(ctx, &m, func(m *Mirror) bool { m.Volumes[i] = volume{h.Name, h.Disk(), true}; return true })
		}
		if err != nil {
			return err
		}
	}
	_, err = schedule.Of(c.client).Add(ctx, m.schedule(m.Name), true)
	return err
}

// checkRedundancy refuses a repetition that asks for another redundancy than the copies have.
func (c Calls) checkRedundancy(ctx context.Context, a address, want sheep.Policy) error {
	m, _, err := c.mirrors.Get(ctx, a.Mirror)
	if err != nil || m.ID != a.ID || want == (sheep.Policy{}) {
		return err
	}
	for _, v := range m.Volumes {
		if !v.Made {
			continue
		}
		h, err := known.Volume(ctx, c.client, v.Name, v.Disk)
		if err != nil {
			return err
		}
		if got, err := h.Policy(); err == nil && got != want.On(got.Class) {
			return admin.Refuse(admin.InUse, "its copy of %s has the redundancy %v, and keeps it: leave --copies out, or make a new mirror", h.Name, got)
		}
	}
	return nil
}

// accept records the secondary.
func (c Calls) accept(ctx context.Context, a address, r createRequest) (Mirror, error) {
	wish := AddRequest{Name: a.Mirror, Pace: r.Pace}
	for _, v := range r.Volumes {
		wish.Volumes = append(wish.Volumes, v.Name)
	}
	if err := wish.check(); err != nil || len(r.Volumes) == 0 || !validID(a.ID) || !validID(a.From) {
		return Mirror{}, malformed("no mirror can have these names, ids and intervals")
	}
	return c.mirrors.Update(ctx, a.Mirror, func(m *Mirror, exists bool) error {
		if exists && (m.ID != a.ID || m.Peer != a.From || m.Role == Removed || len(m.Volumes) != len(r.Volumes)) {
			return admin.Refuse(admin.Exists, "it has another mirror %s: remove that, or choose another name", a.Mirror)
		}
		if m.Pace = r.Pace; exists {
			return nil
		}
		m.Name, m.ID, m.Peer, m.Role = a.Mirror, a.ID, a.From, Secondary
		for _, name := range wish.Volumes {
			if _, err := known.Named(ctx, c.client, name); err == nil {
				return admin.Refuse(admin.Exists, "it has a volume %s: rename or delete that", name)
			} else if admin.CodeOf(err) != admin.NotFound {
				return err
			}
			m.Volumes = append(m.Volumes, volume{Name: name})
		}
		return nil
	})
}

// Remove ends this site's part in a mirror, and reports whether it had one. The volumes stay, and
// clients may write them. Only a copy that has never had a point is deleted. Remove does not ask the
// other site, which may be lost.
func (c Calls) Remove(ctx context.Context, name string) (existed bool, _ error) {
	m, exists, err := c.mirrors.Get(ctx, name)
	if err != nil || !exists {
		return false, err
	}
	if err := c.publish(ctx, &m); err != nil && admin.CodeOf(err) != admin.NotFound {
		return false, err
	}
	pending := m.Pending != nil // a volume has gone, so it cannot be carried out
	err = c.update(ctx, &m, func(m *Mirror) bool {
		settled := pending || m.Pending == nil
		*m = Mirror{Name: m.Name, ID: m.ID, Peer: m.Peer, Role: Removed, Volumes: m.Volumes}
		return settled
	})
	if err != nil {
		return false, err
	}
	if _, err := schedule.Of(c.client).Remove(ctx, schedule.MirrorPrefix+name, true); err != nil {
		return false, err
	}
	if err := errors.Join(c.unprotect(ctx, m), c.dropUnfilled(ctx, m), c.sweep(ctx, name)); err != nil {
		return false, err
	}
	return c.mirrors.Delete(ctx, name)
}
