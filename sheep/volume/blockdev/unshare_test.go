package blockdev_test

import (
	"bytes"
	"context"
	"errors"
	"net/netip"
	"testing"
	"testing/synctest"

	"sheepdog/sheep"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/blockdev"
)

// The client's request arrives while the copy is on its way to the holders.
func TestUnshareNeverUndoesAClientsChange(t *testing.T) {
	const size = 1 << 20
	for name, change := range map[string]func(context.Context, *blockdev.Disk, []byte) error{
		"write": func(ctx context.Context, d *blockdev.Disk, want []byte) error {
			return d.WriteAt(ctx, want[:copy(want, "new")], 0, true)
		},
		"discard": func(ctx context.Context, d *blockdev.Disk, want []byte) error {
			clear(want)
			return d.Zero(ctx, 0, size, blockdev.ZeroOptions{})
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, release := t.Context(), make(chan struct{})
				nodes := nodetest.New(t, 3)
				nodes.Intercept(func(_, _ netip.AddrPort, h proto.Header) error {
					if h.Op == proto.OpPeerStrip {
						<-release
					}
					return nil
				})
				c := formatCluster(t, nodes)
				g, want := c.gateways[0], bytes.Repeat([]byte{1}, size)
				g.createShift("disk", 2*size, 20)
				d, _ := g.open("disk")
				g.try(d.WriteAt(ctx, want, 0, true))
				head, err := g.admin.SetPolicy(ctx, "disk", "old", sheep.Policy{Data: 2, Parity: 1})
				g.try(err)
				g.try(g.admin.Unshare(ctx, head, 1)) // a hole stays one, and g becomes the owner

				done := make(chan error)
				go func() { done <- c.gateways[1].admin.Unshare(ctx, head, 0) }()
				synctest.Wait()
				go func() { done <- change(ctx, d, want) }()
				synctest.Wait()
				close(release)
				g.try(errors.Join(<-done, <-done))
				g.try(g.admin.Unshare(ctx, head, 0))
				g.delete("disk", "old")

				got := make([]byte, size)
				g.try(d.ReadAt(ctx, got, 0))
				if leaks := c.leaks(); !bytes.Equal(got, want) || len(leaks) > 0 {
					t.Errorf("got %q, want %q; leaked: %v", got[:4], want[:4], leaks)
				}
			})
		})
	}
}
