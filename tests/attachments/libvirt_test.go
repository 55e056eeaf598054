package attachments_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

// domainXML describes a guest that runs migrate.sh. The second and third arguments give it
// its disk: a device, and further elements of the domain.
const domainXML = `<domain type='qemu' xmlns:qemu='http://libvirt.org/schemas/domain/qemu/1.0'>
  <name>guest</name>
  <memory unit='MiB'>256</memory>
  <os>
    <type arch='x86_64' machine='pc'>hvm</type>
    <kernel>%[1]s/vmlinuz</kernel>
    <initrd>%[1]s/initrd.gz</initrd>
    <cmdline>console=ttyS0 panic=-1 quiet mitigations=off tsc=unstable no_timer_check g.mode=blk g.stage=extra</cmdline>
  </os>
  <devices>
    %[2]s
    <serial type='file'><source path='%[1]s/console' append='on'/></serial>
    <controller type='usb' model='none'/>
    <memballoon model='none'/>
  </devices>
  %[3]s
</domain>
`

// The disks of docs/guides/libvirt.md and docs/guides/vhost-user.md. DIR stands for the directory of the sockets.
const (
	nbdDiskXML = `<disk type='network' device='disk'>
      <driver name='qemu' type='raw' cache='none' discard='unmap'/>
      <source protocol='nbd' name='vol'><host name='127.0.0.1' port='10809'/></source>
      <target dev='vda' bus='virtio'/>
    </disk>`
	vhostDiskXML = `<disk type='vhostuser' device='disk'>
      <driver name='qemu' type='raw'/>
      <source type='unix' path='DIR/vhost/vol.sock'><reconnect enabled='yes' timeout='1'/></source>
      <target dev='vda' bus='virtio'/>
    </disk>`
	sharedMemoryXML = `<memoryBacking><source type='memfd'/><access mode='shared'/></memoryBacking>`
	commandLineXML  = `<qemu:commandline>
    <qemu:arg value='-blockdev'/>
    <qemu:arg value='driver=nbd,node-name=vol,export=vol,server.type=unix,server.path=DIR/nbd.sock,reconnect-delay=600,discard=unmap'/>
    <qemu:arg value='-device'/>
    <qemu:arg value='virtio-blk-pci,drive=vol,addr=0x10'/>
  </qemu:commandline>`
)

// exportDomain writes a guest's files into a new directory that all users can reach.
func exportDomain(t *testing.T, device, more string) (dir, domain string, console func() string) {
	t.Helper()
	tier.NightlyOnly(t)
	harness.Need(t, "libvirtd", "virsh", "setpriv")
	g := rig.NewGuest(t)
	dir, err := os.MkdirTemp("", "virt") // short, for the paths of sockets
	rig.NoError(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	if out, err := g.Command("run-guest.sh", "--extra", g.Script("migrate.sh"), "--export-to", dir).CombinedOutput(); err != nil {
		t.Fatalf("export the guest: %v\n%s", err, out)
	}
	domain = filepath.Join(dir, "guest.xml")
	text := fmt.Appendf(nil, domainXML, dir, strings.ReplaceAll(device, "DIR", dir), strings.ReplaceAll(more, "DIR", dir))
	rig.NoError(t, os.WriteFile(domain, text, 0o644), os.Chmod(dir, 0o777))
	return dir, domain, func() string {
		b, _ := os.ReadFile(filepath.Join(dir, "console")) // there is none before the guest has started
		return string(b)
	}
}

// TestARestartOfSheepUnderLibvirt tries the two ways in which a guest waits for its sheep under
// any libvirt. QEMU is another user than sheep, and reaches the sockets through its group.
func TestARestartOfSheepUnderLibvirt(t *testing.T) {
	for _, way := range []struct{ name, device, more string }{
		{"NBD on the command line", "", commandLineXML},
		{"vhost-user", vhostDiskXML, sharedMemoryXML},
	} {
		t.Run(way.name, func(t *testing.T) {
			dir, domain, console := exportDomain(t, way.device, way.more)
			s := newSite(t, 3)
			n := s.Nodes[0]
			n.Args = append(n.Args, "--nbd", "unix:"+dir+"/nbd.sock", "--nbd-group", "nogroup",
				"--vhost-user-blk", dir+"/vhost", "--vhost-user-group", "nogroup")
			rig.FormWithDefaults(t, s.Hosts, 3)
			s.dog("vdi create vol 8G")
			s.connect(dir + "/vhost/vol.sock").Close()
			uri := s.startLibvirt(0, dir)

			rig.Tool(t, "virsh", "-c", uri, "create", domain)
			awaitMoreRounds(t, "the boot", console)
			n.Stop()
			n.Start()
			awaitMoreRounds(t, "the restart", console)
			rig.Tool(t, "virsh", "-c", uri, "destroy", "guest")
		})
	}
}

// TestMigrationUnderLibvirt has libvirt move a guest between two machines, there and back.
func TestMigrationUnderLibvirt(t *testing.T) {
	dir, domain, console := exportDomain(t, nbdDiskXML, "")
	s := startGuestSite(t)
	uris := []string{s.startLibvirt(0, dir), s.startLibvirt(1, dir)}

	rig.Tool(t, "virsh", "-c", uris[0], "create", domain)
	awaitMoreRounds(t, "the boot", console)
	for _, to := range []int{1, 0, 1, 0} {
		before := roundsOf(console())
		rig.Tool(t, "virsh", "-c", uris[1-to], "migrate", "--live", "guest", uris[to], "tcp://"+harness.HostAddr(to))
		awaitMoreRounds(t, "the migration", console)
		logPause(t, before, roundsOf(console())[len(before):])
		if got := s.holders("vdi attachments vol"); len(got) != 1 || !strings.HasSuffix(got[0].Holder, "@"+harness.HostAddr(to)) {
			t.Fatalf("the attachments are %+v, want one of machine %d", got, to)
		}
	}
	rig.Tool(t, "virsh", "-c", uris[0], "destroy", "guest")
	s.wantHolders("vdi attachments vol")
	s.wantHolders("vdi blocklist list vol")
	s.wantRounds(lastRound(console()))
}

// startLibvirt starts a libvirt daemon on a machine, with its files below dir, and returns its URI.
func (s site) startLibvirt(machine int, dir string) string {
	s.t.Helper()
	name := fmt.Sprint("host", machine)
	home := filepath.Join(dir, name)
	rig.SpawnUntilCleanup(s.t, s.Program(machine, rig.Guest{T: s.t}.Command("libvirtd.sh").Path), home, name)
	socket := filepath.Join(home, "libvirt/libvirt-sock")
	s.connect(socket).Close()
	return "qemu+unix:///session?socket=" + socket
}
