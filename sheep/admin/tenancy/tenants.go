package tenancy

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/registry"
	"sheepdog/sheep/rpc/report"
)

// A Tenant describes a tenant.
type Tenant struct {
	Name  string `json:"name"`
	Quota Amount `json:"quota"` // a field that is 0 does not limit
	Used  Amount `json:"used"`
}

// storedTenant is the value of a record of the kind "tenant", whose key is the name.
type storedTenant struct {
	Quota Amount `json:"quota"`
}

func tenantTable(store registry.Store) registry.Table[storedTenant] {
	return registry.Table[storedTenant]{Store: store, Kind: "tenant"}
}

// quotaOf returns the quota of a tenant. The code is NotFound if there is no such tenant.
func quotaOf(ctx context.Context, store registry.Store, name string) (Amount, error) {
	if err := checkName("tenant", name); err != nil {
		return Amount{}, err
	}
	stored, exists, err := tenantTable(store).Get(ctx, name)
	if err == nil && !exists {
		err = admin.Refuse(admin.NotFound, "There is no tenant %s: see 'dog tenant list'", name)
	}
	return stored.Quota, err
}

// Tenants administers the tenants of a cluster.
type Tenants struct{ Client *admin.Client }

// A TenantRequest creates a tenant, or changes its quota. A nil field keeps its part of the quota.
type TenantRequest struct {
	Name                      string
	Space, Volumes, Snapshots *uint64
}

// Set creates a tenant if it is missing, and changes its quota. Volumes whose names are in its
// space belong to it from then on. A quota below the use deletes nothing.
func (t Tenants) Set(ctx context.Context, r TenantRequest) (Tenant, error) {
	if err := checkName("tenant", r.Name); err != nil {
		return Tenant{}, err
	}
	stored, err := tenantTable(t.Client.Registry()).Update(ctx, r.Name, func(v *storedTenant, _ bool) error {
		for field, value := range map[*uint64]*uint64{&v.Quota.Space: r.Space, &v.Quota.Volumes: r.Volumes, &v.Quota.Snapshots: r.Snapshots} {
			if value != nil {
				*field = *value
			}
		}
		return nil
	})
	if err != nil {
		return Tenant{}, err
	}
	return t.describe(ctx, r.Name, stored.Quota)
}

// Names returns the names of all tenants, sorted.
func (t Tenants) Names(ctx context.Context) ([]string, error) {
	all, err := tenantTable(t.Client.Registry()).All(ctx)
	return slices.Sorted(maps.Keys(all)), err
}

// Get describes a tenant.
func (t Tenants) Get(ctx context.Context, name string) (Tenant, error) {
	quota, err := quotaOf(ctx, t.Client.Registry(), name)
	if err != nil {
		return Tenant{}, err
	}
	return t.describe(ctx, name, quota)
}

// List lists the tenants by name.
func (t Tenants) List(ctx context.Context) ([]Tenant, error) {
	all, err := tenantTable(t.Client.Registry()).All(ctx)
	if err != nil {
		return nil, err
	}
	list := []Tenant{}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		tenant, err := t.describe(ctx, name, all[name].Quota)
		if err != nil {
			return nil, err
		}
		list = append(list, tenant)
	}
	return list, nil
}

func (t Tenants) describe(ctx context.Context, name string, quota Amount) (Tenant, error) {
	held, err := readHoldings(ctx, t.Client.Volumes(), Space(name).Has)
	return Tenant{name, quota, held.amount()}, err
}

// Bypasses returns a warning for each kind of door at which a tenant needs no credentials, and so finds
// the volumes of all. It names the first such node, and leaves out those that do not answer.
func (t Tenants) Bypasses(ctx context.Context) (warnings []string) {
	rc := t.Client.Remote()
	m, _ := rc.Membership(ctx)
	ctx, cancel := context.WithTimeout(ctx, remote.Patience)
	defer cancel()
	seen := make(map[string]bool)
	for _, n := range m.Nodes {
		access, _ := remote.Report[report.Access](ctx, rc, remote.Address(n))
		for _, door := range access.Unguarded {
			if !seen[door] {
				warnings = append(warnings, fmt.Sprintf("Tenants are not kept apart: the %s port of %v serves anybody; see docs/guides/tenants.md", door, n))
			}
			seen[door] = true
		}
	}
	return warnings
}

// Delete deletes a tenant, and reports whether it existed. The code is InUse while the tenant has
// anything in the cluster that a later tenant of the name would inherit.
func (t Tenants) Delete(ctx context.Context, name string) (existed bool, err error) {
	tenant, err := t.Get(ctx, name)
	if admin.CodeOf(err) == admin.NotFound {
		return false, nil
	}
	if err == nil {
		err = t.checkEmpty(ctx, tenant)
	}
	if err == nil {
		_, err = claimTable(t.Client.Registry()).Delete(ctx, name)
	}
	if err != nil {
		return false, err
	}
	return tenantTable(t.Client.Registry()).Delete(ctx, name)
}

func (t Tenants) checkEmpty(ctx context.Context, tenant Tenant) error {
	if used := tenant.Used; used != (Amount{}) {
		return admin.Refuse(admin.InUse, "The tenant %s has %d volumes and %d snapshots: delete or rename them first", tenant.Name, used.Volumes, used.Snapshots)
	}
	tokens, err := Tokens{t.Client.Registry()}.List(ctx)
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(tokens, func(t Token) bool { return t.Tenant == tenant.Name }); i >= 0 {
		return admin.Refuse(admin.InUse, "The tenant %s has the token %s: see 'dog token revoke'", tenant.Name, tokens[i].Name)
	}
	if err := t.checkUnnamed(ctx, tenant.Name); err != nil {
		return err
	}
	deletions, err := t.Client.Trash().List(ctx, admin.Ref{})
	if i := slices.IndexFunc(deletions, func(d admin.Deletion) bool { return Space(tenant.Name).Has(d.Name) }); i >= 0 {
		return admin.Refuse(admin.InUse, "The tenant %s has %s in the trash: see 'dog vdi trash purge'", tenant.Name, deletions[i].Name)
	}
	return err
}

// checkUnnamed refuses a tenant that an NVMe host or a schedule is confined to. Their packages import
// this one, so it knows only the kinds of their records and one field.
func (t Tenants) checkUnnamed(ctx context.Context, name string) error {
	type confined struct {
		Tenant string `json:"tenant"`
	}
	for _, k := range []struct{ kind, word, command string }{
		{"nvme-host", "NVMe host", "nvme host remove"},
		{"schedule", "schedule", "schedule remove"},
	} {
		all, err := registry.Table[confined]{Store: t.Client.Registry(), Kind: k.kind}.All(ctx)
		if err != nil {
			return err
		}
		for _, key := range slices.Sorted(maps.Keys(all)) {
			if all[key].Tenant == name {
				return admin.Refuse(admin.InUse, "The tenant %s has the %s %s: see 'dog %s'", name, k.word, key, k.command)
			}
		}
	}
	return nil
}
