package node_test

import (
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"

	"sheepdog/nbd"
	"sheepdog/sheep/health"
	"sheepdog/sheep/node"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/tests/harness"
	"sheepdog/tests/nbdclient"
)

// doors are the addresses of a node that serves "disk" over NBD, and its metrics.
type doors struct {
	*nodetest.Cluster
	nbd, metrics string
}

// openDoors starts one node. NBD also listens at socket(0).
func openDoors(t *testing.T, configure func(*node.Config)) doors {
	t.Chdir(t.TempDir())
	port := harness.FreePorts(t, 2)
	d := doors{nbd: "127.0.0.1:" + strconv.Itoa(port), metrics: "127.0.0.1:" + strconv.Itoa(port+1)}
	d.Cluster = nodetest.New(t, 1, func(cfg *node.Config) {
		for _, text := range []string{d.nbd, socket(0)} {
			addr, err := nbd.ParseAddress(text)
			check(t, err)
			cfg.NBD.Addrs = append(cfg.NBD.Addrs, addr)
		}
		cfg.Metrics = d.metrics
		configure(cfg)
	})
	d.Format(1)
	createDisk(t, d.Cluster, "disk")
	return d
}

// open opens the disk over NBD until the test ends.
func (d doors) open(t *testing.T, addr string) error {
	conn, err := nbdclient.Dial(t.Context(), addr, "disk")
	if err == nil {
		t.Cleanup(func() { conn.Close() })
	}
	return err
}

func (d doors) scrape() (string, error) {
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Get("http://" + d.metrics + "/metrics")
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return string(text), err
}

func TestASourceWithItsShareShutsNobodyOutAndIsNamed(t *testing.T) {
	d := openDoors(t, func(cfg *node.Config) { cfg.NBD.MaxConns = 2 })
	check(t, d.open(t, d.nbd))
	check(t, d.open(t, d.nbd))
	if d.open(t, d.nbd) == nil {
		t.Error("the source gets more than its share")
	}
	check(t, d.open(t, socket(0)))

	r := health.Diagnose(t.Context(), d.Machines[0].Admin())
	if !slices.ContainsFunc(r.Worst, func(s string) bool { return strings.Contains(s, "refused 1 nbd connections of localhost") }) || r.Level != health.Degraded {
		t.Errorf("health says %v: %q", r.Level, r.Reasons)
	}
	for range 100 { // silent connections keep no scrape out
		conn, err := net.Dial("tcp", d.metrics)
		check(t, err)
		defer conn.Close()
	}
	const want = `sheepdog_refused_connections{door="nbd",source="localhost"} 1`
	if text, err := d.scrape(); !strings.Contains(text, want) {
		t.Errorf("the metrics lack %s: %v", want, err)
	}
}
