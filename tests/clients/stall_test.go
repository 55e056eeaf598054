package clients_test

import (
	"bytes"
	"context"
	"errors"
	"net"
	"strings"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/load"
	"sheepdog/tests/lib/native"
	"sheepdog/tests/lib/rig"
)

// TestHonestClientsWorkBesideStalledOnes stalls connections to a real daemon in each way
// that holds memory.
func TestHonestClientsWorkBesideStalledOnes(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{Nodes: 1})
	c.Format(1)
	c.Dog("vdi", "create", "-P", "vol", "4M")
	n := c.Nodes[0]
	vid, err := native.Ask(t.Context(), n.Addr(), func(ctx context.Context, conn *native.Conn) (uint32, error) {
		return native.LookUp(ctx, conn, "vol")
	})
	if err != nil {
		t.Fatal(err)
	}
	header := func(op proto.Opcode, flags proto.Flags, size uint32) []byte {
		return proto.Header{Op: op, Flags: flags, DataLen: size, Body: proto.ObjectBody{ID: sheep.DataObject(sheep.VDIID(vid), 0)}.Body()}.Append(nil)
	}
	for _, test := range []struct {
		name    string
		clients int
		sends   []byte
	}{
		{"64 MiB announced", 2, header(proto.OpWriteObj, proto.FlagWrite, 64<<20)},
		{"frozen within a write", 40, append(header(proto.OpWriteObj, proto.FlagWrite, 4<<20), make([]byte, 9000)...)},
		{"answers never read", 40, bytes.Repeat(header(proto.OpReadObj, 0, 4<<20), 100)},
	} {
		t.Run(test.name, func(t *testing.T) {
			evictions := func() int { return strings.Count(n.Log(), "a stalled client is cut off") }
			before := evictions()
			for range test.clients {
				nc, err := net.Dial("tcp", n.Addr())
				if err != nil {
					t.Fatal(err)
				}
				defer nc.Close()
				nc.Write(test.sends)
			}
			ctx, cancel := context.WithTimeout(t.Context(), rig.Timeout)
			defer cancel()
			disk, err := native.Open(ctx, native.Config{Servers: c.Addrs(0)}, "vol")
			if err != nil {
				t.Fatal(err)
			}
			defer disk.Close()
			for evictions() == before {
				for _, size := range []int{4 << 10, 4 << 20} {
					want, got := load.Noise(size), make([]byte, size)
					if err := errors.Join(disk.WriteAt(ctx, want, 0), disk.ReadAt(ctx, got, 0)); err != nil || !bytes.Equal(got, want) {
						t.Fatalf("%d bytes do not read as written: %v", size, err)
					}
				}
			}
		})
	}
	if got := n.Memory(); got > 768<<20 && !harness.Race() {
		t.Errorf("the daemon has grown to %d MiB", got>>20)
	}
}
