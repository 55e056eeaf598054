// Package web serves the pages that show a cluster at a glance, and run it from day to day.
//
// A Page shows the whole cluster and can change nothing. A Console has that page behind a login,
// cuts it down to what the token may see, and adds forms for the everyday actions. Both ask through
// package admin, so they tell the same as dog. Each page is one HTML document with inline graphs.
// It has no script, and loads no other file.
//
// Operators look when things are broken. So the overview appears in bounded time with whatever
// has answered, and any number of viewers cost the cluster as much as one.
package web

import (
	"bytes"
	"context"
	"embed"
	"errors"
	"html/template"
	"net/http"
	"net/url"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/health"
	"sheepdog/sheep/admin/tenancy"
	"sheepdog/sheep/base/units"
	"sheepdog/sheep/cluster"
)

const askTimeout = 4 * time.Second // for all answers of the cluster

//go:embed *.html page.css
var files embed.FS

// A Page serves the status page.
type Page struct {
	source   Source
	inodes   sheep.Objects
	connect  func() *admin.Client
	template *template.Template

	state   shared[struct{}, state]
	headers shared[sheep.VDIID, header]
}

// Source is what the serving node knows without asking. The parts of cluster.Cluster implement it.
type Source interface {
	Node() sheep.Node
	View() *cluster.View
	VDIs() []sheep.VDI
	LockOf(sheep.VDIID) sheep.Lock
}

// NewPage returns the page of a node. It closes each client that connect returns.
// It reads sizes and tags from inodes, which must lie below the gateway: a read through the
// gateway would draw the ownership of idle volumes to this node.
func NewPage(source Source, inodes sheep.Objects, connect func() *admin.Client) *Page {
	funcs := template.FuncMap{
		"bytes": units.Human, "rate": units.Rate, "percent": health.Percent, "level": levelOf,
		"round": func(d time.Duration) time.Duration { return d.Round(time.Second) },
		"date":  func(t time.Time) string { return t.Local().Format(time.DateTime) },
	}
	return &Page{source: source, inodes: inodes, connect: connect, template: template.Must(template.New("").Funcs(funcs).ParseFS(files, "*"))}
}

// ServeHTTP implements http.Handler. With the parameter "paused" the page does not reload itself.
// The parameter "q" searches the volumes.
func (p *Page) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p.render(w, http.StatusOK, "overview.html", p.overview(r.Context(), "", r.URL.Query()))
}

// A frame is what all pages have around their content.
type frame struct {
	Title   string
	Reloads bool

	// These are zero outside a Console.
	User    tenancy.Principal
	CSRF    string
	Notice  string     // what the last action has done
	Problem string     // why this one has failed
	Form    url.Values // what the user has entered for it
}

// Operates reports whether the user may change volumes.
func (f frame) Operates() bool { return f.User.Can(tenancy.Operator) }

// Administers reports whether the user may change nodes.
func (f frame) Administers() bool { return f.User.Can(tenancy.Admin) && f.User.Tenant == "" }

// overview returns the overview as the tokens of a name space may see it.
func (p *Page) overview(ctx context.Context, space tenancy.Space, query url.Values) overview {
	ctx, cancel := limited(ctx, askTimeout)
	defer cancel()
	o := overview{Search: query.Get("q"), Tree: newTree(p.source, space, query.Get("q"))}
	var wg sync.WaitGroup
	wg.Go(func() { each(o.Tree.Rows, func(v *vdi) { v.header = p.header(ctx, v.VDI) }) })
	all := p.state.get(ctx, struct{}{}, p.gather)
	wg.Wait()
	o.Tree.add(all, space)
	if o.state = all; space != "" {
		o.state = all.ofTenant(space)
	}
	o.frame = frame{Title: o.Verdict().Word, Reloads: !query.Has("paused") && !query.Has("q") && !query.Has("space")}
	return o
}

var errSilent = errors.New("no answer in time")

func limited(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, d, errSilent)
}

// forget makes the next viewer see what has just changed.
func (p *Page) forget() {
	p.state.clear()
	p.headers.clear()
}

func (p *Page) render(w http.ResponseWriter, status int, name string, data any) {
	var html bytes.Buffer
	if err := p.template.ExecuteTemplate(&html, name, data); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.Header().Set("Content-Security-Policy", "default-src 'none'; style-src 'unsafe-inline'; img-src data:; form-action 'self'; frame-ancestors 'self'")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = html.WriteTo(w) // fails only if the viewer has gone
}
