package web_test

import (
	"context"
	"html"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/mirror"
	"sheepdog/sheep/admin/schedule"
	"sheepdog/sheep/admin/tenancy"
	"sheepdog/sheep/base/registry"
	"sheepdog/sheep/node"
	"sheepdog/sheep/node/nodetest"
)

// A browser shows the pages of the first node of a cluster.
type browser struct {
	*testing.T
	cluster *nodetest.Cluster
	admin   *admin.Client
	site    string

	client *http.Client
	status int
	page   string
}

func newBrowser(t *testing.T, nodes int) *browser {
	t.Parallel()
	b := &browser{T: t}
	b.cluster = nodetest.New(t, nodes, func(cfg *node.Config) {
		if b.site == "" {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			b.ok(nil, err)
			b.site = "http://" + l.Addr().String()
			cfg.API = node.APIConfig{Addr: "any", Listen: func(context.Context, string) (net.Listener, error) { return l, nil }}
		}
	})
	b.cluster.Format(uint8(nodes))
	b.admin = b.cluster.Client()
	return b.another()
}

// another returns a browser without cookies.
func (b *browser) another() *browser {
	jar, err := cookiejar.New(nil)
	b.ok(nil, err)
	return &browser{T: b.T, cluster: b.cluster, admin: b.admin, site: b.site, client: &http.Client{Jar: jar}}
}

func (b *browser) ok(_ any, err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

// as returns another browser, which has logged in with a new token.
func (b *browser) as(role tenancy.Role, tenant string) *browser {
	b.Helper()
	if tenant != "" {
		b.ok(tenancy.Tenants{Client: b.admin}.Set(b.Context(), tenancy.TenantRequest{Name: tenant}))
	}
	token, err := tenancy.Tokens{Store: b.admin.Registry()}.Create(b.Context(), tenancy.TokenRequest{Name: string(role) + tenant, Role: role, Tenant: tenant})
	b.ok(nil, err)
	return b.another().open("/").submit("/ui/login", "token="+token.Secret).shows(200, "Log out")
}

// request loads a page. headers are one name and its value, or nothing.
func (b *browser) request(method, path, body string, header ...string) *browser {
	b.Helper()
	r, err := http.NewRequestWithContext(b.Context(), method, b.site+path, strings.NewReader(body))
	b.ok(nil, err)
	r.Close = true
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if len(header) > 0 {
		r.Header.Set(header[0], header[1])
	}
	resp, err := b.client.Do(r)
	b.ok(nil, err)
	defer resp.Body.Close()
	page, err := io.ReadAll(resp.Body)
	b.ok(nil, err)
	b.status, b.page = resp.StatusCode, regexp.MustCompile(`(?s)<style>.*</style>`).ReplaceAllString(string(page), "")
	return b
}

func (b *browser) open(path string) *browser { return b.request("GET", path, "") }

// find returns the first group of a pattern in the page.
func (b *browser) find(pattern string) string {
	b.Helper()
	m := regexp.MustCompile(pattern).FindStringSubmatch(b.page)
	if m == nil {
		b.Fatalf("no %s in:\n%s", pattern, b.page)
	}
	return html.UnescapeString(m[1])
}

func (b *browser) csrf() string { return "csrf=" + b.find(`name="csrf" value="(\w+)"`) }

// submit sends the form of the page whose address begins with path, with its hidden fields.
func (b *browser) submit(path, entered string) *browser {
	b.Helper()
	form := b.find(`(?s)(action="` + path + `.*?)</form>`)
	for _, hidden := range regexp.MustCompile(`type="hidden" name="(\w+)" value="([^"]*)"`).FindAllStringSubmatch(form, -1) {
		entered += "&" + hidden[1] + "=" + url.QueryEscape(hidden[2])
	}
	return b.request("POST", b.find(`action="(`+path+`[^"]*)"`), entered)
}

// shows checks the status, and that the page has the texts. It must lack those that begin with "!".
func (b *browser) shows(status int, texts ...string) *browser {
	b.Helper()
	if b.status != status {
		b.Fatalf("got the status %d, want %d:\n%s", b.status, status, b.page)
	}
	for _, text := range texts {
		if bare, lacks := strings.CutPrefix(text, "!"); strings.Contains(b.page, bare) == lacks {
			b.Fatalf("want %q of:\n%s", text, b.page)
		}
	}
	return b
}

// await reloads a page until it has a text.
func (b *browser) await(path, text string) *browser {
	b.Helper()
	b.cluster.Until(text, func(context.Context) error {
		if !strings.Contains(b.open(path).page, text) {
			return &admin.Error{Message: b.page}
		}
		return nil
	})
	return b
}

func (b *browser) content(name string) string {
	b.Helper()
	var text strings.Builder
	b.ok(b.admin.Volumes().Read(b.Context(), admin.ReadRequest{Ref: admin.Ref{Name: name}, Length: new(uint64(3))}, &text))
	return text.String()
}

func (b *browser) write(name, text string) {
	b.Helper()
	b.ok(b.admin.Volumes().Write(b.Context(), admin.WriteRequest{Name: name}, strings.NewReader(text)))
}

func TestTheEverydayActions(t *testing.T) {
	b := newBrowser(t, 1).as(tenancy.Admin, "")
	const name, page = "<db> & co", "/ui/volume?name=%3Cdb%3E+%26+co"
	b.open("/ui/new").submit("/ui/create", "new=db&size=20").shows(400, "is invalid", `value="db"`)
	b.submit("/ui/create", "size=4M&new="+url.QueryEscape(name)).shows(200, "is created", "&lt;db&gt; &amp; co", "!<db>", "!<script")
	b.write(name, "old")
	b.submit("/ui/snapshot", "tag=monday").shows(200, "is taken").submit("/ui/snapshot", "tag=monday").shows(409)
	b.submit("/ui/grow", "size=1M").shows(400, "Shrinking").submit("/ui/grow", "size=8+M").shows(200, "8.0 MB")
	b.write(name, "new")
	from := "from=" + b.find(`<option value="(\d[^"]*)"`)
	b.submit("/ui/clone", "new=then&"+from).shows(200, "is cloned").open(page).submit("/ui/clone", "new=now").shows(200, "is cloned")
	b.open(page).shows(200, "!is cloned").submit("/ui/restore", from).shows(400, "tick the box")
	b.submit("/ui/restore", "sure=on&from=1:abc").shows(404, "is gone").submit("/ui/restore", "sure=on&"+from).shows(200, "again")
	if got := b.content("then") + b.content("now") + b.content(name); got != "oldnewold" {
		t.Errorf("the clones and the volume have %q", got)
	}

	b.ok(b.admin.Attachments().Allow(b.Context(), name, "10.0.0.9"))
	b.open(page).submit("/ui/detach", "sure=on").shows(200, "10.0.0.9 is detached").submit("/ui/unblock", "").shows(200, "No client has")
	b.await(page, "rollback <b>")
	b.await("/?q=THEN", "<b>then</b>").shows(200, `name=then"`, `!name=now"`, "!http-equiv", "!on drives")
	b.await("/?space", "on drives")
	b.await("/", "1 of 1 up").shows(200, "http-equiv", `class="axis"`)
	b.open(b.find(`href="(/ui/node[^"]*)"`)).submit("/ui/maintenance", "for=2h").shows(200, "in maintenance for 2h", ">in maintenance<")
	b.open(b.find(`href="(/ui/node[^"]*)"`)).submit("/ui/maintenance", "").shows(200, "has ended", "!>in maintenance<")
}

func TestOnlyAFormOfTheSessionActs(t *testing.T) {
	stranger := newBrowser(t, 1)
	b, other := stranger.as(tenancy.Operator, ""), stranger.as(tenancy.Admin, "")
	const form = "new=db&size=4M&"
	own := b.csrf()
	stranger.open("/ui/new").shows(200, "Log in", "!Healthy").submit("/ui/login", "token=sheep_operator_GUESS").shows(403, "unknown")
	stranger.request("POST", "/ui/create", form+own).shows(403)
	stranger.request("POST", "/", "Action=DescribeVolumes").shows(401, "<Code>AuthFailure") // EBS shares the socket
	b.request("POST", "/ui/create", form).shows(403)
	b.request("POST", "/ui/create", form+other.csrf()).shows(403)
	b.request("POST", "/ui/create", form+own, "Sec-Fetch-Site", "same-site").shows(403)
	b.request("POST", "/ui/create", form+own, "Origin", "http://elsewhere").shows(403)
	b.open("/ui/create?" + form + own).shows(405)

	site, err := url.Parse(b.site)
	b.ok(nil, err)
	stranger.client.Jar.SetCookies(site, other.client.Jar.Cookies(site))
	other.submit("/ui/logout", "").shows(200, "Log in")
	stranger.open("/").shows(200, "Log in")
	b.ok(tenancy.Tokens{Store: b.admin.Registry()}.Revoke(b.Context(), "operator"))
	b.request("POST", "/ui/create", form+own).shows(403, "revoked")
	if all, err := b.admin.Volumes().Search(b.Context(), admin.SearchRequest{}); len(all) > 0 || err != nil {
		t.Errorf("got %v, %v; want no volume", all, err)
	}
}

func TestRolesAndTenantsHoldOnThePages(t *testing.T) {
	b := newBrowser(t, 1)
	acme, rival, viewer := b.as(tenancy.Operator, "acme"), b.as(tenancy.Admin, "rival"), b.as(tenancy.Viewer, "")
	acme.open("/ui/new").submit("/ui/create", "new=payroll&size=4M").shows(200).submit("/ui/snapshot", "tag=one").shows(200)
	from := "from=" + acme.find(`<option value="(\d[^"]*)"`)
	acme.await("/", "create <b>payroll").shows(200, `name=payroll"`, "!acme/", "!<h2>Nodes", "!epoch")
	b.ok(schedule.Of(b.admin).Add(b.Context(), schedule.Spec{Name: "payroll-nightly", Selector: "a=b", Cron: "0 0 29 2 *", Keep: schedule.Keep{Last: 1}}, false))
	b.ok(b.admin.Registry().Swap(b.Context(), registry.Record{Kind: mirror.Kind, Key: "payroll-copy", Value: []byte(`{"name": "payroll-copy", "role": "primary", "as_of": "2020-01-01T00:00:00Z"}`)}))
	viewer.await("/", "<h2>Mirrors").await("/", "<h2>Schedules").shows(200, "no success yet", "· lag ", `degraded">failing`)
	viewer.await("/", "<b>acme/payroll</b>").shows(200, "!New volume", "!/ui/node").open("/ui/volume?name=acme/payroll").shows(200, "!/ui/grow")
	for _, path := range []string{"/", "/?q=pay", "/?space"} {
		rival.open(path).shows(200, "!payroll", "!127.0.0.1:7000")
	}
	rival.open("/ui/volume?name=").shows(400, "!payroll").open("/ui/volume?name=acme/payroll").shows(404)
	for c, status := range map[*browser]int{rival: 404, viewer: 403} {
		c.open("/ui/node?addr=127.0.0.1:7000").shows(403)
		c.request("POST", "/ui/maintenance?addr=127.0.0.1:7000", "for=1h&"+c.csrf()).shows(403)
		for _, action := range []string{"grow", "snapshot", "clone", "restore", "detach", "unblock"} {
			c.request("POST", "/ui/"+action+"?name=acme/payroll", "size=8M&tag=two&new=loot&sure=on&holder=10.0.0.9&"+from+"&"+c.csrf()).shows(status)
		}
	}
}

func TestAVolumeThatLacksACopyIsMarked(t *testing.T) {
	b := newBrowser(t, 2).as(tenancy.Viewer, "")
	b.ok(b.admin.Volumes().Create(b.Context(), admin.CreateRequest{Name: "db", Size: 1 << 20}))
	b.write("db", "old")
	b.await("/", "<b>Healthy</b>").shows(200, "!>degraded<")
	b.cluster.Machines[1].Stop()
	b.await("/", ">degraded<").await("/", ">absent<").await("/ui/volume?name=db", ">degraded<")
}
