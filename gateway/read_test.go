package gateway

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

// knowsNewer is a holder that knows of a later generation than any that a read names.
type knowsNewer struct{ Below }

func (h knowsNewer) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	if ref.Generation != 0 {
		return sheep.ErrStaleOwner
	}
	return h.Below.Read(ctx, ref, p, off)
}

// wantReadAtNextOwner lets the gateway hear of the other owner after a second.
func (s *script) wantReadAtNextOwner(t *testing.T) {
	t.Helper()
	begin := time.Now()
	time.AfterFunc(time.Second, func() { s.set(cluster.Ownership{Owner: other}) })
	if err := s.gateway.Read(t.Context(), testRef(0), make([]byte, 1), 0); err != nil || time.Since(begin) != time.Second {
		t.Errorf("got %v after %v, want success when the gateway has heard of the owner", err, time.Since(begin))
	}
}

func TestAGatewayThatMissesTheEndOfAPlanWaitsForTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := afterOther(t)
		c.gateway.below = knowsNewer{c.store}
		c.set(cluster.Ownership{Owner: other, Plan: true})
		c.wantReadAtNextOwner(t)
	})
}

// unheard logs a gateway's Disown, and that gateway does not learn of it.
type unheard struct{ Ownerships }

func (unheard) Disown(context.Context, sheep.VDIID, sheep.Generation) error { return nil }

func TestAGatewayThatHasGivenADiskUpAnswersNoReadItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := afterOther(t)
		c.gateway.ownerships = unheard{c}
		c.set(cluster.Ownership{Owner: self})
		if err := c.gateway.FlushOwned(t.Context()); err != nil {
			t.Fatal(err)
		}
		c.wantReadAtNextOwner(t)
	})
}
