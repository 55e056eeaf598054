package csi_test

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"sheepdog/sheep/base/wait"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

const (
	restartPlease = "GUEST-RESTART-THE-SHEEP" // the guest asks for that on its console
	guestTime     = 15 * time.Minute
)

// TestTheKernelsNBD repeats the tests of the node in a guest whose kernel has the module nbd.
func TestTheKernelsNBD(t *testing.T) {
	runGuest(t, rig.NewGuest(t), nil, nil)
}

// runGuest gives the guest further arguments. The sheep gets args at each start, and late only at its restart.
func runGuest(t *testing.T, g rig.Guest, args, late []string, guest ...string) {
	nbd := harness.FreePort(t)
	c := harness.Start(t, harness.Config{Nodes: 1, Args: append(args, "--nbd", nbd.String())})
	c.Format(1)
	self, err := os.Executable()
	rig.NoError(t, err)
	inGuest := t.TempDir() + "/csi.test"
	rig.Run(t, "cp", self, inGuest)
	console, end := g.Boot(append(guest, "--net", "--mem", "1G", "--smp", "1", "--timeout", fmt.Sprint(guestTime.Seconds()), "--stage", "extra",
		"--extra", program(t), "--extra", inGuest, "--extra", g.Script("csi.sh"),
		"--arg", fmt.Sprint("sheep=", c.Nodes[0].Port.Number), "--arg", fmt.Sprint("nbd=", nbd.Number))...)
	for limit := time.Now().Add(guestTime); !strings.Contains(console(), restartPlease); time.Sleep(100 * time.Millisecond) {
		if strings.Contains(console(), "GUEST-RESULT") || time.Now().After(limit) {
			t.Fatalf("the guest asks for no restart:\n%s", console())
		}
	}
	c.Nodes[0].Stop() // a crash of the only copy would lose unflushed writes
	c.Nodes[0].Args = append(c.Nodes[0].Args, late...)
	c.Nodes[0].Start()
	c.WaitRecovered()
	c.Dog("vdi", "create", "restarted", "1M")
	end()
}

func TestInsideTheGuest(t *testing.T) {
	sheep, nbd := os.Getenv("GUEST_SHEEP"), os.Getenv("GUEST_NBD")
	if sheep == "" {
		tier.Skip(t, tier.Helper, "TestTheKernelsNBD runs it")
	}
	program, err := exec.LookPath("sheep-csi")
	rig.NoError(t, err)
	w := connectWorld(t, program, []string{sheep})
	args, overNVMe := []string{"--nbd", nbd}, os.Getenv("GUEST_NVME")
	if overNVMe != "" {
		args, w.parameters = append(args, "--nvme", overNVMe), map[string]string{"attach": "nvme"}
	}
	w.startNode(program, args...)
	restarts(w, func() {
		if overNVMe != "" {
			awaitPaths(w, "steady", 1)
			defer awaitPaths(w, "steady", 2)
		}
		fmt.Println(restartPlease)
		for restarted := (&claim{w: w, name: "restarted"}); restarted.attach(here) != nil; {
			rig.NoError(t, wait.Sleep(w.ctx, 100*time.Millisecond))
		}
	})
	rawBlock(w)
	fence(w)
	fileSystem(w, "ext4")
	w.wantBare()
}
