package csi_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/client/nvmehost"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
)

// TestTheKernelsNVMe repeats the tests of the node in a guest, with volumes that ask for NVMe. The
// sheep has the port of the second path only after its restart.
func TestTheKernelsNVMe(t *testing.T) {
	rig.OnBothKernels(t, func(t *testing.T, g rig.Guest) {
		first, second := harness.FreePort(t), harness.FreePort(t)
		runGuest(t, g, []string{"--nvme", first.String()}, []string{"--nvme", second.String()},
			"--arg", fmt.Sprint("first=", first.Number), "--arg", fmt.Sprint("second=", second.Number))
	})
}

// awaitPaths waits until the device that the node has for a volume has so many paths, all live.
func awaitPaths(w *world, name string, paths int) {
	device, err := os.Readlink(filepath.Join(w.dir, "state/rw", name))
	rig.NoError(w.t, err)
	for {
		d, err := nvmehost.Host{}.Find(device)
		if len(d.Paths) == paths && !slices.ContainsFunc(d.Paths, func(p nvmehost.Path) bool { return p.State != "live" }) {
			return
		}
		if err != nil || wait.Sleep(w.ctx, 200*time.Millisecond) != nil {
			w.t.Fatalf("%s is %+v, %v; want %d paths", device, d, err, paths)
		}
	}
}

func TestNVMeIsNeverReplacedInSilence(t *testing.T) {
	w := newNode(t, 1)
	_, err := (&claim{w: w, name: "typo", parameters: map[string]string{"attach": "nvme-tcp"}}).create()
	w.want(err, codes.InvalidArgument, "use nbd or nvme")
	c := w.claim(claim{name: "fabric", size: 16 * mib, parameters: map[string]string{"attach": "nvme"}})
	c.reattach()
	w.want(c.stage(), codes.Unavailable, "this node has no --nvme")
	w.wantBare()
}
