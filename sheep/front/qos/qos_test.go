package qos_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/front/qos"
)

// hungArbiter is a cluster whose arbiter never answers.
type hungArbiter struct{ limit sheep.Limit }

func (c hungArbiter) View() *cluster.View {
	return &cluster.View{
		Members: []cluster.Member{{Incarnation: 2}},
		Limits:  cluster.Limits{ByName: map[string]sheep.Limit{"disk": c.limit}},
	}
}

func (hungArbiter) Incarnation() sheep.Incarnation { return 1 }

func (hungArbiter) TakeTokens(ctx context.Context, _ sheep.Node, _ string, _ sheep.Tokens) (time.Duration, error) {
	<-ctx.Done()
	return 0, ctx.Err()
}

func newLimiter(limit sheep.Limit) *qos.Limiter {
	c := hungArbiter{limit}
	return qos.New(c, c, func(string, time.Duration) {})
}

func TestAGatewayKeepsTheLimitWithoutItsArbiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, begin := newLimiter(sheep.Limit{IOPS: 100, Burst: time.Second}), time.Now()
		for range 2000 {
			if err := l.Wait(t.Context(), "disk", 512); err != nil {
				t.Fatal(err)
			}
		}
		if got := time.Since(begin); got < 19*time.Second || got > 21*time.Second {
			t.Errorf("2000 requests at 100 IOPS took %v", got)
		}
	})
}

func TestAnAbandonedRequestLeavesNoDebt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLimiter(sheep.Limit{Bandwidth: 4 << 10, Burst: time.Second})
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		if err := l.Wait(ctx, "disk", 32<<20); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("got %v, want the cause of the context", err)
		}
		begin := time.Now()
		if err := l.Wait(t.Context(), "disk", 512); err != nil || time.Since(begin) > time.Second {
			t.Errorf("the next request: got %v after %v", err, time.Since(begin))
		}
	})
}
