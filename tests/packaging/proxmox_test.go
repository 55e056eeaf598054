package packaging_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"sheepdog/sheep/admin"
	"sheepdog/sheep/base/nvme"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/nvmeclient"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

const plugin = "../../cmd/packaging/proxmox/SheepdogPlugin.pm"

func TestTheProxmoxPlugin(t *testing.T) { runProxmoxSteps(t, "-Itestdata/proxmox/own") }

func TestTheProxmoxPluginUnderTheRealLibrary(t *testing.T) {
	sources := os.Getenv("PROXMOX_SOURCES")
	if sources == "" {
		tier.Skip(t, tier.OtherBuild, "PROXMOX_SOURCES names no directory with pve-storage and pve-common")
	}
	runProxmoxSteps(t, "-I"+sources+"/pve-storage/src", "-I"+sources+"/pve-common/src", "-MSurroundings")
}

// runProxmoxSteps runs testdata/proxmox/steps.pl with the options of Perl that select its caller.
func runProxmoxSteps(t *testing.T, caller ...string) {
	t.Parallel()
	harness.Need(t, "perl", "prove", "qemu-io") // prove comes with Perl's modules
	c := harness.New(t, harness.Config{})
	first := c.Nodes[0]
	port := harness.FreePort(t)
	rig.WithNBD(c.Nodes)
	first.Args = append(first.Args, "--nvme", port.String())
	for _, n := range c.Nodes {
		n.Start()
		c.WaitJoined()
	}
	c.Format(3)
	c.Dog("cluster", "lock", "on")

	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	defer cancel()
	args := append(append([]string{"-T", "-Itestdata/proxmox"}, caller...), "testdata/proxmox/steps.pl",
		plugin, harness.Build(t).Dog, t.TempDir(), "127.0.0.1", strconv.Itoa(first.Port.Number), rig.NBDSocket(first))
	if tier.Long() {
		args = append(args, displaceHost(t, c, port))
		createDisks(t, first)
	}
	cmd := exec.CommandContext(ctx, "perl", args...)
	cmd.WaitDelay = time.Second
	if out, err := cmd.CombinedOutput(); err != nil || strings.Contains(string(out), "SheepdogPlugin.pm line") {
		t.Errorf("%v\n%s", err, out)
	}
}

// createDisks gives each of 100 guests three disks in the storage "many".
func createDisks(t *testing.T, n *harness.Node) {
	a := admin.New(n.Addr(), admin.Config{})
	defer a.Close()
	for i := range 300 {
		_, err := a.Volumes().Create(t.Context(), admin.CreateRequest{Name: fmt.Sprintf("many.vm-%d-disk-%d", 2000+i/3, i%3), Size: 1 << 40})
		rig.NoError(t, err)
	}
}

// packPerl writes an archive with Perl, its basic modules, and the others that the plugin uses.
const packPerl = `{
	echo /usr/bin/perl /usr/lib/*/perl-base
	ldd /usr/bin/perl | grep -o '/[^ ]*/lib[^ ]*'
	perl -MJSON::PP -MTime::Local -MIPC::Open3 -MFile::Path -le 'print for values %INC, @DynaLoader::dl_shared_objects'
} | xargs tar --dereference --hard-dereference -cf "$0"`

// TestTheProxmoxPluginWithARealKernel runs testdata/proxmox/kernel.pl in a guest, with two paths.
func TestTheProxmoxPluginWithARealKernel(t *testing.T) {
	t.Parallel()
	g, dir, first, second := rig.NewGuest(t), t.TempDir(), harness.FreePort(t), harness.FreePort(t)
	c := harness.Start(t, harness.Config{Nodes: 1, Args: []string{"--nvme", first.String(), "--nvme", second.String()}})
	c.Format(1)
	c.Dog("cluster", "lock", "on")
	rig.Run(t, "sh", "-c", packPerl, dir+"/perl.tar")
	rig.Run(t, "tar", "-C", "testdata/proxmox", "-cf", dir+"/caller.tar", "own", "kernel.pl")
	g.Run("--net", "--smp", "1", "--timeout", "1200", "--stage", "extra", "--extra", g.Script("proxmox.sh"),
		"--extra", dir+"/perl.tar", "--extra", dir+"/caller.tar", "--extra", plugin, "--extra", harness.Build(t).Dog,
		"--arg", fmt.Sprint("sheep=", c.Nodes[0].Port.Number), "--arg", fmt.Sprint("first=", first.Number), "--arg", fmt.Sprint("second=", second.Number))
}

// displaceHost returns a volume that another host has taken from the one that FakeKernel is. That takes
// the grace time of an attachment.
func displaceHost(t *testing.T, c *harness.Cluster, port harness.Port) string {
	const name = "other.vm-7-disk-0"
	c.Dog("vdi", "create", name, "4M")
	for _, host := range []string{"nqn.failed", "nqn.successor"} {
		path, err := nvmeclient.Connect(nvmeclient.Options{
			Host: host, Subsystem: nvme.DefaultPrefix + ":" + name, Dial: func() (net.Conn, error) { return net.Dial("tcp", port.String()) },
		})
		rig.NoError(t, err)
		rig.NoError(t, path.Write(make([]byte, 512), 0))
		path.Close()
		c.Until("the end of the path", func(context.Context) error {
			if got := c.Dog("vdi", "attachments", name); !strings.Contains(got, " away ") {
				return errors.New(got)
			}
			return nil
		})
	}
	return name
}

func TestThePackageOfTheProxmoxPlugin(t *testing.T) {
	tier.NightlyOnly(t)
	harness.Need(t, "dpkg-deb")
	out, err := exec.CommandContext(t.Context(), "dpkg-deb", "--contents", buildPackage(t, "proxmox", "2.0")).CombinedOutput()
	rig.NoError(t, err)
	if !strings.Contains(string(out), "./usr/share/perl5/PVE/Storage/Custom/SheepdogPlugin.pm") {
		t.Errorf("the package has:\n%s", out)
	}
}
