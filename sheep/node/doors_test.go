package node_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"sheepdog/nbd"
	"sheepdog/sheep"
	"sheepdog/sheep/admin/health"
	"sheepdog/sheep/node"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/auth/authtest"
	"sheepdog/sheep/rpc/wire/wiretest"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/nbdclient"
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
		cfg.Metrics.Addr = d.metrics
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

func TestTheListOfOneDoorOpensNoOther(t *testing.T) {
	here, nobody := auth.Hosts{netip.MustParsePrefix("127.0.0.1/32")}, auth.Hosts{}
	for _, test := range []struct {
		name                 string
		trust                bool
		native, nbd, metrics auth.Hosts
		want                 string
	}{
		{"the loopback needs no entry", true, nil, nobody, nobody, "native nbd metrics"},
		{"unless its trust is ended", false, nil, nil, nobody, ""},
		{"NBD without a list admits the native clients", false, here, nil, nobody, "native nbd"},
		{"NBD with a list does not", false, here, nobody, nobody, "native"},
		{"the list of NBD", false, nil, here, nobody, "nbd"},
		{"the list of the metrics", false, nil, nil, here, "metrics"},
	} {
		t.Run(test.name, func(t *testing.T) {
			policy := auth.Policy{Keys: authtest.NewKeyring(t), Clients: test.native, NoLoopback: !test.trust}
			d := openDoors(t, func(cfg *node.Config) {
				cfg.Access, cfg.NBD.Clients, cfg.Metrics.Clients = policy, test.nbd, test.metrics
			})
			var open []string
			_, conn := wiretest.Pipe("127.0.0.1")
			pass := auth.NewGate(policy).Enter(conn)
			defer pass.Leave()
			if pass.Role() >= sheep.RoleClient {
				open = append(open, "native")
			}
			if d.open(t, d.nbd) == nil {
				open = append(open, "nbd")
			}
			if _, err := d.scrape(); err == nil {
				open = append(open, "metrics")
			}
			if got := strings.Join(open, " "); got != test.want {
				t.Errorf("the loopback gets into %q, want %q", got, test.want)
			}
			check(t, d.open(t, socket(0)))
		})
	}
}

func TestAGroupMayUseTheSocketsOfQEMU(t *testing.T) {
	group := os.Getegid()
	if os.Geteuid() == 0 {
		group++
	}
	d := openDoors(t, func(cfg *node.Config) {
		withVhostUser(cfg)
		cfg.NBD.Group, cfg.VhostUser.Group = &group, &group
	})
	for path, mode := range map[string]os.FileMode{"0.sock": 0o660, "vhost0": 0o750, "vhost0/disk.sock": 0o660} {
		d.Until(path, func(context.Context) error {
			var st syscall.Stat_t
			if err := syscall.Stat(path, &st); err != nil || os.FileMode(st.Mode).Perm() != mode || int(st.Gid) != group {
				return fmt.Errorf("got the mode %o and the group %d, %v; want %o and %d", st.Mode, st.Gid, err, mode, group)
			}
			return nil
		})
	}
}
