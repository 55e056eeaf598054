package api_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"iter"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/admin/tenancy"
	"sheepdog/sheep/front/api"
	"sheepdog/sheep/node"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/auth"
)

// A rig is a cluster whose nodes serve the API. It holds each answer to the OpenAPI document.
type rig struct {
	*testing.T
	cluster   *nodetest.Cluster
	admin     *admin.Client
	urls      []string // of the nodes
	doc       *huma.OpenAPI
	routes    *http.ServeMux  // finds the operation of a request
	succeeded map[string]bool // by the id of the operation
}

func newRig(t *testing.T, nodes int) *rig {
	t.Parallel()
	return startRig(t, nodes)
}

func startRig(t *testing.T, nodes int) *rig {
	r := &rig{T: t, doc: api.Document(), routes: http.NewServeMux(), succeeded: make(map[string]bool)}
	for op := range r.operations() {
		r.routes.Handle(op.Method+" "+op.Path, http.NotFoundHandler())
	}
	archive := t.TempDir()
	r.cluster = nodetest.New(t, nodes, func(cfg *node.Config) {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		r.must(err)
		r.urls = append(r.urls, "http://"+l.Addr().String()+api.Prefix)
		cfg.Traits.Name = fmt.Sprint("n", cfg.Addr.Port())
		cfg.API = node.APIConfig{Addr: "any", Archive: archive, Listen: func(context.Context, string) (net.Listener, error) { return l, nil }}
	})
	r.cluster.Format(1)
	r.admin = admin.New("127.0.0.1:7000", admin.Config{Connect: func(ctx context.Context, addr string, _ auth.Credentials) (remote.Conn, error) {
		return r.cluster.Dial(ctx, addr)
	}})
	t.Cleanup(func() { r.admin.Close() })
	return r
}

func (r *rig) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

// operations yields the operations of the document, in a stable order.
func (r *rig) operations() iter.Seq[*huma.Operation] {
	return func(yield func(*huma.Operation) bool) {
		for _, path := range slices.Sorted(maps.Keys(r.doc.Paths)) {
			item := r.doc.Paths[path]
			for _, op := range []*huma.Operation{item.Get, item.Post, item.Patch, item.Delete, item.Put} {
				if op != nil && !yield(op) {
					return
				}
			}
		}
	}
}

// A caller has a token, and talks to one node.
type caller struct {
	*rig
	token string
	node  int
}

// caller makes a token, and its tenant unless that is empty.
func (r *rig) caller(name string, role tenancy.Role, tenant string) caller {
	if tenant != "" {
		_, err := tenancy.Tenants{Client: r.admin}.Set(r.Context(), tenancy.TenantRequest{Name: tenant})
		r.must(err)
	}
	made, err := tenancy.Tokens{Store: r.admin.Registry()}.Create(r.Context(), tenancy.TokenRequest{Name: name, Role: role, Tenant: tenant})
	r.must(err)
	return caller{rig: r, token: made.Secret}
}

func (c caller) at(node int) caller { return caller{c.rig, c.token, node} }

// An answer is a response that has been read.
type answer struct {
	status int
	text   string
	value  any
}

// get returns the text of a field, whose path has keys and indexes.
func (a answer) get(path ...any) string {
	v := a.value
	for _, step := range path {
		if list, ok := v.([]any); ok && step.(int) < len(list) {
			v = list[step.(int)]
		} else if object, ok := v.(map[string]any); ok {
			v = object[step.(string)]
		} else {
			v = nil
		}
	}
	if n, ok := v.(float64); ok {
		v = uint64(n)
	}
	return fmt.Sprint(v)
}

// open sends a request, which is "METHOD PATH [BODY]".
func (c caller) open(request string) *http.Response {
	c.Helper()
	words := append(strings.SplitN(request, " ", 3), "")
	req, err := http.NewRequestWithContext(c.Context(), words[0], c.urls[c.node]+words[1], strings.NewReader(words[2]))
	c.must(err)
	req.Header.Set("Authorization", "Bearer "+c.token)
	req.Close = true
	resp, err := (&http.Client{Timeout: 2 * time.Minute}).Do(req)
	c.must(err)
	return resp
}

// try sends a request, and checks that the document allows its answer.
func (c caller) try(request string) answer {
	c.Helper()
	resp := c.open(request)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	c.must(err)
	a := answer{status: resp.StatusCode, text: string(text)}
	kind := resp.Header.Get("Content-Type")
	if strings.HasSuffix(kind, "json") {
		c.must(json.Unmarshal(text, &a.value))
	}
	if a.status >= 400 && (kind != "application/problem+json" || a.get("status") != fmt.Sprint(a.status)) {
		c.Errorf("%s: the error is no problem document: %s %s", request, kind, text)
	}
	_, pattern := c.routes.Handler(resp.Request)
	for op := range c.operations() {
		if op.Method+" "+op.Path == pattern {
			c.conform(op, kind, a)
		}
	}
	return a
}

func (r *rig) conform(op *huma.Operation, kind string, a answer) {
	r.Helper()
	promised := op.Responses[fmt.Sprint(a.status)]
	if a.status < 300 {
		r.succeeded[op.OperationID] = true
	} else {
		promised = op.Responses["default"]
	}
	if promised == nil || (promised.Content[kind] == nil) != (a.text == "") {
		r.Fatalf("%s: the document lacks the answer %d %s: %s", op.OperationID, a.status, kind, a.text)
	}
	if a.value != nil {
		var result huma.ValidateResult
		huma.Validate(r.doc.Components.Schemas, promised.Content[kind].Schema, huma.NewPathBuffer(nil, 0), huma.ModeReadFromServer, a.value, &result)
		if len(result.Errors) > 0 {
			r.Errorf("%s: %v in %s", op.OperationID, result.Errors, a.text)
		}
	}
}

// do is try for an answer that must have the status, and contain the texts.
func (c caller) do(request string, status int, texts ...string) answer {
	c.Helper()
	a := c.try(request)
	if a.status != status || slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(a.text, text) }) {
		c.Fatalf("%.200s: got %d %s, want %d with %q", request, a.status, a.text, status, texts)
	}
	return a
}

// task starts a task, and asks the last node until the task has ended in the state.
func (c caller) task(request, state string) (a answer) {
	c.Helper()
	id := c.do(request, 202).get("id")
	c.cluster.Until("the end of "+request, func(context.Context) error {
		if a = c.at(len(c.urls)-1).do("GET /tasks/"+id, 200); a.get("state") == "running" {
			return fmt.Errorf("got %s", a.text)
		}
		return nil
	})
	if a.get("state") != state {
		c.Fatalf("%s: got %s, want the state %s", request, a.text, state)
	}
	return a
}
