package node_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
)

func TestALossIsAcceptedForAbsentHoldersButNotForSlowOnes(t *testing.T) {
	for _, policy := range []sheep.Policy{sheep.Replicated(1), sheep.Replicated(2), {Data: 2, Parity: 1}} {
		t.Run(policy.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				want := func(what string, got, want error) {
					t.Helper()
					if !errors.Is(got, want) {
						t.Fatalf("%s: got %v, want %v", what, got, want)
					}
				}
				c, ctx := nodetest.New(t, 7, nodetest.GatewayAt(0)), t.Context()
				c.Format(3)
				admin, body := c.Machines[0].Admin(), proto.VDIBody{Size: 1 << 20}
				body.Copies, body.CopyPolicy = policy.Wire()
				vdi, err := admin.NewVDI(ctx, "disk", body)
				want("create", err, nil)
				id := sheep.DataObject(vdi, 0)
				want("write", admin.Create(ctx, id, 0, []byte("data"), 0, 0), nil)

				holders := c.Holders(sheep.Ref{ID: id, Policy: policy})
				for _, m := range holders {
					c.Stall(m, c.Machines[0], 4*time.Second)
				}
				want("with slow holders", admin.Control().AcceptLoss(ctx, "", id, 0), sheep.ErrAgain)

				want("disable recovery", admin.Control().Simple(ctx, proto.OpDisableRecover, ""), nil)
				for _, m := range holders {
					m.Crash()
				}
				c.View()
				want("with absent holders", admin.Control().AcceptLoss(ctx, "", id, 0), nil)
				want("read", admin.Read(ctx, id, make([]byte, 4), 0), nil)
			})
		})
	}
}
