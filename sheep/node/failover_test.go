package node_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/client/failover"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/proto"
)

// openWriter opens "disk" through m as sheepfs does, and leaves an unflushed write in it.
func openWriter(t *testing.T, c *nodetest.Cluster, m *nodetest.Machine, id sheep.ObjectID, text string) (*failover.Lock, *rpc.Objects) {
	t.Helper()
	failover := failover.New(m.Config.Addr.String(), failover.Config{Dial: c.Dial})
	t.Cleanup(func() { failover.Close() })
	lock, err := failover.Lock(t.Context(), "disk")
	check(t, err)
	writer := rpc.NewObjects(lock)
	check(t, writer.Write(t.Context(), sheep.Ref{ID: id}, &sheep.Write{Data: []byte(text)}))
	return lock, writer
}

func TestAFailoverReplaysNothingOverAnotherClientsWrite(t *testing.T) {
	for _, locks := range []bool{true, false} {
		for _, stopped := range []int{1, 3} {
			t.Run(fmt.Sprintf("locks=%t,stopped=%d", locks, stopped), func(t *testing.T) {
				withDisk(t, 3, func(t *testing.T, c *nodetest.Cluster, disk sheep.VDIID) {
					admin, id := c.Machines[0].Admin(), sheep.DataObject(disk, 0)
					check(t, admin.Control().SetLocks(t.Context(), locks))
					_, first := openWriter(t, c, c.Machines[0], id, "old")
					check(t, admin.Release(t.Context(), disk, proto.LockNormal, ""))
					lock, second := openWriter(t, c, c.Machines[1], id, "new")
					check(t, second.Flush(t.Context(), disk))
					check(t, lock.Release(t.Context(), disk))

					for _, m := range slices.Backward(c.Machines[:stopped]) {
						m.Stop()
					}
					for _, m := range c.Machines[:stopped] {
						m.Start()
					}
					if err := first.Flush(t.Context(), disk); !errors.Is(err, sheep.ErrIO) {
						t.Errorf("the flush of the first client: got %v, want %v", err, sheep.ErrIO)
					}
					if locks && stopped == 1 && first.Write(t.Context(), sheep.Ref{ID: id}, &sheep.Write{Data: []byte("bad")}) == nil {
						t.Error("the first client writes on after it has lost the lock")
					}
					wantData(t, c, id, "new")
				})
			})
		}
	}
}

func TestTheOnlyWriterNoticesNoFailover(t *testing.T) {
	for _, locks := range []bool{true, false} {
		withDisk(t, 3, func(t *testing.T, c *nodetest.Cluster, disk sheep.VDIID) {
			id := sheep.DataObject(disk, 0)
			check(t, c.Machines[0].Admin().Control().SetLocks(t.Context(), locks))
			_, writer := openWriter(t, c, c.Machines[0], id, "old")
			c.Stall(c.Machines[1], c.Machines[0], time.Second) // the next write is done and not answered
			done := make(chan error, 1)
			go func() { done <- writer.Write(t.Context(), sheep.Ref{ID: id}, &sheep.Write{Data: []byte("new")}) }()
			time.Sleep(time.Second / 2)
			c.Machines[0].Crash()
			c.Machines[0].Start()
			check(t, <-done)
			check(t, writer.Flush(t.Context(), disk))
			wantData(t, c, id, "new")
		})
	}
}
