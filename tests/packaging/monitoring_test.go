package packaging_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"sheepdog/sheep/rpc/auth"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/native"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/vhostclient"
)

const monitoringDir = "../../docs/monitoring/"

// monitoredCluster starts a closed, formatted cluster on gossip with all front doors and
// --metrics. It also returns the HTTP addresses of the nodes.
func monitoredCluster(t *testing.T, nodes int, args ...string) (c *harness.Cluster, addrs []string) {
	t.Helper()
	key := filepath.Join(t.TempDir(), "cluster.key")
	if err := auth.Create(key); err != nil {
		t.Fatal(err)
	}
	c = harness.New(t, harness.Config{Nodes: nodes, Args: append(args, "--cluster-key", key, "--clients-admin")})
	rig.WithNBD(c.Nodes)
	driver := []string{"-c", "gossip", "--new-cluster"}
	for _, n := range c.Nodes {
		web, gossip := harness.FreePort(t).String(), harness.FreePort(t).Number
		bind := fmt.Sprint("127.0.0.2:", gossip) // the harness holds that UDP port of 127.0.0.1
		n.Args = append(append(n.Args, driver...), "--metrics", web, "--cluster-bind", bind, "--cluster-advertise", bind)
		addrs, driver = append(addrs, web), []string{"-c", "gossip:" + bind}
		n.Args = append(n.Args, "--vhost-user-blk", filepath.Join(n.Dir, "vhost"))
		n.Start()
		c.WaitJoined()
	}
	awaitWebPage(c, addrs[0], "<b>Stopped</b>")
	awaitWebPage(c, addrs[0]+"/metrics", "sheepdog_node_serving 0")
	c.Format(3)
	return c, addrs
}

func httpGet(ctx context.Context, address string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address, nil)
	if err != nil {
		return nil, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", resp.Status, body)
	}
	return body, err
}

// awaitWebPage returns a page once it matches all patterns.
func awaitWebPage(c *harness.Cluster, address string, patterns ...string) (body []byte) {
	c.Until(address, func(ctx context.Context) (err error) {
		body, err = httpGet(ctx, address)
		for _, p := range patterns {
			if err == nil && !regexp.MustCompile(p).Match(body) {
				err = fmt.Errorf("no match of %q in:\n%.1000s", p, body)
			}
		}
		return err
	})
	return body
}

// startPrometheus returns the address of a Prometheus that scrapes targets and has our rules. The alert
// of a failed schedule fires without its delay, which TestEveryAlertFires checks.
func startPrometheus(t *testing.T, targets []string) string {
	t.Helper()
	dir, addr := t.TempDir(), harness.FreePort(t).String()
	file := filepath.Join(dir, "prometheus.yml")
	rules, err := os.ReadFile(monitoringDir + "alerts.yml")
	rules = regexp.MustCompile(`(alert: SheepdogScheduleFails\n.*\n *for:).*`).ReplaceAll(rules, []byte("$1 0s"))
	if err := errors.Join(err, os.WriteFile(filepath.Join(dir, "alerts.yml"), rules, 0o600), os.WriteFile(file, []byte(prometheusConfig(targets)), 0o600)); err != nil {
		t.Fatal(err)
	}
	rig.SpawnUntilCleanup(t, "prometheus", "--config.file", file, "--storage.tsdb.path", filepath.Join(dir, "data"), "--web.listen-address", addr, "--log.level", "warn")
	return addr
}

// prometheusConfig expects our alerts.yml beside the configuration.
func prometheusConfig(targets []string) string {
	return fmt.Sprintf("global: {scrape_interval: 1s, evaluation_interval: 1s}\nrule_files: [alerts.yml]\n"+
		"scrape_configs: [{job_name: sheepdog, static_configs: [{targets: ['%s']}]}]\n", strings.Join(targets, "', '"))
}

// shippedQueries returns the queries of the dashboard, and the selectors of the alerts.
func shippedQueries(t *testing.T) (queries []string) {
	t.Helper()
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	text, err := os.ReadFile(monitoringDir + "dashboard.json")
	if err := errors.Join(err, json.Unmarshal(text, &dashboard)); err != nil || len(dashboard.Panels) == 0 {
		t.Fatalf("the dashboard has no panels: %v", err)
	}
	variables := strings.NewReplacer("$job", "sheepdog", "$instance", ".*", "$__rate_interval", "5m")
	for _, p := range dashboard.Panels {
		for _, target := range p.Targets {
			queries = append(queries, variables.Replace(target.Expr))
		}
	}
	if text, err = os.ReadFile(monitoringDir + "alerts.yml"); err != nil {
		t.Fatal(err)
	}
	queries = append(queries, regexp.MustCompile(`sheepdog_\w+(\{.*?\})?`).FindAllString(string(text), -1)...)
	// A healthy new node without classes has no such series. TestTheListOfMetrics has them.
	absent := []string{"sheepdog_refused_connections", "sheepdog_store_growth_bytes_per_second", "sheepdog_cluster_spilled_vdis"}
	return slices.DeleteFunc(queries, func(q string) bool { return slices.Contains(absent, q) })
}

func TestMonitoring(t *testing.T) {
	t.Parallel()
	harness.Need(t, "prometheus", "promtool")
	c, addrs := monitoredCluster(t, 3, "-w", "size=64M")
	prometheus := startPrometheus(t, addrs)
	await := func(queries ...string) {
		for _, q := range queries {
			awaitWebPage(c, prometheus+"/api/v1/query?query="+url.QueryEscape(q), `"value":`)
		}
	}
	for _, name := range []string{"native", "nbd", "sheepfs", "vhost", "<script>"} {
		c.Dog("vdi", "create", name, "16M")
		c.Dog("vdi", "limit", name, "--bandwidth", "4M", "--burst", "100ms")
	}
	if !regexp.MustCompile(`action=create name=nbd .* role=admin`).MatchString(c.Nodes[0].Log()) {
		t.Error("no audit line names the administrator")
	}
	mount, conn := rig.MountSheepfs(t, c, c.Nodes[0]), rig.DialNBD(t, c.Nodes[0], "nbd")
	socket := filepath.Join(c.Nodes[0].Dir, "vhost", "vhost.sock")
	rig.AwaitSocket(c, socket)
	guest, err := vhostclient.Dial(socket)
	if err != nil {
		t.Fatal(err)
	}
	defer guest.Close()
	await("sum(sheepdog_node_serving) == 3", "sum(sheepdog_raft_leader) == 1")

	data := bytes.Repeat([]byte("x"), 4<<20)
	for frontend, write := range map[string]func() error{
		"native":  func() error { c.DogAt(c.Nodes[0], data, "vdi", "write", "native"); return nil },
		"nbd":     func() error { return conn.WriteAt(t.Context(), data, 0) },
		"sheepfs": func() error { return os.WriteFile(filepath.Join(mount.Dir, "volume/sheepfs"), data, 0) },
		"vhost": func() (err error) {
			for piece := range slices.Chunk(data, 64<<10) {
				err = errors.Join(err, guest.WriteAt(t.Context(), piece, 0))
			}
			return err
		},
	} {
		begin := time.Now()
		if err := write(); err != nil || time.Since(begin) < 800*time.Millisecond {
			t.Errorf("4 MiB at 4 MiB/s over %s: got %v after %v", frontend, err, time.Since(begin))
		}
		await(fmt.Sprintf(`sum(sheepdog_vdi_bytes_total{op="write",vdi=%q}) == %d`, frontend, len(data)),
			fmt.Sprintf(`floor(sheepdog_client_bytes_total{op="write",frontend=%q} / %d) == 1`, frontend, len(data)))
	}
	await("min(sum by (stage) (sheepdog_stage_duration_seconds_count)) > 0", "sheepdog_vdi_throttled_seconds_total > 0")
	first := c.Nodes[0].Addr()
	c.Dog("schedule", "add", "nightly", "--volume", "<script>", "--every", "1d", "--keep", "7", "--archive", "/dev/null/archive", "--node", first)
	await(`ALERTS{alertname="SheepdogScheduleFails",schedule="nightly",action="backup",alertstate="firing"}`)
	c.Dog("node", "maintenance", first, "on", "1h")
	await(shippedQueries(t)...)
	c.Dog("node", "maintenance", first, "off")
	c.Dog("schedule", "remove", "nightly")

	lint := exec.Command("promtool", "check", "metrics")
	lint.Stdin = bytes.NewReader(awaitWebPage(c, addrs[0]+"/metrics"))
	if out, err := lint.CombinedOutput(); err != nil {
		t.Errorf("promtool: %v\n%s", err, out)
	}
	awaitWebPage(c, addrs[0]+"/debug/pprof/goroutine?debug=1", "goroutine profile")
	awaitWebPage(c, addrs[1], "<b>Healthy</b>", "3 of 3 up", "<b>&lt;script&gt;</b>", "≤ 4.0 MB/s", `Throughput, peak [1-9]`, `attached: nbd:node0@127`)

	c.Nodes[2].Kill()
	await(`count(ALERTS{alertname=~"Sheepdog(NodeDown|TooFewZones)"}) == 2`, `absent(ALERTS{alertname="SheepdogClientErrors"})`)
	awaitWebPage(c, addrs[1], "<b>Degraded</b>", "2 of 3 up", "there are 2 zones")
	if rules := awaitWebPage(c, prometheus+"/api/v1/rules", `"health":"ok"`); bytes.Contains(rules, []byte(`"health":"err"`)) {
		t.Errorf("a rule fails: %s", rules)
	}
}

func TestEveryAlertFires(t *testing.T) {
	t.Parallel()
	if out, err := exec.Command(harness.Need(t, "promtool")[0], "test", "rules", monitoringDir+"alerts_test.yml").CombinedOutput(); err != nil {
		t.Errorf("promtool: %v\n%s", err, out)
	}
}

func TestAuditLines(t *testing.T) {
	t.Parallel()
	c := rig.NBDCluster(t, 1, 1)
	node, seen := c.Nodes[0], 0
	want := func(pattern string) {
		t.Helper()
		c.Until("the audit line "+pattern, func(context.Context) error {
			log := node.Log()[seen:]
			at := regexp.MustCompile("audit action=" + pattern).FindStringIndex(log)
			if at == nil {
				return fmt.Errorf("the log has: %s", log)
			}
			seen += at[1]
			return nil
		})
	}
	c.Dog("cluster", "lock", "on")
	const dog = `client="native 127.0.0.1:\d+" role=anybody.*`
	for _, step := range []struct{ command, line string }{
		{"create disk 4M", `create name=disk vdi=\w+ ` + dog + "size=4194304\n"},
		{"resize disk 8M", `resize name=disk vdi=\w+ ` + dog + "size=8388608\n"},
		{"snapshot -s one disk", `snapshot name=disk vdi=\w+ ` + dog + "tag=one\n"},
		{"clone -s one disk twin", `clone name=twin vdi=\w+ ` + dog + "base="},
		{"limit twin --iops 9", `limit name=twin ` + dog + "iops=9 "},
		{"write twin", `attach name=twin .*\n(?s:.*)action=detach name=twin vdi=\w+ client="dog 127.0.0.1:\d+" holder=dog:`},
		{"delete -s one disk", `delete name=disk vdi=\w+ ` + dog + "(tag=one|snapshot=1)\n"},
	} {
		c.Dog(strings.Fields("vdi " + step.command)...)
		want(step.line)
	}
	const guest = `vdi=\w+ client="nbd unix" holder=nbd:node0@127.0.0.1`
	writeTo := func(disk string) io.Closer {
		conn := rig.DialNBD(t, node, disk)
		rig.NoError(t, conn.WriteAt(t.Context(), make([]byte, 512), 0))
		return conn
	}
	writeTo("disk").Close()
	want("attach name=disk " + guest)
	want("detach name=disk " + guest)
	writeTo("twin")
	c.Dog("vdi", "lock", "unlock", "twin")
	want(`access name=twin ` + dog + `order=detach holder=nbd:node0@127.0.0.1`)

	_, err := native.Ask(t.Context(), node.Sock(), func(ctx context.Context, conn *native.Conn) (uint32, error) {
		return native.CreateVDI(ctx, conn, "forged\nline", 1<<62, 1)
	})
	if err == nil {
		t.Error("a disk of 4 EiB was created")
	}
	want(fmt.Sprintf(`create name=forged\\nline client="native unix".* uid=%d pid=%d .*err=`, os.Getuid(), os.Getpid()))
}
