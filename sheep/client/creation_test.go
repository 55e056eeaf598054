package client_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/blockdev"
)

// failedCreations answers each creation with an error after the sheep has carried it out.
type failedCreations struct{ rpc.Doer }

func (f failedCreations) Do(ctx context.Context, h proto.Header, payload, into []byte) (proto.Response, []byte, error) {
	resp, data, err := f.Doer.Do(ctx, h, payload, into)
	if h.Op == proto.OpCreateAndWriteObj {
		resp.Result = proto.ResultIO
	}
	return resp, data, err
}

// A client that keeps the map must not take the object for a hole afterwards.
func TestZeroesReachAnObjectWhoseCreationSeemedToFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), nodetest.New(t, 1)
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		open := func() *blockdev.Disk {
			conn, err := c.Dial(ctx, c.Machines[0].Config.Addr.String())
			check(err)
			t.Cleanup(func() { conn.Close() })
			d, err := blockdev.Open(ctx, rpc.NewObjects(failedCreations{conn}), "disk", "", 0, blockdev.Config{})
			check(err)
			return d
		}
		c.Format(1)
		_, err := c.Client().Volumes().Create(ctx, admin.CreateRequest{Name: "disk", Size: 4 << 20})
		check(err)
		d, got := open(), make([]byte, 4)
		if err := d.WriteAt(ctx, []byte("data"), 0, false); !errors.Is(err, sheep.ErrIO) {
			t.Fatalf("got %v, want %v", err, sheep.ErrIO)
		}
		check(d.Zero(ctx, 0, 4, blockdev.ZeroOptions{}))
		if check(open().ReadAt(ctx, got, 0)); string(got) != "\x00\x00\x00\x00" {
			t.Errorf("after the zeroes the volume has %q", got)
		}
	})
}
