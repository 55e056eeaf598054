package tenancy

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"sheepdog/sheep/admin"
)

// A Scope is the cluster as one principal may use it.
//
// A method with the name of a call of package admin does what that call does. All names in
// requests and results are those of the principal's space. Texts of errors have the full names.
// The code is Denied if the role is too low, and if a quota is exceeded. A tenant above its
// quota can make no change that might need room.
type Scope struct {
	Principal
	service *Service
	from    string
	owned   string // see Owning
}

// As returns the scope of a principal. from names the client in audit lines, as host:port.
func (s *Service) As(p Principal, from string) *Scope {
	return &Scope{Principal: p, service: s, from: from}
}

// Space returns the name space of the principal.
func (s *Scope) Space() Space { return Space(s.Tenant) }

// ErrForbidden says that a role is too low, or that a tenant has asked for what is the whole
// cluster's. Its code is Denied.
var ErrForbidden = errors.New("the token may not do that")

// Need returns an error unless the principal has the role.
func (s *Scope) Need(role Role) error {
	if !s.Can(role) {
		return refuseFor(ErrForbidden, admin.Denied, "This needs the role %s, and the token %s has the role %s", role, s.Name, s.Role)
	}
	return nil
}

// Cluster returns the client of the whole cluster, if the principal has the role and no tenant.
// The caller only reads with it; ChangeCluster is for changes.
func (s *Scope) Cluster(role Role) (*admin.Client, error) {
	if s.Tenant != "" {
		return nil, refuseFor(ErrForbidden, admin.Denied, "This concerns the whole cluster, and the token %s belongs to the tenant %s", s.Name, s.Tenant)
	}
	if err := s.Need(role); err != nil {
		return nil, err
	}
	return s.service.client, nil
}

// ChangeCluster runs change if the principal is an admin without a tenant, and audits it.
func (s *Scope) ChangeCluster(action string, change func(*admin.Client) error, details ...any) error {
	client, err := s.Cluster(Admin)
	if err == nil {
		err = change(client)
	}
	s.service.cfg.Audit(Event{s.Principal, s.from, action, "", details, err})
	return err
}

// Health returns the health of the cluster. A tenant learns only the level, and which of its own
// volumes are damaged.
func (s *Scope) Health(ctx context.Context) (admin.Health, error) {
	if err := s.Need(Viewer); err != nil {
		return admin.Health{}, err
	}
	h := s.service.client.Cluster().Health(ctx)
	if s.Tenant == "" {
		return h, nil
	}
	return admin.Health{
		Level: h.Level, Volumes: keep(s.Space(), h.Volumes, func(v *admin.DamagedVolume) *string { return &v.Name }),
		Reasons: []string{}, Unreadable: []admin.ObjectID{}, Usable: []admin.Usable{}, SurvivesZoneLoss: h.SurvivesZoneLoss,
	}, nil
}

// Quota describes the tenant of the principal. The code is NotFound if it has none.
func (s *Scope) Quota(ctx context.Context) (Tenant, error) {
	if s.Tenant == "" {
		return Tenant{}, admin.Refuse(admin.NotFound, "The token %s belongs to no tenant", s.Name)
	}
	return Tenants{s.service.client}.Get(ctx, s.Tenant)
}

// begin checks the role, and replaces each name by the full one. It refuses an empty name, for
// which some calls of package admin would take all volumes.
func (s *Scope) begin(role Role, names ...*string) error {
	err := s.Need(role)
	for _, name := range names {
		if *name = s.Space().Full(*name); err == nil {
			err = admin.CheckName(*name)
		}
	}
	return err
}

// A change is a call that changes the first of its volumes, and may use the others.
type change struct {
	action  string
	volumes []*string // the names in the request, which do replaces by the full ones
	details []any
	plan    planner // nil if the change needs no room
}

// discarding are the actions that put volumes or snapshots into the trash.
var discarding = []string{"delete", "rollback", "flatten", "backup"}

// do makes a change for an operator, within the quota, and audits it.
func do[T any](ctx context.Context, s *Scope, c change, call func(context.Context) (T, error)) (result T, err error) {
	run := func(ctx context.Context) (err error) {
		result, err = call(ctx)
		return err
	}
	var odd error
	for _, name := range c.volumes {
		odd = cmp.Or(odd, s.CheckName(*name))
	}
	switch err = cmp.Or(s.begin(Operator, c.volumes...), odd); {
	case err != nil:
	case c.plan == nil:
		err = run(ctx)
	default:
		names := make([]string, len(c.volumes))
		for i, name := range c.volumes {
			names[i] = *name
		}
		err = s.withinQuota(ctx, names, c.plan, run)
	}
	if err == nil && slices.Contains(discarding, c.action) {
		s.trimTrash()
	}
	s.service.cfg.Audit(Event{s.Principal, s.from, c.action, *c.volumes[0], c.details, err})
	return result, err
}

// doVolume is do for a call that returns a volume.
func (s *Scope) doVolume(ctx context.Context, c change, call func(context.Context) (admin.Volume, error)) (admin.Volume, error) {
	return s.shown(do(ctx, s, c, call))
}

// doOnly is do for a call without a result.
func (s *Scope) doOnly(ctx context.Context, c change, call func(context.Context) error) error {
	_, err := do(ctx, s, c, func(ctx context.Context) (none struct{}, _ error) { return none, call(ctx) })
	return err
}

// shown gives a volume its short name. An administrator may just have moved it out of the space.
func (s *Scope) shown(v admin.Volume, err error) (admin.Volume, error) {
	if err != nil {
		return admin.Volume{}, err
	}
	var ok bool
	if v.Name, ok = s.Space().Short(v.Name); !ok {
		return admin.Volume{}, admin.Refuse(admin.NotFound, "The volume has been renamed or deleted meanwhile")
	}
	return v, nil
}

func (s *Scope) volumes() admin.Volumes { return s.service.client.Volumes() }
