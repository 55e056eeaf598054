package api_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/mirror"
	"sheepdog/sheep/admin/tenancy"
	"sheepdog/sheep/front/api"
)

// TestTheServerKeepsToItsDocument lets each operation succeed. The rig checks each answer.
func TestTheServerKeepsToItsDocument(t *testing.T) {
	r := newRig(t, 2)
	root := r.caller("root", tenancy.Admin, "")
	var want any
	text, err := json.Marshal(r.doc)
	r.must(errors.Join(err, json.Unmarshal(text, &want)))
	if got := (caller{rig: r}).do("GET /openapi.json", 200); !reflect.DeepEqual(got.value, want) {
		t.Errorf("the server has another document: %s", got.text)
	}
	for _, tour := range []func(caller){tourOfVolumes, tourOfSnapshots, tourOfAttachments, tourOfRestores, tourOfAccess, tourOfProtection, tourOfMirrors, tourOfNodes} {
		tour(root)
	}
	for op := range r.operations() {
		if !r.succeeded[op.OperationID] {
			t.Errorf("no tour has a success of %s %s", op.Method, op.Path)
		}
	}
}

func tourOfProtection(c caller) {
	c.do(`PUT /schedules/yearly {"selector": "app=none", "cron": "0 0 29 2 *", "keep": {"last": 2}}`, 200, `"state":"ok"`)
	c.do(`PUT /schedules/yearly {"selector": "app=none", "keep": {"last": 2}}`, 422)
	c.do(`PATCH /schedules/yearly {"paused": true}`, 200, `"state":"paused"`)
	c.do("POST /schedules/yearly/run", 202)
	c.at(1).do("GET /schedules/yearly", 200, `"action":"snapshot"`)
	c.do("GET /schedules", 200, `"name":"yearly"`)
	c.do("DELETE /schedules/yearly", 204)
	c.do("GET /schedules/yearly", 404)
}

func tourOfMirrors(north caller) {
	ctx, south := north.Context(), startRig(north.T, 1).caller("root", tenancy.Admin, "")
	for _, pair := range [][2]caller{{north, south}, {south, north}} {
		site := mirror.SiteRequest{Name: "other", URLs: []string{strings.TrimSuffix(pair[1].urls[0], api.Prefix)}, Token: pair[1].token}
		_, err := mirror.New(pair[0].admin, mirror.Config{}).AddSite(ctx, site)
		north.must(err)
	}
	north.do(`PUT /volumes/web {"size": 512}`, 201)
	_, err := mirror.New(north.admin, mirror.Config{}).Add(ctx, mirror.AddRequest{Name: "web", Site: "other", Pace: mirror.Pace{Every: admin.Duration(time.Hour)}})
	north.must(err)
	north.do("POST /mirrors/none/demote", 404)
	north.task("POST /mirrors/web/demote", "succeeded")
	south.do("POST /mirrors/web/promote", 200, `"role":"primary"`)
	north.do(`POST /mirrors/web/promote {"force": true}`, 200, `"role":"primary"`)
	north.do("POST /mirrors/web/resync", 200, `"role":"secondary"`)
	north.do("GET /mirrors", 200, `"name":"web"`)
}

func tourOfVolumes(c caller) {
	c.do(`PUT /volumes/db {"size": 2097151, "labels": {"app": "db", "old": ""}}`, 201, `"size":2097152`)
	c.at(1).do(`PUT /volumes/db {"size": 2097151, "labels": {"app": "db", "old": ""}}`, 200)
	c.do(`PUT /volumes/db {"size": 512}`, 409, "problem:exists")
	c.do(`PATCH /volumes/db {"size": 4194304, "labels": {"tier": "gold", "old": null}}`, 200, `"labels":{"app":"db","tier":"gold"}`)
	c.do("GET /volumes/db", 200, `"size":4194304`)
	_, err := c.admin.Volumes().Write(c.Context(), admin.WriteRequest{Name: "db"}, strings.NewReader(content))
	c.must(err)
	c.do(`PUT /volumes/a%2Fb {"source": {"volume": "db"}}`, 201, `"name":"a/b"`, `"size":4194304`)
	c.do(`PUT /volumes/a%2Fb {"size": 4194304}`, 409, "problem:exists") // it is a clone, and not empty
	c.do(`POST /volumes/a%2Fb/rename {"to": "copy"}`, 200)
	c.task("POST /volumes/copy/flatten", "succeeded")
	c.do("GET /volumes/copy/usage", 200)
	c.do(`PUT /volumes/copy/limit {"iops": 500, "burst": 2}`, 200)
	c.do("GET /volumes/copy/limit", 200, `"iops":500`, `"burst":2`)

	first := c.do("GET /volumes?limit=1", 200, `"name":"copy"`)
	c.do(`PUT /volumes/before {"size": 512}`, 201)
	if last := c.do("GET /volumes?limit=1&after="+first.get("next"), 200, `"name":"db"`); last.get("next") != "<nil>" {
		c.Errorf("the last page is %s", last.text)
	}
	if got := c.do("GET /volumes?selector=tier+in+(gold,silver)", 200); got.get("items", 0, "name") != "db" || got.get("items", 1) != "<nil>" {
		c.Errorf("the selector finds %s", got.text)
	}
}

const content = "what the volume has"

func tourOfSnapshots(c caller) {
	id := c.do("PUT /volumes/db/snapshots/one", 201, `"tier":"gold"`).get("id")
	c.do("PUT /volumes/db/snapshots/one", 200, `"id":`+id)
	c.do(`PUT /volumes/db {"size": 4194304}`, 200)
	c.do(`POST /snapshots {"volumes": ["db", "copy"], "tag": "both", "labels": {"group": "g"}}`, 200, `"volume":"copy"`)
	c.do(`PATCH /volumes/db/snapshots/one {"labels": {"keep": "yes"}}`, 200)
	c.do("GET /volumes/db/snapshots/"+id, 200, `"keep":"yes"`)
	c.do("GET /volumes/db/snapshots", 200, `"tag":"one"`, `"tag":"both"`)
	c.do("GET /volumes/none/snapshots", 404)
	c.do("GET /snapshots?selector=group", 200, `"volume":"copy"`, `"volume":"db"`)
	c.do("GET /volumes/db/snapshots/one/changes", 200, `"extents":[{"offset":0,"length":1048576`)
	c.do("GET /volumes/db/snapshots/both/changes?base=one", 200, `"extents":[]`)
	c.do("POST /volumes/db/snapshots/one/rollback", 200)
	c.do("DELETE /volumes/db/snapshots/both", 204)
	c.do("DELETE /volumes/db/snapshots/both", 204)
}

func tourOfAttachments(c caller) {
	c.do(`PATCH /volumes/db/attachments {"shared": true}`, 200, `"shared":true`)
	c.do("GET /attachments", 200, `"name":"db"`)
	c.do("GET /volumes/db/attachments", 200)
	c.do("DELETE /volumes/db/attachments/192.0.2.7", 200)
	c.do("GET /volumes/db/blocklist", 200, "192.0.2.7")
	c.do("DELETE /volumes/db/blocklist/192.0.2.7", 200)
}

func tourOfRestores(c caller) {
	c.do("GET /backups", 200, `"items":[]`)
	backup := "/backups/copy/" + c.task("POST /backups/copy", "succeeded").get("result", "backup")
	c.do("GET /backups?volume=copy", 200, `"name":"copy"`)
	c.do("POST "+backup+"/restore", 409)
	task := c.task("POST "+backup+`/restore {"to": "restored"}`, "succeeded")
	if task.get("done") == "0" || task.get("done") != task.get("total") {
		c.Errorf("the progress of %s", task.text)
	}
	c.do("DELETE "+backup, 204)
	c.do("DELETE /volumes/restored", 204)
	deletion := "/trash/restored/" + c.do("GET /trash?volume=restored", 200).get("items", 0, "deletion")
	c.task("POST "+deletion+"/restore", "succeeded")
	c.do("DELETE "+deletion, 204)
	var got bytes.Buffer
	if _, err := c.admin.Volumes().Read(c.Context(), admin.ReadRequest{Ref: admin.Ref{Name: "restored"}}, &got); err != nil || !strings.HasPrefix(got.String(), content) {
		c.Errorf("the restored volume begins with %.20q, %v", got.String(), err)
	}
	c.do("GET /tasks", 200, task.get("id"))
	c.do("DELETE /tasks/"+task.get("id"), 202, "succeeded")
}

func tourOfAccess(c caller) {
	c.do(`PUT /tenants/acme {"volumes": 1}`, 200)
	acme := caller{c.rig, c.do(`POST /tokens {"name": "ci", "role": "operator", "tenant": "acme"}`, 201).get("token"), 1}
	acme.do(`PUT /volumes/db {"size": 512}`, 201, `"name":"db"`)
	acme.do(`PUT /volumes/more {"size": 512}`, 403, "problem:quota")
	acme.do("GET /self", 200, `"used":{"space":512,"volumes":1`)
	c.do("GET /volumes/acme%2Fdb", 200)
	c.do("GET /tenants", 200, "acme")
	c.do("GET /tokens", 200, `"name":"ci"`)
	c.do("DELETE /tenants/acme", 409)
	c.do("DELETE /tenants/none", 204)
	c.do("DELETE /tokens/ci", 204)
	acme.do("GET /self", 401)
	c.do("GET /events?follow=false", 200, `"action":"revoke-token"`)
}

func tourOfNodes(c caller) {
	c.do("GET /health", 200)
	c.do("GET /capacity", 200)
	c.do("GET /nodes", 200, "127.0.0.1:7001", `"name":"n7001"`)
	c.do("GET /drives", 200, "127.0.0.1:7000", "127.0.0.1:7001")
	c.do(`PUT /nodes/n7001/maintenance {"seconds": 600}`, 204)
	c.do("GET /absences", 200, "127.0.0.1:7001")
	c.do("DELETE /nodes/127.0.0.1:7001/maintenance", 204)
	c.must(c.admin.Recovery().SetEnabled(c.Context(), false)) // so the drain cannot end by itself
	task := "/tasks/" + c.do("PUT /nodes/127.0.0.1:7001/drain", 202).get("id")
	c.do("DELETE "+task, 202)
	c.cluster.Until("the end of the task", func(context.Context) error {
		if a := c.at(1).do("GET "+task, 200); a.get("state") == "running" {
			return errors.New(a.text)
		}
		return nil
	})
	c.do("DELETE /nodes/127.0.0.1:7001/drain", 204)
}

func TestBadInputNamesItsFieldAndChangesNothing(t *testing.T) {
	c := newRig(t, 1).caller("root", tenancy.Admin, "")
	c.do(`PUT /volumes/db {"size": 4096}`, 201)
	before := c.state("")
	for request, field := range map[string]string{
		`PUT /volumes/new {}`:                                         "body.size",
		`PUT /volumes/new {"size": 0}`:                                "body.size",
		`PUT /volumes/new {"size": -1}`:                               "body.size",
		`PUT /volumes/new {"size": 1.5}`:                              "body.size",
		`PUT /volumes/new {"size": "1G"}`:                             "body.size",
		`PUT /volumes/new {"size": 1e30}`:                             "body.size",
		`PUT /volumes/new {"size": 18014398509481984}`:                "body.size",
		`PUT /volumes/new {"size": 512, "colour": "red"}`:             "body.colour",
		`PUT /volumes/new {"size": 512, "redundancy": "99"}`:          "body.redundancy",
		`PUT /volumes/new {"size": 512, "labels": {"a,b": ""}}`:       "body.labels",
		`PUT /volumes/new {"size": 1, "source": {"volume": "db"}}`:    "body.size",
		`PUT /volumes/new {"source": {"volume": "d\u0000b"}}`:         "body.source.volume",
		`PUT /volumes/new {"size": 512`:                               "body",
		`PUT /volumes/a%00b {"size": 512}`:                            "path.name",
		`PUT /volumes/%ff {"size": 512}`:                              "path.name",
		"GET /volumes/" + strings.Repeat("é", 128):                    "path.name",
		`PATCH /volumes/db {"size": 512, "labels": {"a": "b"}}`:       "body.size",
		`PATCH /volumes/db {"size": 8192, "labels": {"": "b"}}`:       "body.labels",
		`POST /volumes/db/rename {"to": "db"}`:                        "body.to",
		`POST /snapshots {"volumes": ["db", "db"], "tag": "t"}`:       "body.volumes",
		"PUT /volumes/db/snapshots/7":                                 "path.snapshot",
		"DELETE /volumes/db/snapshots/0":                              "path.snapshot",
		"DELETE /volumes/db/snapshots/-1":                             "path.snapshot",
		"DELETE /volumes/db/snapshots/4294967296":                     "path.snapshot",
		"DELETE /volumes/db?froce=true":                               "query.froce",
		"DELETE /volumes/db/attachments/example.org":                  "path.holder",
		"GET /volumes?limit=0":                                        "query.limit",
		"GET /volumes?after=*":                                        "query.after",
		"GET /volumes?selector=a+in+(":                                "query.selector",
		`PUT /volumes/db/limit {"burst": 4000000000, "iops": 1}`:      "body",
		`POST /backups/db {"archive": "/etc"}`:                        "body.archive",
		"PUT /nodes/nowhere/maintenance":                              "path.node",
		"PUT /tenants/A {}":                                           "path.tenant",
		`PUT /volumes/new {"size": 512, "class": "No!"}`:              "body.class",
		`PUT /volumes/new {"size": 512, "labels": {"aws:id": ""}}`:    "body.labels",
		`PATCH /volumes/db {"size": 8192, "labels": {"csi/a": null}}`: "body.labels",
		`POST /tokens {"name": "t", "role": "admin", "tenant": ""}`:   "body.tenant",
		`POST /tokens {"name": "t", "role": "admin", "tenant": null}`: "body",
		`POST /tokens {"name": "t", "role": "root"}`:                  "body.role",
	} {
		if a := c.try(request); a.status/100 != 4 || !strings.Contains(a.text, `"location":"`+field+`"`) {
			t.Errorf("%.80s: got %d %s, want an error about %s", request, a.status, a.text, field)
		}
	}
	c.do("PUT /volumes/new "+strings.Repeat(" ", 70_000)+"{}", 413)
	c.do("PUT /volumes/new", 400)
	c.do("GET /volume", 404)
	c.do("POST /volumes/db", 405, "GET, PUT, PATCH, DELETE")
	if after := c.state(""); after != before {
		t.Errorf("got %s, want %s", after, before)
	}
}

// state describes all that the token sees, behind a line for each list.
func (c caller) state(more string) (all string) {
	for list := range strings.FieldsSeq("volumes snapshots attachments trash backups tasks " + more) {
		all += fmt.Sprintf("%s\n%s", list, c.do("GET /"+list, 200).text)
	}
	return all
}

func TestTheStreamMergesAllNodesUntilItsTokenEnds(t *testing.T) {
	r := newRig(t, 2)
	root, acme := r.caller("root", tenancy.Admin, ""), r.caller("ci", tenancy.Operator, "acme")
	acme.do(`PUT /volumes/early {"size": 512}`, 201)
	resp := acme.open("GET /events")
	defer resp.Body.Close()
	root.at(1).do(`PUT /volumes/secret {"size": 512}`, 201)
	root.at(1).do(`PUT /volumes/acme%2Fgift {"source": {"volume": "secret"}}`, 201)
	acme.at(1).do(`PATCH /volumes/early {"size": 1024}`, 200)

	missing := []string{"create early ci", "clone gift <nil>", "resize early ci"}
	for lines := bufio.NewScanner(resp.Body); len(missing) > 0; {
		if !lines.Scan() {
			t.Fatalf("the stream has ended without %q: %v", missing, lines.Err())
		}
		if data, ok := strings.CutPrefix(lines.Text(), "data: "); ok {
			var a answer
			r.must(json.Unmarshal([]byte(data), &a.value))
			missing = slices.DeleteFunc(missing, func(m string) bool { return m == a.get("action")+" "+a.get("name")+" "+a.get("token") })
			if strings.Contains(data, "secret") || strings.Contains(data, "root") {
				t.Errorf("the tenant has got %s", data)
			}
		}
	}
	root.at(1).do("DELETE /tokens/ci", 204)
	_, err := io.Copy(io.Discard, resp.Body)
	r.must(err)
}
