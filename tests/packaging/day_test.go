package packaging_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"sheepdog/sheep/cluster"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

// A day is five storage machines and one more on their network, which has no key.
type day struct {
	*testing.T
	hosts    *harness.Hosts
	nodes    []*harness.Machine
	outsider *harness.Machine // runs the monitoring and the S3 server, and plays the stranger
	guests   []*rig.Steady

	current, next string // the packages of two releases
}

// TestAnAdministratorsDay uses only the package and the commands that the docs name. Guests
// write from the morning on, and none of their requests may fail.
func TestAnAdministratorsDay(t *testing.T) {
	tier.NightlyOnly(t)
	harness.Need(t, "qemu-img", "prometheus", "promtool", "chromium")
	d := &day{T: t, hosts: harness.NewHosts(t, 6, func(int) []string { return nil })}
	d.current, d.next = buildPackage(t, "deb", "2.0"), buildPackage(t, "deb", "2.1", nextLevel(t))
	for _, step := range []struct {
		name string
		run  func()
	}{
		{"install", d.formCluster}, {"import", d.importDisks}, {"stranger", d.repelStranger}, {"replace", d.replaceMachine},
		{"upgrade", d.upgrade}, {"monitor", d.monitor}, {"drain", d.retireMachine}, {"back up", d.backUpAndRestore},
	} {
		begin := time.Now()
		step.run()
		d.awaitHealth(d.nodes[0])
		t.Logf("%s: %v", step.name, time.Since(begin).Round(time.Second))
	}
}

// nextLevel returns the variable that gives a build the feature level of the next release.
func nextLevel(t *testing.T) string {
	dir := t.TempDir()
	const file = "sheep/cluster/internal/state/level.go"
	source, err := os.ReadFile("../../" + file)
	source = regexp.MustCompile(`BuildLevel Level = \d+`).ReplaceAll(source, []byte("$0 + 1"))
	changed, overlay := filepath.Join(dir, "level.go"), filepath.Join(dir, "overlay.json")
	err = errors.Join(err, os.WriteFile(changed, source, 0o600), os.WriteFile(overlay, fmt.Appendf(nil, `{"Replace": {%q: %q}}`, file, changed), 0o600))
	if err != nil {
		t.Fatal(err)
	}
	return "GOFLAGS=-buildvcs=false -overlay=" + overlay
}

// awaitHealth waits until m calls the whole cluster healthy, and each guest has written more.
func (d *day) awaitHealth(m *harness.Machine) {
	d.Helper()
	m.Await("test $(dog node list -r | wc -l) = %d; dog cluster health", len(d.nodes))
	d.awaitGuests()
}

func (d *day) awaitGuests() {
	for _, g := range d.guests {
		one := []*rig.Client{&g.Client}
		more := rig.Counter(one)
		d.hosts.Until("some writes", func(context.Context) error {
			rig.Failed(d.T, one)
			return more(50)
		})
	}
}

func (d *day) install(m *harness.Machine, deb string) {
	m.Copy(deb, "/root/sheepdog.deb")
	m.Run("dpkg --install sheepdog.deb")
}

// newNode follows docs/guides/install.md on a fresh machine.
func (d *day) newNode(host int) *harness.Machine {
	const key = "/etc/sheepdog/cluster.key"
	m, driver := d.hosts.NewMachine(host), "gossip"
	d.install(m, d.current)
	if host > 0 {
		m.Copy(d.nodes[0].Path(key), key)
		driver += ":" + harness.HostAddr(0)
	}
	m.Run(`sed -i 's/^SHEEP_CLUSTER=.*/SHEEP_CLUSTER=%s/; s/^SHEEP_OPTIONS="/&--metrics %s:9700 /' /etc/default/sheepdog
		systemctl enable --now sheepdog`, driver, harness.HostAddr(host))
	return m
}

func (d *day) formCluster() {
	for host := range 5 {
		d.nodes = append(d.nodes, d.newNode(host))
	}
	d.nodes[0].Await("test $(dog node list -r | wc -l) = 5")
	d.nodes[0].Run("dog cluster format -c 3; dog key rotate")
	d.outsider = d.hosts.NewMachine(5)
}

func (d *day) importDisks() {
	d.nodes[0].Run(`truncate -s 2G golden.raw; dd if=/usr/sbin/sheep of=golden.raw bs=1M seek=700 conv=notrunc
		dog vdi create golden 2G
		qemu-img convert -n --target-is-zero golden.raw nbd://127.0.0.1/golden
		dog vdi snapshot -s v1 golden; dog vdi clone -s v1 golden web
		dog vdi create guest0 %d; dog vdi create -c 2:1 guest1 %[1]d`, rig.SteadySize)
	for i, name := range []string{"guest0", "guest1"} {
		d.guests = append(d.guests, rig.StartSteady(d.T, name, d.open(d.nodes[i], name), 2))
	}
}

func (d *day) open(m *harness.Machine, disk string) *rig.Redialer {
	return rig.NewRedialer(d.T, m.Path("/run/sheepdog/nbd.sock"), disk, 1)
}

// repelStranger shows that the package's defaults are closed. TestAStrangerGetsNowhere
// tries every opcode and role.
func (d *day) repelStranger() {
	d.install(d.outsider, d.current)
	for _, line := range []string{"vdi list", "vdi read golden", "vdi delete web", "cluster format -f", "cluster shutdown", "node kill 1"} {
		d.outsider.Run("dog %s -a %s 2>said && exit 1; grep cluster.key said", line, harness.HostAddr(0))
	}
	d.outsider.Run(`qemu-img info nbd://%s/golden 2>&1 | grep refused
		sheep -f -l dst=stdout -c gossip:%[1]s ./store 2>said && exit 1; grep cluster.key said`, harness.HostAddr(0))

	var shares []float64 // the median of alternating rounds evens out other work on this machine
	for range 9 {
		undisturbed, conns := d.guestRate(), d.stall()
		shares = append(shares, d.guestRate()/undisturbed)
		for _, conn := range conns {
			conn.Close()
		}
	}
	slices.Sort(shares)
	if d.Logf("the guests keep these shares of their speed: %.2f", shares); shares[len(shares)/2] < 0.8 {
		d.Error("the stranger slows the guests down")
	}
}

// stall opens connections that announce 64 MiB and fall silent.
func (d *day) stall() (conns []net.Conn) {
	header := proto.Header{Version: proto.OpWriteObj.Version(), Op: proto.OpWriteObj, Flags: proto.FlagWrite, DataLen: 64 << 20}.Append(nil)
	for _, m := range d.nodes {
		for _, port := range slices.Repeat([]int{7000, 7900, 9700}, 33) {
			conn := d.hosts.DialFrom(d.outsider.Host, m.Host, port)
			conn.Write(header) // the node may have hung up
			conns = append(conns, conn)
		}
	}
	return conns
}

// guestRate measures the writes per second of both guests.
func (d *day) guestRate() float64 {
	writes := func() int64 { return d.guests[0].Load.Writes() + d.guests[1].Load.Writes() }
	begin, before := time.Now(), writes()
	time.Sleep(time.Second)
	return float64(writes()-before) / time.Since(begin).Seconds()
}

func (d *day) replaceMachine() {
	d.nodes[3].PowerOff()
	d.nodes[0].Await("test $(dog node list -r | wc -l) = 4; dog cluster health | grep -x degraded")
	d.awaitGuests()
	d.nodes[3] = d.newNode(3)
}

// upgrade follows docs/guides/upgrade.md. The first node also goes back once.
func (d *day) upgrade() {
	const levelIs = "dog node list -v | grep 'uses feature level %d'"
	d.restartWith(d.nodes[0], d.next)
	d.restartWith(d.nodes[0], d.current)
	for i, m := range d.nodes {
		m.Run(levelIs, cluster.BuildLevel)
		d.restartWith(m, d.next)
		if list := m.Run("dog node list -v"); strings.Count(list, " 2.1\n") != i+1 {
			d.Errorf("after %d upgrades:\n%s", i+1, list)
		}
	}
	d.nodes[0].Await(levelIs, cluster.BuildLevel+1)
}

func (d *day) restartWith(m *harness.Machine, deb string) {
	d.install(m, deb)
	m.Run("dog node maintenance %s:7000 on 30m; systemctl restart sheepdog", harness.HostAddr(m.Host))
	d.awaitHealth(m)
}

func (d *day) monitor() {
	var targets []string
	for _, m := range d.nodes {
		targets = append(targets, harness.HostAddr(m.Host)+":9700")
	}
	d.outsider.Run(`cp /usr/share/doc/sheepdog/monitoring/alerts.yml .; echo "%s" >prometheus.yml
		systemd-run --same-dir prometheus --config.file prometheus.yml --storage.tsdb.path data`, prometheusConfig(targets))
	for _, query := range []string{"sum(sheepdog_node_serving) == 5", `count(rate(sheepdog_client_bytes_total{op="write",frontend="nbd"}[1m]) > 0) == 2`} {
		d.outsider.Await("promtool query instant http://127.0.0.1:9090 '%s' | grep '=>'", query)
	}
	d.outsider.Await(`chromium --headless --no-sandbox --disable-gpu --disable-background-networking --dump-dom http://%s/ >page
		grep -q '<b>Healthy</b>' page; grep -q '5 of 5 up' page; grep -q guest1 page`, targets[2])
}

// retireMachine drains a node and removes its package. On its way out, the node tries to
// return with the old release.
func (d *day) retireMachine() {
	m := d.nodes[4]
	d.nodes = d.nodes[:4]
	d.nodes[0].Run("dog node drain %s:7000", harness.HostAddr(m.Host))
	d.install(m, d.current)
	m.Run("systemctl restart --no-block sheepdog")
	m.Await("journalctl -u sheepdog | grep 'upgrade that node'")
	m.Run("dpkg --purge sheepdog; ! pidof sheep")
}

// backUpAndRestore makes one backup under load and one after it. Then it formats the cluster,
// and finds every acknowledged write in the restored disks.
func (d *day) backUpAndRestore() {
	each := d.serveS3() + "; for disk in web guest0 guest1; do dog vdi %s --archive s3://backups/site $disk; done"
	d.nodes[2].Run(each, "backup --keep 1")
	d.awaitGuests()
	guests := d.guests
	for _, g := range guests {
		g.Finish(d.T)
	}
	d.guests = nil
	if said := d.nodes[3].Run(each, "backup --keep 1"); !strings.Contains(said, "of web: read 0.0 MB") || strings.Count(said, "Deleted") != 3 {
		d.Errorf("the second backups are not incremental, or the first ones stay:\n%s", said)
	}
	d.nodes[0].Run("dog cluster check; dog cluster format -f -c 3")
	d.nodes[0].Run(each+"; qemu-img compare golden.raw nbd://127.0.0.1/web", "restore")
	for _, g := range guests {
		if err := g.Load.Verify(d.Context(), d.open(d.nodes[2], g.Name), false); err != nil {
			d.Errorf("%s: %v", g.Name, err)
		}
	}
}

// serveS3 serves the bucket "backups" on the outsider, and returns the command that
// configures its clients.
func (d *day) serveS3() string {
	backend := s3mem.New()
	var l net.Listener
	d.hosts.On(d.outsider.Host, func() (err error) {
		l, err = net.Listen("tcp", harness.HostAddr(d.outsider.Host)+":0")
		return errors.Join(err, backend.CreateBucket("backups"))
	})
	server := &http.Server{Handler: gofakes3.New(backend).Server()}
	go server.Serve(l)
	d.Cleanup(func() { server.Close() })
	return fmt.Sprintf("export AWS_ENDPOINT_URL=http://%v AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=secret", l.Addr())
}
