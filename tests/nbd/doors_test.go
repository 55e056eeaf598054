package nbd_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"sheepdog/sheep/rpc/proto"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/native"
	"sheepdog/tests/lib/nbdclient"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/tier"
)

func TestIdleConnectionsOfOneHostLeaveTheSocketOpen(t *testing.T) {
	t.Parallel()
	const limit = 8
	addr := harness.FreePort(t).String()
	c := rig.NBDCluster(t, 1, 1, "--nbd", addr, "--nbd-max-connections", fmt.Sprint(limit))
	c.Dog("vdi", "create", "idle", "1M")
	c.Dog("vdi", "create", "vol", "1M")
	for range limit {
		dev, err := nbdclient.Dial(t.Context(), addr, "idle")
		rig.NoError(t, err)
		defer dev.Close()
	}
	dev, err := nbdclient.Dial(t.Context(), "unix:"+rig.NBDSocket(c.Nodes[0]), "vol")
	if err != nil {
		t.Fatalf("a client of the UNIX socket is shut out: %v", err)
	}
	defer dev.Close()
	rig.Expect(t, dev, 0, make([]byte, 512))
}

// The client proves no key. The refusal must be a result that QEMU 5.2 can print.
func TestAClientOfNBDIsRefusedAtTheNativePort(t *testing.T) {
	t.Parallel()
	tier.NightlyOnly(t)
	h := harness.NewHosts(t, 2, rig.GossipArgs("--nbd", "0.0.0.0:10809", "--nbd-insecure", "--nbd-clients", harness.HostAddr(1)))
	rig.FormWithDefaults(t, h, 1)
	h.Dog(0, nil, "vdi", "create", "vol", "1M")
	dev, err := nbdclient.Open(t.Context(), h.DialFrom(1, 0, 10809), "vol")
	rig.NoError(t, err)
	rig.Expect(t, dev, 0, make([]byte, 512))
	dev.Close()
	var conn *native.Conn
	h.On(1, func() (err error) {
		conn, err = native.Dial(t.Context(), fmt.Sprintf("%s:%d", harness.HostAddr(0), h.Nodes[0].Port.Number))
		return err
	})
	defer conn.Close()
	_, err = native.LookUp(t.Context(), conn, "vol")
	if code, ok := errors.AsType[native.Result](err); !ok || proto.Result(code) > proto.ResultReadOnly {
		t.Errorf("got error %v, want a refusal that QEMU knows", err)
	}
}

func TestZeroesThatAllocateWaitForTheBandwidth(t *testing.T) {
	t.Parallel()
	tier.NightlyOnly(t)
	qemuIO, web := harness.Need(t, "qemu-io")[0], harness.FreePort(t).String()
	c := rig.NBDCluster(t, 1, 1, "--metrics", web)
	c.Dog("vdi", "create", "vol", "4M")
	c.Dog("vdi", "limit", "--bandwidth", "1M", "vol")
	disk := rig.OpenQEMUIO(t, qemuIO, rig.NBDURI(c.Nodes[0], "vol"))
	disk.Do("write -z 0 3M")
	disk.Do("write -z 3M 1M")
	resp, err := http.Get("http://" + web + "/metrics")
	rig.NoError(t, err)
	defer resp.Body.Close()
	metrics, err := io.ReadAll(resp.Body)
	rig.NoError(t, err)
	_, rest, _ := strings.Cut(string(metrics), `sheepdog_vdi_throttled_seconds_total{vdi="vol"} `)
	if waited, _, _ := strings.Cut(rest, "\n"); waited == "" || waited == "0" {
		t.Errorf("the zeroes have waited %q seconds for the limit", waited)
	}
}
