// Package web serves a web page that shows a whole cluster at a glance.
//
// The page asks the nodes as dog does, so both tell the same. It is one HTML document with
// inline graphs. It has no script, loads no other file, and can change nothing.
//
// Operators look when things are broken. So the page appears in bounded time with whatever
// has answered, and any number of viewers cost the cluster as much as one.
package web

import (
	"bytes"
	"context"
	"embed"
	"fmt"
	"html/template"
	"net/http"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/health"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/units"
	"sheepdog/sheep/cluster"
)

const (
	askTimeout = 4 * time.Second // for all answers of the cluster
	maxAge     = time.Second     // viewers share a page for this long
)

//go:embed page.html page.css
var files embed.FS

// A Handler serves the status page.
type Handler struct {
	source   Source
	inodes   sheep.Objects
	connect  func() *remote.Cluster
	template *template.Template

	mu   sync.Mutex // held while the cluster is asked, so that viewers share the answers
	last page       // guarded by mu
}

// Source is what the serving node knows without asking. The parts of cluster.Cluster implement it.
type Source interface {
	Node() sheep.Node
	View() *cluster.View
	VDIs() []sheep.VDI
	LockOf(sheep.VDIID) sheep.Lock
}

// NewHandler returns the page of a node. It closes each Cluster that connect returns.
// It reads sizes and tags from inodes, which must lie below the gateway: a read through the
// gateway would draw the ownership of idle disks to this node.
func NewHandler(source Source, inodes sheep.Objects, connect func() *remote.Cluster) *Handler {
	funcs := template.FuncMap{
		"bytes": units.Human, "rate": units.Rate, "percent": health.Percent,
		"round": func(d time.Duration) time.Duration { return d.Round(time.Second) },
	}
	return &Handler{source: source, inodes: inodes, connect: connect, template: template.Must(template.New("page.html").Funcs(funcs).ParseFS(files, "*"))}
}

// ServeHTTP implements http.Handler. With the parameter "paused" the page does not reload itself.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p := h.current(r.Context())
	p.Paused = r.URL.Query().Has("paused")
	var html bytes.Buffer
	if err := h.template.Execute(&html, p); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.Header().Set("Content-Security-Policy", "default-src 'none'; style-src 'unsafe-inline'; img-src data:")
	w.Header().Set("Cache-Control", "no-store")
	_, _ = html.WriteTo(w) // fails only if the viewer has gone
}

func (h *Handler) current(ctx context.Context) page {
	h.mu.Lock()
	defer h.mu.Unlock()
	if time.Since(h.last.Time) < maxAge || ctx.Err() != nil {
		return h.last
	}
	asking, cancel := context.WithTimeoutCause(ctx, askTimeout, fmt.Errorf("silent for %v", askTimeout))
	defer cancel()
	c := h.connect()
	defer c.Close()
	p := h.gather(asking, c)
	if ctx.Err() == nil { // a viewer that has gone makes all nodes look dead
		h.last = p
	}
	return p
}
