package api_test

import (
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/danielgtaylor/huma/v2"

	"sheepdog/sheep/admin/tenancy"
	"sheepdog/sheep/front/audit"
)

// bodies are valid bodies by operation, so that an attack gets past the validation.
var bodies = map[string]string{
	"create-volume":         `{"source": {"volume": "NAME"}}`,
	"change-volume":         `{"size": 8192, "labels": {"mine": "now"}}`,
	"rename-volume":         `{"to": "loot"}`,
	"create-snapshot-group": `{"volumes": ["NAME"], "tag": "loot"}`,
	"change-snapshot":       `{"labels": {"mine": "now"}}`,
	"set-sharing":           `{"shared": false}`,
	"undelete":              `{"to": "loot"}`,
	"restore-backup":        `{"to": "loot"}`,
}

// A victim is the tenant acme. It has one of everything, and each has the word "secret" or a number in secrets.
type victim struct {
	caller
	params  []string // pairs for the parameters in paths, but the name
	secrets []string
}

func newVictim(r *rig) victim {
	c := r.caller("secret-token", tenancy.Operator, "acme")
	for range 2 {
		c.do("DELETE /volumes/db", 204)
		c.do(`PUT /volumes/db {"size": 4096, "labels": {"secret": "label"}}`, 201)
	}
	c.do(`PUT /volumes/secret-name {"size": 4096}`, 201)
	c.do("PUT /volumes/db/snapshots/one", 201)
	c.do(`PATCH /volumes/db/attachments {"shared": true}`, 200)
	c.do("DELETE /volumes/db/attachments/192.0.2.7", 200)
	task := c.task(`POST /backups/db {"snapshot": "one"}`, "succeeded")
	deletion := c.do("GET /trash", 200).get("items", 0, "deletion")
	return victim{c, []string{
		"{snapshot}", "one", "{holder}", "192.0.2.7", "{deletion}", deletion, "{number}", task.get("result", "backup"), "{id}", task.get("id"),
		"{node}", "127.0.0.1:7000", "{tenant}", "acme", "{token}", "secret-token",
	}, []string{"secret", "acme", `"db"`, deletion, task.get("id")}}
}

// attack returns the request of an operation that aims at the victim's volume by this name.
func (v victim) attack(op *huma.Operation, name string) string {
	path := strings.NewReplacer(append(v.params, "{name}", strings.ReplaceAll(name, "/", "%2F"), "/api/v1", "")...).Replace(op.Path)
	switch op.OperationID {
	case "stream-events":
		path += "?follow=false&history=1000"
	case "list-trash", "list-backups":
		path += "?volume=" + name
	}
	return op.Method + " " + path + " " + strings.ReplaceAll(bodies[op.OperationID], "NAME", name)
}

func (v victim) state() string { return v.caller.state("volumes/db/blocklist volumes/db/limit self") }

func TestATenantGetsNowhereWithAnotherOnesVolume(t *testing.T) {
	r := newRig(t, 1)
	v := newVictim(r)
	before := v.state()
	for _, tenant := range []string{"evil", "acm"} {
		evil := r.caller(tenant, tenancy.Admin, tenant)
		for op := range r.operations() {
			for _, name := range []string{"db", "acme/db", "../acme/db", "/acme/db", "e/db"} {
				request := v.attack(op, name)
				a := evil.try(request)
				aimed := strings.Contains(op.Path, "{") || op.Method != http.MethodGet
				harmless := a.status == 204 && (op.OperationID == "delete-volume" || op.OperationID == "delete-snapshot") // as for any missing one
				if aimed && a.status != 403 && a.status != 404 && !harmless {
					t.Errorf("%s: got %d %s", request, a.status, a.text)
				}
				if a.status < 300 && op.OperationID == "stream-events" { // has the attacks, with the attacker's own words
					a.text = strings.NewReplacer("acme/db", "", `"db"`, "", v.secrets[3], "").Replace(a.text)
				}
				if a.status < 300 && slices.ContainsFunc(v.secrets, func(s string) bool { return strings.Contains(a.text, s) }) {
					t.Errorf("%s tells %s", request, a.text)
				}
			}
		}
		evil.do("GET /trash", 200, `"items":[]`)
		evil.do("GET /backups", 200, `"items":[]`)
		evil.do(`PUT /volumes/db {"size": 512}`, 201) // the victim's name is not even taken
		evil.do(`POST /volumes/db/rename {"to": "acme/planted"}`, 200)
	}
	if after := v.state(); after != before {
		t.Errorf("the victim has %s, and had %s", after, before)
	}
}

func TestEachRouteNeedsItsRole(t *testing.T) {
	r := newRig(t, 1)
	v := newVictim(r)
	before := v.state()
	viewer, operator := r.caller("viewer", tenancy.Viewer, ""), r.caller("operator", tenancy.Operator, "")
	for op := range r.operations() {
		request, role := v.attack(op, "acme/db"), op.Security[0]["token"][0]
		caller{rig: r}.do(request, 401)
		caller{rig: r, token: viewer.token + "x"}.do(request, 401)
		if op.Method != http.MethodGet || role != "viewer" {
			viewer.do(request, 403)
		}
		if role == "admin" {
			operator.do(request, 403)
		}
	}
	if after := v.state(); after != before {
		t.Errorf("the victim has %s, and had %s", after, before)
	}
}

func TestRefusalsLeaveTheHistoryAlone(t *testing.T) {
	r := newRig(t, 1)
	root, evil := r.caller("root", tenancy.Admin, ""), r.caller("evil", tenancy.Admin, "evil")
	const tries = 100
	for range tries {
		evil.do("DELETE /tokens/root", 403)
		evil.do(`PUT /volumes/db {"size": 512, "class": "ssd"}`, 403)
	}
	root.do(`PUT /volumes/db {"size": 512}`, 201)
	history := root.do("GET /events?follow=false&history=1000", 200, `"root"`).text
	if n := strings.Count(history, `"token":"evil"`); n == 0 || n >= tries {
		t.Errorf("%d of %d refusals have a line", n, 2*tries)
	}
}

func TestAFailedChangeGivesItsClaimBack(t *testing.T) {
	r := newRig(t, 1)
	acme := r.caller("acme", tenancy.Operator, "acme")
	_, err := tenancy.Tenants{Client: r.admin}.Set(r.Context(), tenancy.TenantRequest{Name: "acme", Volumes: new(uint64(1))})
	r.must(err)
	acme.do(`PUT /volumes/db {"source": {"volume": "none"}}`, 404)
	acme.do(`PUT /volumes/db {"size": 512}`, 201)
	acme.do(`PUT /volumes/db {"size": 512, "labels": {"a": "b"}}`, 409)
	acme.do(`POST /volumes/db/rename {"to": "new"}`, 200)
}

func TestABusyTenantPushesOutOnlyItsOwnEvents(t *testing.T) {
	tail := audit.NewTail()
	write := func(name string, n int) {
		for range n {
			audit.Event{Action: audit.Create, Name: name}.Log(slog.New(tail))
		}
	}
	write("acme/db", 40)
	write("db", 10)
	write("evil/v", 3000)
	write("acme/db", 1)
	all, _ := tail.Report(t.Context(), 0)
	got := make(map[string]int)
	for _, l := range all.Lines {
		got[l.Fields["name"]]++
	}
	if want := map[string]int{"acme/db": 41, "db": 10, "evil/v": 949}; !maps.Equal(got, want) {
		t.Errorf("the node keeps %v, want %v", got, want)
	}
}
