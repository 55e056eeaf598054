package command_test

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"sheepdog/cmd/dog/internal/cli"
	"sheepdog/cmd/dog/internal/command"
	"sheepdog/sheep"
	"sheepdog/sheep/admin/survey"
	"sheepdog/sheep/admin/tenancy"
	"sheepdog/sheep/rpc/report"
)

// TestTopCountsWithoutMetrics has the nodes begin to measure for dog, and stop afterwards.
func TestTopCountsWithoutMetrics(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 3, 2, 0)
		mustRun(t, c, "", "vdi", "create", "busy", "4M")
		mustRun(t, c, "", "vdi", "create", "calm", "4M")
		top := func(work func()) (top survey.Top) {
			done := make(chan struct{})
			time.AfterFunc(time.Second, func() { work(); close(done) })
			var out strings.Builder
			command.Run(t.Context(), command.Env{Args: []string{"top", "--json"}, Stdout: &out, Stderr: t.Output(), Dial: c.dial})
			<-done
			if err := json.Unmarshal([]byte(out.String()), &top); err != nil {
				t.Fatal(err)
			}
			return top
		}
		write := func(name, port string) {
			command.Run(t.Context(), command.Env{
				Args: []string{"vdi", "write", "-p", port, name}, Stdin: strings.NewReader("wool"), Stdout: io.Discard, Stderr: t.Output(), Dial: c.dial,
			})
		}
		got := top(func() { write("calm", "7000"); write("busy", "7001"); write("busy", "7001"); write("busy", "7001") })
		if v := got.Volumes; len(v) != 2 || v[0].Name != "busy" || v[0].IOPS <= v[1].IOPS || v[0].Nodes[0] != "127.0.0.1:7001" || len(got.Nodes) != 3 {
			t.Errorf("got %+v, want busy through 7001 before calm", got)
		}
		time.Sleep(time.Minute)
		write("calm", "7000") // nobody watches
		if got := top(func() {}); len(got.Volumes) != 0 || got.Total.IOPS != 0 || got.Nodes[0].Problem != "" {
			t.Errorf("got %+v, want no request", got)
		}
	})
}

// withLoad returns a cluster with fixed rates, whose last node does not answer.
func withLoad(t *testing.T) *cluster {
	c := formatted(t, 3, 2, 0)
	small := []report.Traffic{{Requests: 1}, {Requests: 3000, Bytes: 3 << 20, Time: 1500 * time.Millisecond}}
	large := []report.Traffic{{Requests: 30, Bytes: 300 << 20, Time: 600 * time.Millisecond}}
	setReport(c, 0, report.Load{Clients: large, Peers: small, VDIs: map[string][]report.Traffic{"film\x1b": large, "idle": {{}}}})
	setReport(c, 1, report.Load{Clients: small, Peers: small, VDIs: map[string][]report.Traffic{"db": small}})
	setReport(c, 0, report.Version{Hostname: "ewe"})
	setReport(c, 1, report.Version{Hostname: "ram"})
	c.cutOff(2)
	return c
}

func TestTopPrintsTables(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := withLoad(t)
		want := `Clients: 1010 IOPS, 101 MB/s, latency 693 µs

Volume IOPS Bandwidth Latency Through
db 1000 1.0 MB/s 500 µs 127.0.0.1:7001
film\x1b 10 100 MB/s 20.0 ms 127.0.0.1:7000

Node Host Clients Bandwidth Latency Peers Bandwidth Latency
127.0.0.1:7001 ram 1000 1.0 MB/s 500 µs 1000 1.0 MB/s 500 µs
127.0.0.1:7000 ewe 10 100 MB/s 20.0 ms 1000 1.0 MB/s 500 µs
127.0.0.1:7002 - does not answer
`
		got := regexp.MustCompile(` +`).ReplaceAllString(mustRun(t, c, "", "top"), " ")
		if got = strings.ReplaceAll(got, " \n", "\n"); got != want {
			t.Errorf("got:\n%swant:\n%s", got, want)
		}
		wantResult(t, run(t, c, "", "top", "-r", "-n", "1", "-s", "bandwidth"), result{
			stdout: "volume film\x1b 10.0 104857600 0.020000\nclients 127.0.0.1:7000 10.0 104857600 0.020000\npeers 127.0.0.1:7000 1000.0 1048576 0.000500\n",
			stderr: "Node 127.0.0.1:7002 does not answer\n",
		})
	})
}

func TestTopRedrawsATerminalAndOutlastsItsNode(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, pauses := withLoad(t), 0
		r := runEnv(t, c, command.Env{Args: []string{"top"}, StdoutWidth: 80, Pause: func(context.Context, time.Duration) error {
			if pauses++; pauses == 3 {
				return context.Canceled
			}
			c.node(0).unreachable = pauses == 1
			return nil
		}})
		screens := strings.Split(r.stdout, "\x1b[H\x1b[2J")
		if r.status != 0 || len(screens) != 4 || !strings.Contains(screens[2], "Failed") || screens[3] != screens[1] {
			t.Errorf("got %+v, want a table, an error and the table", r)
		}
	})
}

// unpack returns the files of a support bundle.
func unpack(t *testing.T, path string) map[string]string {
	t.Helper()
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	unzipped, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	files := make(map[string]string)
	for archive := tar.NewReader(unzipped); ; {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return files
		}
		content, readErr := io.ReadAll(archive)
		if err != nil || readErr != nil {
			t.Fatal(err, readErr)
		}
		files[strings.TrimPrefix(h.Name, "sheepdog-support/")] = string(content)
	}
}

func TestASupportBundleHasNoSecrets(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, dir := formatted(t, 2, 2, 0), t.TempDir()
		mustRun(t, c, "", "key", "new", "--cluster-key", dir+"/key")
		key, err := os.ReadFile(dir + "/key")
		if err != nil {
			t.Fatal(err)
		}
		var token tenancy.NewToken
		if err := json.Unmarshal([]byte(mustRun(t, c, "", "token", "create", "--role", "admin", "--ebs", "--json", "ci")), &token); err != nil {
			t.Fatal(err)
		}
		secrets := []string{"hush", strings.TrimSpace(string(key[len(key)-40:])), token.Secret, token.SecretAccessKey}
		mustRun(t, c, "", "vdi", "create", "web", "4M")
		mustRun(t, c, "hush-data", "vdi", "write", "web")
		mustRun(t, c, "", "vdi", "setattr", "web", "note", "hush-attribute")
		mustRun(t, c, "", "vdi", "label", "web", "app=shop", "db/password=hush label", "source=https://bob:hush-1@example.org/a")
		setReport(c, 1, report.Process{
			Args: []string{"sheep", "--api-token", "hush-2", "-c", "zookeeper:zk1,password=hush-3,timeout=5", "--secret=hush-4", "/store"},
			Log: "backup to s3://id:hush/5@hush@host/bucket failed\nGET https://s3/b?X-Amz-Signature=hush6&part=1\nAuthorization: Bearer hush-777777\n" +
				"passphrase=\"two hush words\" nvme=DHHC-1:00:hush8=:\n-----BEGIN EC PRIVATE KEY-----\nhush9\n-----END EC PRIVATE KEY-----\n" +
				`client="api 10.0.0.1:5" token=ci set="a=b,password=two hush words,pwd=hush,y=` + token.SecretAccessKey + "\"\n" +
				"login with " + token.Secret + "\n" + string(key),
		})
		path := filepath.Join(dir, "bundle.tar.gz")
		mustRun(t, c, "", "support-bundle", path)
		if r := run(t, c, "", "support-bundle", dir+"/key"); r.status == 0 || !strings.Contains(r.stderr, "exists") {
			t.Errorf("with an existing file: got %+v", r)
		}
		files := unpack(t, path)
		if log := files["nodes/127.0.0.1_7001/log.txt"]; !strings.Contains(log, ` by=ci set="a=b,`) {
			t.Errorf("the log does not tell who has done what:\n%s", log)
		}
		for name, content := range files {
			if slices.ContainsFunc(secrets, func(secret string) bool { return strings.Contains(content, secret) }) {
				t.Errorf("%s has a secret:\n%s", name, content)
			}
			if strings.HasSuffix(name, ".json") && !json.Valid([]byte(content)) {
				t.Errorf("%s is no JSON:\n%s", name, content)
			}
		}
		for name, want := range map[string]string{
			"cluster/volumes.json": `"app": "shop"`, "cluster/health.json": `"health": "ok"`, "nodes/127.0.0.1_7000/drives.json": "active",
			"nodes/127.0.0.1_7001/log.txt": "s3://id:REDACTED@host/bucket failed", "nodes/127.0.0.1_7001/process.json": "timeout=5",
		} {
			if !strings.Contains(files[name], want) {
				t.Errorf("%s lacks %q:\n%s", name, want, files[name])
			}
		}
	})
}

func TestAQuotaThatRoundsToNothingIsRefused(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := formatted(t, 2, 2, 0)
		if r := run(t, c, "", "tenant", "create", "--space", "0.1", "acme"); r.status != cli.ExitUsage {
			t.Errorf("got %+v", r)
		}
		mustRun(t, c, "", "tenant", "create", "--space", "0", "acme")
	})
}

func TestASupportBundleOutlastsHungAndDeadNodes(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, path := formatted(t, 3, 2, 0), filepath.Join(t.TempDir(), "bundle.tar.gz")
		c.cutOff(2)
		report.Add(c.node(1).reports, func(ctx context.Context, _ sheep.VDIID) (report.Version, error) {
			<-ctx.Done()
			return report.Version{}, ctx.Err()
		})
		began := time.Now()
		r := run(t, c, "", "support-bundle", path)
		if r.status != 0 || time.Since(began) > time.Minute || !strings.Contains(r.stderr, "lacks nodes/127.0.0.1_7001:") {
			t.Errorf("got %+v after %v", r, time.Since(began))
		}
		files := unpack(t, path)
		if !strings.Contains(files["summary.json"], `"part": "nodes/127.0.0.1_7002"`) || files["nodes/127.0.0.1_7000/requests.json"] == "" {
			t.Errorf("the summary is %s", files["summary.json"])
		}
		c.cutOff(0)
		if r := run(t, c, "", "support-bundle", path+"2"); r.status != cli.ExitSystem {
			t.Errorf("without the entry node: got %+v", r)
		}
		if left, _ := filepath.Glob(path + "2*"); len(left) > 0 {
			t.Errorf("without the entry node: %v is left", left)
		}
	})
}
