// Package support collects what a bug report needs into one archive, the support bundle.
//
// A bundle has the state of the cluster and, of each node, its reports, its command line, the end
// of its log and its goroutines. It has the names and labels of volumes, but none of their data.
//
// Two rules keep secrets out. The package asks only for what it lists, and so never for keys, the
// registry or the attributes of volumes. And every file passes redact, because logs, labels and
// command lines have what people typed.
//
// A bundle is needed when things are broken. So each question has a time limit, and the bundle
// lists those that got no answer.
package support

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
)

// askTimeout bounds the wait for the list of nodes, and then that for all other answers. It leaves
// the diagnosis of health the time to name a hung node.
const askTimeout = 20 * time.Second

// A Summary says what a bundle has, and what it lacks.
type Summary struct {
	Created time.Time `json:"created"`
	Version string    `json:"version"` // of the program that has collected it
	Files   []string  `json:"files"`
	Missing []Gap     `json:"missing"`
}

// A Gap is a part of a bundle that is missing or incomplete.
type Gap struct {
	Part   string `json:"part"`
	Reason string `json:"reason"`
}

// A Bundle holds the collected files in memory.
type Bundle struct {
	mu    sync.Mutex
	files map[string][]byte // guarded by mu; by path, redacted
	gaps  []Gap             // guarded by mu
}

// Collect asks the cluster, and changes nothing. It fails if the entry node does not answer, or
// if ctx ends.
func Collect(ctx context.Context, c *admin.Client) (*Bundle, error) {
	listing, cancel := limited(ctx)
	defer cancel()
	nodes, err := c.Nodes().List(listing)
	if err != nil {
		return nil, err
	}
	asking, cancel := limited(ctx)
	defer cancel()
	b := &Bundle{files: make(map[string][]byte)}
	var wg sync.WaitGroup
	for name, ask := range questions(c) {
		wg.Go(func() {
			answer, err := ask(asking)
			b.addJSON("cluster/"+name+".json", answer) // a call that fails may return a part
			b.lack("cluster/"+name, err)
		})
	}
	for _, n := range nodes {
		wg.Go(func() { b.addNode(asking, c, n) })
	}
	wg.Wait()
	return b, context.Cause(ctx)
}

func limited(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, askTimeout, fmt.Errorf("no answer in %v", askTimeout))
}

type question func(context.Context) (any, error)

// questions returns what a bundle has of the cluster as a whole, by the name of its file.
func questions(c *admin.Client) map[string]question {
	return map[string]question{
		"health":   func(ctx context.Context) (any, error) { return c.Cluster().Health(ctx), nil },
		"info":     func(ctx context.Context) (any, error) { return c.Cluster().Info(ctx) },
		"settings": func(ctx context.Context) (any, error) { return c.Cluster().Settings(ctx) },
		"nodes":    func(ctx context.Context) (any, error) { return c.Nodes().Versions(ctx) },
		"limits":   func(ctx context.Context) (any, error) { return c.Volumes().Limits(ctx) },
		"volumes":  func(ctx context.Context) (any, error) { return c.Volumes().List(ctx, admin.ListRequest{Status: true}) },

		"attachments": func(ctx context.Context) (any, error) { return c.Attachments().List(ctx, "") },
		"blocklist":   func(ctx context.Context) (any, error) { return c.Attachments().Blocklist(ctx, "") },
	}
}

func (b *Bundle) addNode(ctx context.Context, c *admin.Client, n admin.Node) {
	dir := "nodes/" + strings.ReplaceAll(n.String(), ":", "_") // tar takes a colon for a remote host
	d, err := c.Nodes().Dump(ctx, n)
	if err != nil {
		b.lack(dir, err)
		return
	}
	b.add(dir+"/log.txt", []byte(d.Process.Log))
	b.add(dir+"/goroutines.txt", []byte(d.Process.Goroutines))
	d.Process.Log, d.Process.Goroutines, d.Process.Args = "", "", redactArgs(d.Process.Args)
	b.addJSON(dir+"/process.json", d.Process)
	for name, r := range d.Reports {
		b.addJSON(dir+"/"+name+".json", r)
	}
	for name, reason := range d.Refused {
		b.lack(dir+"/"+name, errors.New(reason))
	}
}

func (b *Bundle) addJSON(path string, v any) {
	var text bytes.Buffer
	e := json.NewEncoder(&text)
	e.SetEscapeHTML(false) // redact looks for the "&" of URLs
	e.SetIndent("", "  ")
	b.lack(path, e.Encode(v))
	b.add(path, text.Bytes())
}

func (b *Bundle) add(path string, content []byte) {
	content = redact(content)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.files[path] = content
}

// lack records why a part is missing, unless err is nil.
func (b *Bundle) lack(part string, err error) {
	if err == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.gaps = append(b.gaps, Gap{part, string(redact([]byte(err.Error())))})
}

// Write writes the bundle as a tar archive with gzip. All files lie in the folder sheepdog-support,
// and summary.json there is the result.
func (b *Bundle) Write(w io.Writer, now time.Time) (Summary, error) {
	s := Summary{Created: now.UTC().Truncate(time.Second), Version: sheep.Version(), Missing: append([]Gap{}, b.gaps...)}
	slices.SortFunc(s.Missing, func(a, b Gap) int { return cmp.Compare(a.Part, b.Part) })
	b.files["summary.json"] = nil
	s.Files = slices.Sorted(maps.Keys(b.files))
	b.addJSON("summary.json", s)

	zipped := gzip.NewWriter(w)
	archive := tar.NewWriter(zipped)
	for _, path := range s.Files {
		h := &tar.Header{Name: "sheepdog-support/" + path, Mode: 0o600, Size: int64(len(b.files[path])), ModTime: s.Created}
		if err := archive.WriteHeader(h); err != nil {
			return s, err
		}
		if _, err := archive.Write(b.files[path]); err != nil {
			return s, err
		}
	}
	return s, cmp.Or(archive.Close(), zipped.Close())
}
