package mirror

import (
	"context"
	"crypto/x509"
	"maps"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/base/registry"
)

// siteKind is the kind of the records of other sites in the registry. They have tokens.
const siteKind = "site"

// A Site is another cluster.
type Site struct {
	Name string   `json:"name"`
	ID   string   `json:"id"`   // the other cluster has drawn it; a new format gives another
	URLs []string `json:"urls"` // of the APIs of its nodes
}

// A site is the record of a Site.
type site struct {
	Site
	Token string `json:"token"`
	CA    string `json:"ca,omitempty"`
}

// A SiteRequest says how to reach another cluster.
type SiteRequest struct {
	Name  string
	URLs  []string // https://HOST:PORT; the first one that answers is used
	Token string   // of that cluster, with the role operator and no tenant
	CA    string   // PEM of the authority of its certificates; empty means those of the system
}

func (r SiteRequest) check() error {
	switch {
	case !sheep.ValidClientName(r.Name):
		return admin.Refuse(admin.Invalid, "Invalid name %q: use up to %d letters, digits, dots, dashes and underscores", r.Name, sheep.MaxClientName)
	case len(r.URLs) == 0:
		return admin.Refuse(admin.Invalid, "Please specify the URL of the other site's API")
	case r.Token == "" || strings.ContainsFunc(r.Token, func(c rune) bool { return c <= ' ' || c > '~' }):
		return admin.Refuse(admin.Invalid, "Please specify a token of the other site, and nothing else: see 'dog token create'")
	case r.CA != "" && !x509.NewCertPool().AppendCertsFromPEM([]byte(r.CA)):
		return admin.Refuse(admin.Invalid, "The file of the authority has no certificate in PEM")
	}
	for _, text := range r.URLs {
		u, err := url.Parse(text)
		if err != nil || u.Host == "" || u.User != nil || u.RawQuery != "" || u.Fragment != "" {
			return admin.Refuse(admin.Invalid, "Invalid URL %q: use https://HOST:PORT", text)
		}
		if addr, _ := netip.ParseAddr(u.Hostname()); u.Scheme != "https" && (u.Scheme != "http" || !addr.IsLoopback()) {
			return admin.Refuse(admin.Invalid, "Invalid URL %q: the token and the data need https", text)
		}
	}
	return nil
}

// AddSite asks another cluster for its id, and records how to reach it. For a site that exists it
// replaces the URLs, the token and the authority.
func (c Calls) AddSite(ctx context.Context, r SiteRequest) (Site, error) {
	if err := r.check(); err != nil {
		return Site{}, err
	}
	s := site{Site{Name: r.Name, URLs: r.URLs}, r.Token, r.CA}
	l, err := c.link(ctx, s, Mirror{})
	if err != nil {
		return Site{}, err
	}
	defer l.close()
	if s.ID, err = call[string](ctx, l, verbHello, struct{}{}, nil); err != nil {
		return Site{}, err
	}
	if s.ID == l.address.From || s.ID == "" {
		return Site{}, admin.Refuse(admin.Invalid, "%s is this cluster itself", r.URLs[0])
	}
	if other, err := c.siteOf(ctx, s.ID); err == nil && other.Name != s.Name {
		return Site{}, admin.Refuse(admin.Exists, "That cluster is the site %s already", other.Name)
	}
	_, err = c.sites.Update(ctx, s.Name, func(stored *site, exists bool) error {
		if exists && stored.ID != s.ID {
			return admin.Refuse(admin.Exists, "The site %s is another cluster: remove it first, or choose another name", s.Name)
		}
		*stored = s
		return nil
	})
	return s.Site, err
}

// Sites lists the other sites, in the order of their names.
func (c Calls) Sites(ctx context.Context) ([]Site, error) {
	all, err := c.sites.All(ctx)
	list := []Site{}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		list = append(list, all[name].Site)
	}
	return list, err
}

// RemoveSite forgets a site that has no mirror, and reports whether it existed.
func (c Calls) RemoveSite(ctx context.Context, name string) (existed bool, _ error) {
	all, err := c.List(ctx)
	if err != nil {
		return false, err
	}
	for _, m := range all {
		if m.Site == name {
			return false, admin.Refuse(admin.InUse, "The mirror %s needs the site %s: remove it first", m.Name, name)
		}
	}
	return c.sites.Delete(ctx, name)
}

// siteOf returns the site with an id.
func (c Calls) siteOf(ctx context.Context, id string) (site, error) {
	all, err := c.sites.All(ctx)
	if err != nil {
		return site{}, err
	}
	for _, s := range all {
		if s.ID == id {
			return s, nil
		}
	}
	return site{}, admin.Refuse(admin.NotFound, "This cluster does not know how to reach the other site: use 'dog site add' here")
}

// self returns the id of this site. The first call draws it.
func (c Calls) self(ctx context.Context) (string, error) {
	return registry.Table[string]{Store: c.sites.Store, Kind: "site-id"}.Update(ctx, "self", func(id *string, exists bool) error {
		if !exists {
			*id = newID()
		}
		return nil
	})
}
