package node_test

import (
	"cmp"
	"context"
	"net"
	"runtime/debug"
	"slices"
	"testing"

	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/base/nvme"
	"sheepdog/sheep/node"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/store"
	"sheepdog/sheep/store/vfs"
	"sheepdog/tests/lib/nvmeclient"
	"sheepdog/tests/lib/tier"
)

// TestAnNVMeRequestAllocatesNothing counts from the socket down to the store.
func TestAnNVMeRequestAllocatesNothing(t *testing.T) {
	if build, ok := debug.ReadBuildInfo(); ok && slices.Contains(build.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		tier.Skip(t, tier.Race, "under the race detector, pools lose memory on purpose")
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	disk, err := vfs.OS(t.TempDir()) // one in memory allocates
	check(t, err)
	c := nodetest.New(t, 1, func(cfg *node.Config) {
		cfg.Store = store.Config{FS: disk, SegmentSize: 4 << 20, Segments: 3}
		cfg.NVMe = node.NVMeConfig{Addrs: []string{l.Addr().String()}, Listen: func(context.Context, string) (net.Listener, error) { return l, nil }}
	})
	c.Format(1)
	a := admin.New("127.0.0.1:7000", admin.Config{Connect: func(ctx context.Context, addr string, _ auth.Credentials) (remote.Conn, error) {
		return c.Dial(ctx, addr)
	}})
	defer a.Close()
	_, err = a.Volumes().Create(t.Context(), admin.CreateRequest{Name: "vol", Size: 4 << 20})
	check(t, err)
	o := nvmeclient.Options{Host: "nqn.host", Subsystem: nvme.DefaultPrefix + ":vol", Dial: func() (net.Conn, error) { return net.Dial("tcp", l.Addr().String()) }}
	path, err := nvmeclient.Connect(o)
	check(t, err)
	defer path.Close()
	q, err := path.AddBare(t.Context(), o, 2)
	check(t, err)
	check(t, q.Writes(0, 1<<20)())
	check(t, path.Flush())
	here, there := q.Writes(0, 4096), q.Writes(512<<10, 4096) // the store allocates for a stream
	for what, request := range map[string]func() error{
		"a read of 4 KiB": q.Reads(4096), "a read of 1 MiB": q.Reads(1 << 20),
		"a pair of writes": func() error { return cmp.Or(here(), there()) },
	} {
		if n := testing.AllocsPerRun(200, func() { check(t, request()) }); n > 0 {
			t.Errorf("%s allocates %v times", what, n)
		}
	}
}
