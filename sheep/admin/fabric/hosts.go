// Package fabric administers the NVMe hosts of a cluster, and the reservations that they make.
//
// Both are records of the registry, so they hold at every node and outlast restarts. This package
// defines the records, and package export enforces them. A node ends the connections of a host
// within about a second of a change of that host's record.
//
// The record of a host has its secrets in the clear, because the protocol needs them so. No call of
// this package returns them.
package fabric

import (
	"context"
	"maps"
	"net/netip"
	"slices"

	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/tenancy"
	"sheepdog/sheep/base/nvme"
	"sheepdog/sheep/base/registry"
)

// HostKind is the kind of the records that hold Terms. Their keys are the NQNs of the hosts.
const HostKind = "nvme-host"

// Terms say how a host may connect. The registry has the JSON names: never rename.
type Terms struct {
	From    []netip.Prefix `json:"from,omitempty"` // its addresses; none means any
	Secrets nvme.Secrets   `json:"secrets,omitzero"`
	Tenant  string         `json:"tenant,omitempty"` // it sees only this tenant's volumes; empty means all
}

// Covers reports whether the host may connect from an address.
func (t Terms) Covers(addr netip.Addr) bool {
	return len(t.From) == 0 || slices.ContainsFunc(t.From, func(p netip.Prefix) bool { return p.Contains(addr) })
}

// A Host describes an admitted host.
type Host struct {
	NQN    string         `json:"nqn"`
	From   []netip.Prefix `json:"from"`  // none means any address
	Proof  string         `json:"proof"` // "none", "host", or "mutual" if the nodes prove a secret too
	Tenant string         `json:"tenant"`
}

func (t Terms) describe(nqn string) Host {
	h := Host{NQN: nqn, From: append([]netip.Prefix{}, t.From...), Proof: "none", Tenant: t.Tenant}
	switch {
	case t.Secrets.Target != "":
		h.Proof = "mutual"
	case t.Secrets.Host != "":
		h.Proof = "host"
	}
	return h
}

// Hosts are the admitted hosts of a cluster.
type Hosts struct{ Client *admin.Client }

func (h Hosts) table() registry.Table[Terms] {
	return registry.Table[Terms]{Store: h.Client.Registry(), Kind: HostKind}
}

// An AddRequest admits a host.
type AddRequest struct {
	NQN string
	Terms
	Replace bool // the host may be admitted on other terms already
}

// Add admits a host. It needs addresses or a secret, because anybody can state an NQN.
func (h Hosts) Add(ctx context.Context, r AddRequest) (Host, error) {
	if err := r.check(); err != nil {
		return Host{}, err
	}
	if r.Tenant != "" {
		if _, err := (tenancy.Tenants{Client: h.Client}).Get(ctx, r.Tenant); err != nil {
			return Host{}, err
		}
	}
	r.From = slices.Clone(r.From)
	for i, p := range r.From {
		r.From[i] = p.Masked()
	}
	slices.SortFunc(r.From, netip.Prefix.Compare)
	r.From = slices.Compact(r.From)
	t, err := h.table().Update(ctx, r.NQN, func(t *Terms, exists bool) error {
		if same := slices.Equal(t.From, r.From) && t.Secrets == r.Secrets && t.Tenant == r.Tenant; exists && !same && !r.Replace {
			return admin.Refuse(admin.Exists, "The host %s is admitted on other terms: -f replaces them, and ends its connections", r.NQN)
		}
		*t = r.Terms
		return nil
	})
	return t.describe(r.NQN), failed(err, "admit the host "+r.NQN)
}

func (r AddRequest) check() error {
	switch err := r.Secrets.Check(); {
	case !nvme.ValidNQN(r.NQN):
		return admin.Refuse(admin.Invalid, "Invalid NQN %q: 'dog nvme nqn' on the host prints the right one", r.NQN)
	case err != nil:
		return admin.Refuse(admin.Invalid, "Invalid secrets of the host %s: %v", r.NQN, err)
	case len(r.From) == 0 && r.Secrets.Host == "":
		return admin.Refuse(admin.Invalid, "Anybody can state the NQN %s: give the host addresses, a secret, or both", r.NQN)
	case slices.ContainsFunc(r.From, func(p netip.Prefix) bool { return !p.IsValid() }):
		return admin.Refuse(admin.Invalid, "The host %s has an invalid address", r.NQN)
	}
	return nil
}

// List returns the hosts in the order of their NQNs.
func (h Hosts) List(ctx context.Context) ([]Host, error) {
	all, err := h.table().All(ctx)
	hosts := []Host{}
	for _, nqn := range slices.Sorted(maps.Keys(all)) {
		hosts = append(hosts, all[nqn].describe(nqn))
	}
	return hosts, failed(err, "list the NVMe hosts")
}

// Remove ends the admission of a host, and reports whether there was one. It is no fence: commands
// that the host has sent may still take effect.
func (h Hosts) Remove(ctx context.Context, nqn string) (existed bool, _ error) {
	existed, err := h.table().Delete(ctx, nqn)
	return existed, failed(err, "remove the host "+nqn)
}

// failed words the error of a step. It returns nil and an *admin.Error unchanged.
func failed(err error, step string) error {
	if _, worded := err.(*admin.Error); err == nil || worded {
		return err
	}
	return &admin.Error{Code: admin.CodeOf(err), Message: "Failed to " + step + ": " + admin.Reason(err), Err: err}
}
