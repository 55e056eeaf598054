package node_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/front/export"
	"sheepdog/sheep/node"
	"sheepdog/tests/lib/nbdclient"
	"sheepdog/tests/lib/vhostclient"
)

func withVhostUser(cfg *node.Config) {
	cfg.VhostUser = export.VhostUserConfig{Dir: fmt.Sprint("vhost", cfg.Zone), Globs: []string{"disk*", "*/*"}}
}

// awaitSockets waits until the first node has exactly the sockets want.
func awaitSockets(t *testing.T, want string) {
	t.Helper()
	for deadline := time.Now().Add(30 * time.Second); ; time.Sleep(time.Millisecond) {
		got, err := filepath.Glob("vhost0/*")
		if strings.Join(got, " ") == want {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("got the sockets %q, %v; want %q", got, err, want)
		}
	}
}

func TestVhostUserSocketsFollowTheDisks(t *testing.T) {
	c, _ := exportDisk(t, withVhostUser)
	for _, name := range []string{"hidden", strings.Repeat("disk", 30), "../x"} {
		createDisk(t, c, name)
	}
	awaitSockets(t, "vhost0/..%2Fx.sock vhost0/disk.sock")
	check(t, c.Machines[1].Admin().DeleteVDI(t.Context(), "../x", remote.Version{}))
	awaitSockets(t, "vhost0/disk.sock")
	c.Machines[0].Stop()
	awaitSockets(t, "")
}

func TestTheDiskOfAGuestIsReadOverNBD(t *testing.T) {
	exportDisk(t, withVhostUser)
	awaitSockets(t, "vhost0/disk.sock")
	guest, err := vhostclient.Dial("vhost0/disk.sock")
	check(t, err)
	defer guest.Close()
	check(t, guest.WriteAt(t.Context(), []byte(strings.Repeat("data", 128)), 512))
	conn, err := nbdclient.Dial(t.Context(), socket(1), "disk")
	check(t, err)
	defer conn.Close()
	got := make([]byte, 4)
	if check(t, conn.ReadAt(t.Context(), got, 512)); string(got) != "data" {
		t.Errorf("got %q, want the guest's data", got)
	}
}
