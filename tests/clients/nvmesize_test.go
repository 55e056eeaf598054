package clients_test

import (
	"fmt"
	"testing"

	"sheepdog/sheep/admin"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
)

// TestNVMeAtRealSizes has Linux discover hundreds of volumes, and use one of 64 TiB. An operator then
// changes volumes under their devices.
func TestNVMeAtRealSizes(t *testing.T) {
	t.Parallel()
	rig.OnBothKernels(t, func(t *testing.T, g rig.Guest) {
		const volumes = 300
		c, ports := startTargets(t, 2)
		a := admin.New(c.Nodes[0].Addr(), admin.Config{})
		defer a.Close()
		for i := range volumes {
			_, err := a.Volumes().Create(t.Context(), admin.CreateRequest{Name: fmt.Sprint("v", i), Size: 1 << 40})
			rig.NoError(t, err)
		}
		g.Run("--net", "--smp", "1", "--timeout", "1800", "--stage", "extra", "--files", "4", "--kb", "64",
			"--extra", g.Script("nvme-abuse.sh"), "--extra", harness.Build(t).Dog, "--arg", fmt.Sprint("volumes=", volumes),
			"--arg", fmt.Sprint("sheep=", c.Nodes[0].Port.Number), "--arg", "first="+ports[0], "--arg", "second="+ports[1])
	})
}
