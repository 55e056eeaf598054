package tests_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"sheepdog/tests/harness"
	"sheepdog/tests/tier"
)

// domainXML describes a guest that runs migrate.sh. Its disk is at the sheep of whichever
// machine runs it, as in docs/nbd.md.
const domainXML = `<domain type='qemu'>
  <name>guest</name>
  <memory unit='MiB'>256</memory>
  <os>
    <type arch='x86_64' machine='pc'>hvm</type>
    <kernel>%[1]s/vmlinuz</kernel>
    <initrd>%[1]s/initrd.gz</initrd>
    <cmdline>console=ttyS0 panic=-1 quiet mitigations=off tsc=unstable no_timer_check g.mode=blk g.stage=extra</cmdline>
  </os>
  <devices>
    <disk type='network' device='disk'>
      <driver name='qemu' type='raw' cache='none' discard='unmap'/>
      <source protocol='nbd' name='vol'><host name='127.0.0.1' port='10809'/></source>
      <target dev='vda' bus='virtio'/>
    </disk>
    <serial type='file'><source path='%[1]s/console' append='on'/></serial>
    <controller type='usb' model='none'/>
    <memballoon model='none'/>
  </devices>
</domain>
`

// TestMigrationUnderLibvirt has libvirt move a guest between two machines, there and back.
func TestMigrationUnderLibvirt(t *testing.T) {
	tier.NightlyOnly(t)
	harness.Need(t, "libvirtd", "virsh", "setpriv")
	s, g := startGuestSite(t), guest{t}
	dir, err := os.MkdirTemp("", "virt") // short, for the paths of sockets
	noError(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	if out, err := g.command("run-guest.sh", "--extra", g.script("migrate.sh"), "--export-to", dir).CombinedOutput(); err != nil {
		t.Fatalf("export the guest: %v\n%s", err, out)
	}
	domain := filepath.Join(dir, "guest.xml")
	noError(t, os.WriteFile(domain, fmt.Appendf(nil, domainXML, dir), 0o644), os.Chmod(dir, 0o777))
	console := func() string {
		b, _ := os.ReadFile(filepath.Join(dir, "console")) // there is none before the guest has started
		return string(b)
	}
	uris := []string{s.startLibvirt(0, dir), s.startLibvirt(1, dir)}

	tool(t, "virsh", "-c", uris[0], "create", domain)
	awaitMoreRounds(t, "the boot", console)
	for _, to := range []int{1, 0, 1, 0} {
		before := roundsOf(console())
		tool(t, "virsh", "-c", uris[1-to], "migrate", "--live", "guest", uris[to], "tcp://"+harness.HostAddr(to))
		awaitMoreRounds(t, "the migration", console)
		logPause(t, before, roundsOf(console())[len(before):])
		if got := s.holders("vdi attachments vol"); len(got) != 1 || !strings.HasSuffix(got[0].Holder, "@"+harness.HostAddr(to)) {
			t.Fatalf("the attachments are %+v, want one of machine %d", got, to)
		}
	}
	tool(t, "virsh", "-c", uris[0], "destroy", "guest")
	s.wantHolders("vdi attachments vol")
	s.wantHolders("vdi blocklist list vol")
	s.wantRounds(lastRound(console()))
}

// startLibvirt starts a libvirt daemon on a machine, with its files below dir, and returns its URI.
func (s site) startLibvirt(machine int, dir string) string {
	s.t.Helper()
	name := fmt.Sprint("host", machine)
	home := filepath.Join(dir, name)
	spawnUntilCleanup(s.t, s.Program(machine, guest{s.t}.command("libvirtd.sh").Path), home, name)
	socket := filepath.Join(home, "libvirt/libvirt-sock")
	s.connect(socket).Close()
	return "qemu+unix:///session?socket=" + socket
}
