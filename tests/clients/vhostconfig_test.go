package clients_test

import (
	"bytes"
	"context"
	"path/filepath"
	"testing"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/vhostclient"
)

// Some releases of Cloud Hypervisor ask for the configuration at the offset that it has in MMIO.
func TestVhostUserTellsTheSizeAtTheOffsetOfMMIO(t *testing.T) {
	t.Parallel()
	c := harness.New(t, harness.Config{Nodes: 1})
	n := c.Nodes[0]
	n.Args = []string{"--vhost-user-blk", filepath.Dir(rig.VhostSocket(n))}
	n.Start()
	c.WaitJoined()
	c.Format(1)
	c.Dog("vdi", "create", "vol", "1M")
	f, err := vhostclient.New()
	rig.NoError(t, err)
	defer f.Close()
	c.Until("the socket", func(context.Context) error { return f.Connect(rig.VhostSocket(n)) })
	for _, off := range []uint64{0, 0x100} {
		reply, err := f.Call(vhostclient.GetConfig, vhostclient.Words(8<<32|off, 0, 0)[:20])
		rig.NoError(t, err)
		if got, want := reply[12:], vhostclient.Words(1<<20/512); !bytes.Equal(got, want) {
			t.Errorf("at offset %#x: got %x sectors, want %x", off, got, want)
		}
	}
}
