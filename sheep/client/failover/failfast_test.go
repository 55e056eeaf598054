package failover_test

import (
	"context"
	"errors"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/client/failover"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc"
)

func TestFailFastWaitsForNoSheep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 2)
		c.NoLatency()
		c.Format(2)
		f := failover.New(c.Machines[0].Config.Addr.String(), failover.Config{Dial: c.Dial, FailFast: true})
		defer f.Close()
		want := func(when string, want error) {
			t.Helper()
			begin := time.Now()
			_, err := rpc.NewObjects(f).Lookup(t.Context(), "none", "", 0)
			if took := time.Since(begin); !errors.Is(err, want) || took > 0 {
				t.Errorf("%s: got %v after %v, want %v at once", when, err, took, want)
			}
		}
		want("with all nodes", sheep.ErrNoVDI)
		c.Machines[0].Stop()
		want("without the first node", sheep.ErrNoVDI)
		c.Machines[1].Stop()
		want("without nodes", syscall.ECONNREFUSED)
		c.Machines[0].Start()
		f.Move(c.Machines[0].Config.Addr.String())
		want("with a node that waits for the other", sheep.ErrWaitForJoin)
	})
}

func TestAMoveDuringAReconnectHolds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, resume := nodetest.New(t, 2), make(chan struct{})
		f := failover.New(c.Machines[0].Config.Addr.String(), failover.Config{
			Dial: func(ctx context.Context, addr string) (*rpc.Conn, error) {
				<-resume
				return c.Dial(ctx, addr)
			},
		})
		defer f.Close()
		synctest.Wait()
		want := c.Machines[1].Config.Addr.String()
		f.Move(want)
		close(resume)
		if err := f.Ready(t.Context()); err != nil || f.Server() != want {
			t.Errorf("got %s, %v, want %s", f.Server(), err, want)
		}
	})
}
