package attachments_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

// TestAttachments has real clients contend for disks. Its parts wait for the cluster's times
// of grace, so they run side by side.
func TestAttachments(t *testing.T) {
	sideBySide(t, map[string]func(*testing.T){
		"among sheep that stay up":                 testContention,
		"a replaced guest stays out":               testReplacedGuest,
		"detach is a fence at a frozen sheep":      testDetachAtFrozenSheep,
		"a machine's stopped sheep opens no gap":   testStartedTwiceWithoutItsSheep,
		"a guest redials while its sheep is down":  testRedialWithoutItsSheep,
		"a restart of the cluster opens no gap":    testRestartOfTheCluster,
		"a loss is told to the client that has it": testLossIsToldToItsClient,
		"a flush fails after a power cut":          testFlushAfterPowerCut,
		"vm list needs no locks":                   testVMListWithoutLocks,
	})
}

// testContention runs the tests that can share a cluster.
func testContention(t *testing.T) {
	s := startSite(t)
	for _, test := range []struct {
		name string
		run  func(*testing.T, site)
	}{
		{"a look does not break the guest", testLook},
		{"a guest that is started twice is refused", testStartedTwice},
		{"unlock is a fence", testUnlockFences},
		{"only allowed machines open a disk", testAllowedMachines},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(t, site{s.For(t), t}) })
	}
}

func testLook(t *testing.T, s site) {
	s.create("seen")
	guest := s.qemu(0, tcpURI(0, "seen"))
	for _, look := range [][]string{
		{"qemu-img", "info", tcpURI(1, "seen")},
		{"nbdinfo", tcpURI(2, "seen")},
		{"nbdcopy", tcpURI(1, "seen"), "null:"},
	} {
		guest.Do("write -P 1 0 4k")
		if out, err := s.run(0, look[0], look[1:]...); err != nil {
			t.Errorf("%s: %v\n%s", look, err, out)
		}
	}
	guest.Do("write -P 2 0 4k")
	s.wantFirstByte("seen", 2)
	s.wantHolders("vdi attachments seen", localClient(0, guest)+" attached")
	guest.Close()
	s.wantHolders("vdi attachments seen")
}

// testReplacedGuest lets the old guest dial while the sheep of its successor is stopped.
func testReplacedGuest(t *testing.T) {
	s := startSite(t, "d")
	old := s.libnbd(0, tcpURI(0, "d"))
	old.Do("write(1); flush()")
	s.Nodes[0].Kill()
	s.WaitMembers([]int{1, 2}, []int{1, 2})
	successor := s.qemu(1, tcpURI(1, "d"))
	successor.Do("write -f -P 2 0 4k")

	s.Nodes[0].Start()
	s.WaitRecovered()
	s.Nodes[1].Stop()
	old.Fails("connect(); write(3); flush()")
	s.Nodes[1].Start()
	s.WaitRecovered()
	old.Fails("connect(); write(3); flush()")
	successor.Do("read -P 2 0 4k")
	successor.Do("write -f -P 4 0 4k")
	s.wantFirstByte("d", 4)
	s.wantHolders("vdi blocklist list d", localClient(0, old)+" displaced")
}

func testStartedTwice(t *testing.T, s site) {
	s.create("unix", "tcp", "machines", "sheep")
	type pair struct{ first, second *rig.OpenDisk }
	pairs := map[string]pair{
		"unix":     {s.qemu(0, rig.NBDURI(s.Nodes[0], "unix")), s.qemu(0, rig.NBDURI(s.Nodes[0], "unix"))},
		"tcp":      {s.qemu(0, "nbd://127.0.0.1/tcp"), s.qemu(0, tcpURI(0, "tcp"))},
		"sheep":    {s.qemu(1, "nbd://127.0.0.1/sheep"), s.qemu(1, tcpURI(0, "sheep"))},
		"machines": {s.qemu(1, tcpURI(0, "machines")), s.qemu(2, tcpURI(0, "machines"))},
	}
	for _, p := range pairs {
		p.first.Do("write -P 1 0 4k")
		p.second.Send("write -P 2 0 4k")
	}
	for disk, p := range pairs {
		wantText(t, "the refusal on "+disk, p.second.Failed(), "not permitted")
		p.first.Do("read -P 1 0 4k")
		p.first.Do("write -P 3 0 4k")
	}
	p := pairs["unix"]
	holder := localClient(0, p.first)
	since := s.holders("vdi attachments unix")[0].Since
	s.wantHolders("vdi attachments unix", holder+" attached")
	s.wantHolders("vdi attachments machines", localClient(1, pairs["machines"].first)+" attached")
	s.wantHolders("vdi blocklist list unix", localClient(0, p.second)+" refused")
	wantText(t, "the log", s.Nodes[0].Log(), "dog vdi detach unix "+holder)
	wantText(t, "dog vdi delete", s.Run(2, nil, "vdi", "delete", "unix").Stderr, "dog vdi detach unix "+holder, since.Local().Format(time.DateTime))

	remote := pairs["machines"]
	rig.NoError(t, syscall.Kill(remote.first.PID, syscall.SIGKILL))
	rig.NoError(t, syscall.Kill(remote.second.PID, syscall.SIGKILL))
	s.qemu(1, tcpURI(0, "machines")).Do("write -P 4 0 4k")
	s.wantHolders("vdi blocklist list machines") // each machine's own sheep has seen the end

	p.first.Close()
	s.wantHolders("vdi attachments unix")
	p.second.Fails("write -P 2 0 4k") // it does not inherit the disk
	s.wantFirstByte("unix", 3)
}

// testStartedTwiceWithoutItsSheep starts guests of which no sheep can name the process.
func testStartedTwiceWithoutItsSheep(t *testing.T) {
	s := startSite(t, "before", "during")
	start := func(volume string) *rig.OpenDisk {
		guest := s.qemu(1, tcpURI(0, volume))
		guest.Do("read 0 4k")
		return guest
	}
	first, second := []*rig.OpenDisk{start("before")}, []*rig.OpenDisk{start("during")}
	s.Nodes[1].Stop()
	first, second = append(first, start("during")), append(second, start("before"))
	for _, guest := range first {
		guest.Do("write -P 1 0 4k")
	}
	for _, guest := range second {
		guest.Send("write -P 2 0 4k")
	}
	for _, guest := range second {
		wantText(t, "the refusal", guest.Failed(), "not permitted")
	}
	for _, guest := range first {
		guest.Do("read -P 1 0 4k")
		guest.Do("write -P 3 0 4k")
	}
}

func testRedialWithoutItsSheep(t *testing.T) {
	tier.NightlyOnly(t)
	s := startSite(t, "d")
	guest := s.qemu(1, tcpURI(0, "d"))
	guest.Do("write -f -P 1 0 4k")
	s.Nodes[1].Stop()
	s.Nodes[0].Stop()
	s.Nodes[0].Start()
	rig.AwaitService(s.Hosts, s.Up())
	time.Sleep(3 * time.Second) // nothing must happen: the gateway has looked for its clients by then
	guest.Do("write -P 2 0 4k")
	s.wantFirstByte("d", 2)
}

func testUnlockFences(t *testing.T, s site) {
	s.create("taken")
	former := s.libnbd(0, tcpURI(0, "taken"))
	former.Do("write(1); flush()")
	unlock := s.Run(2, nil, "vdi", "lock", "unlock", "taken")
	former.Fails("connect(); write(2); flush()")
	wantText(t, "dog vdi lock unlock", unlock.Stderr, "dog vdi blocklist clear taken "+localClient(0, former))

	successor := s.qemu(1, tcpURI(1, "taken"))
	successor.Do("read -P 1 0 4k")
	successor.Do("write -P 3 0 4k")
	successor.Close()
	s.wantHolders("vdi attachments taken")
	former.Fails("connect(); write(2); flush()")
	s.wantFirstByte("taken", 3)

	s.dog("vdi blocklist clear taken " + localClient(0, former))
	former.Do("connect(); write(4); flush()")
	s.wantFirstByte("taken", 4)
}

// testDetachAtFrozenSheep thaws a sheep that has a write of the detached client in its socket.
func testDetachAtFrozenSheep(t *testing.T) {
	s := startSite(t, "d")
	former := s.libnbd(0, tcpURI(0, "d"))
	former.Do("write(1); flush()")
	rig.NoError(t, s.Nodes[0].Signal(syscall.SIGSTOP))
	former.Do("late = h.aio_pwrite(nbd.Buffer.from_bytearray(bytearray([2]) * 4096), 0)")
	s.dog("vdi detach d " + localClient(0, former))
	s.qemu(1, tcpURI(1, "d")).Do("write -f -P 3 0 4k")

	rig.NoError(t, s.Nodes[0].Signal(syscall.SIGCONT))
	former.Fails("while not h.aio_command_completed(late): h.poll(-1)")
	s.WaitRecovered()
	former.Fails("connect(); write(2); flush()")
	s.wantFirstByte("d", 3)
	s.Check(0, "d")
}

// testAllowedMachines does what an orchestrator does for a migration.
func testAllowedMachines(t *testing.T, s site) {
	s.create("moved")
	from, to := harness.HostAddr(0), harness.HostAddr(1)
	refused := func(machine int) {
		t.Helper()
		if out, err := s.run(machine, "qemu-io", "-f", "raw", "-c", "read 0 4k", tcpURI(2, "moved")); err == nil {
			t.Fatalf("machine %d has opened the disk:\n%s", machine, out)
		}
	}
	s.Run(1, nil, "vdi", "attach", "moved", "0.0.0.0")
	s.Run(1, nil, "vdi", "detach", "moved", "127.0.0.1")
	s.dog("vdi attach moved " + from)
	source := s.qemu(0, tcpURI(0, "moved/client=source"))
	source.Do("write -P 1 0 4k")
	refused(1)

	s.dog("vdi attach moved " + to)
	target := s.qemu(1, tcpURI(1, "moved/client=target"))
	refused(2)
	target.Send("write -P 2 0 4k")
	source.Close()
	target.Succeeded()
	s.dog("vdi detach moved " + from)
	refused(0)
	s.wantHolders("vdi attachments moved", "nbd:target@"+to+" attached", to+" allowed")
	s.wantFirstByte("moved", 2)
}

func testRestartOfTheCluster(t *testing.T) {
	s := startSite(t, "d")
	former := s.libnbd(1, tcpURI(1, "d"))
	former.Do("write(1); flush()")
	s.dog("vdi detach d " + localClient(1, former))
	guest := s.libnbd(2, tcpURI(0, "d"))
	guest.Do("write(2); flush()")
	before := s.holders("vdi attachments d")

	shutDown := func() {
		s.dog("cluster shutdown")
		for _, n := range s.Nodes {
			_, err := n.Wait(rig.Timeout)
			rig.NoError(t, err)
		}
	}
	for _, stop := range []func(){shutDown, s.Kill} {
		stop()
		for _, n := range s.Nodes {
			n.Start()
		}
		s.WaitRecovered()
		wantText(t, "dog vdi delete", s.Run(1, nil, "vdi", "delete", "d").Stderr, "dog vdi detach d "+before[0].Holder)
		former.Fails("connect(); write(3)")
		guest.Do("connect(); write(4)")
		if got := s.holders("vdi attachments d"); !slices.Equal(got, before) {
			t.Errorf("got the attachments %+v, want %+v", got, before)
		}
	}
	s.wantFirstByte("d", 4)
}

// testLossIsToldToItsClient takes the power from the only machine that stores a shared disk.
func testLossIsToldToItsClient(t *testing.T) {
	disks, dirs := rig.NewDrives(t, 1)
	s := newSite(t, 3)
	s.Nodes[0].Args, s.Nodes[1].Args = append(s.Nodes[0].Args, "-g"), append(s.Nodes[1].Args, "-g")
	store := s.Nodes[2]
	store.Dir = dirs[0]
	rig.FormWithDefaults(t, s.Hosts, 1)
	s.dog("vdi create d 16M")
	s.dog("cluster lock off") // every volume is shared then, in earlier releases too
	a, b := s.libnbd(0, tcpURI(0, "d")), s.libnbd(1, tcpURI(1, "d"))
	b.Do("write(1); flush()")
	a.Do("write(2)")
	store.Kill()
	disks[0].Cut(0)
	store.Start()
	s.WaitRecovered()

	b.Send("flush()")
	if said, ok := b.Answer(); !ok {
		t.Errorf("the client that had flushed all its writes hears of a loss: %s", said)
	}
	s.wantLossReported(a, "d", 2)
}

// testFlushAfterPowerCut takes the power from a cluster of one node, whose client lives on.
func testFlushAfterPowerCut(t *testing.T) {
	disks, dirs := rig.NewDrives(t, 1)
	s := newSite(t, 2)
	only := s.Nodes[0]
	only.Dir = dirs[0]
	only.Start()
	s.Until("the start of the node", func(context.Context) error {
		if log := only.Log(); !strings.Contains(log, ") started") { // it is a member then
			return errors.New(log)
		}
		return nil
	})
	s.dog("cluster format -c 1")
	s.WaitRecovered()
	s.dog("vdi create d 16M")
	guest := s.libnbd(1, tcpURI(0, "d"))
	guest.Do("write(1, 0, 65 * 4096); flush()")
	guest.Do("for i in range(65): write(2, i * 4096)")
	only.Kill()
	disks[0].Cut(0)
	only.Start()
	s.WaitRecovered()
	guest.Do("connect()")
	s.wantLossReported(guest, "d", 2)
}

// wantLossReported flushes a client that has written a pattern before a power cut. The flush
// may succeed only if the pattern has survived, as when the sheep has synced it in time. A
// second flush must succeed.
func (s site) wantLossReported(client *rig.OpenDisk, disk string, pattern byte) {
	s.t.Helper()
	client.Send("flush()")
	if _, ok := client.Answer(); ok && s.firstByte(disk) != pattern {
		s.t.Error("a flush has succeeded over a lost write")
	}
	client.Do("flush()")
}

func testVMListWithoutLocks(t *testing.T) {
	c := rig.NBDCluster(t, 1, 1)
	c.Dog("vdi", "create", "d", "16M")
	guest := rig.OpenQEMUIO(t, harness.Need(t, "qemu-io")[0], rig.NBDURI(c.Nodes[0], "d"))
	guest.Do("write 0 4k")
	wantText(t, "dog vm list", c.Dog("vm", "list"), "running on 127.0.0.1")
	wantText(t, "dog vdi lock list -v", c.Dog("vdi", "lock", "list", "-v"), "nbd:pid")
	if got, want := rig.MountSheepfs(t, c, c.Nodes[0]).Read("vdi/d/attachments"), c.Dog("vdi", "attachments", "d"); got != want {
		t.Errorf("sheepfs shows\n%sand dog\n%s", got, want)
	}
	guest.Close()
	c.Until("the end of the guest", func(context.Context) error {
		if got := c.Dog("vm", "list"); !strings.Contains(got, "not running") {
			return errors.New(got)
		}
		return nil
	})
}
