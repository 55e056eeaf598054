package node_test

import (
	"context"
	"fmt"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/client"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/proto"
	"sheepdog/tests/nbdclient"
)

// A session writes version v of the first byte of "disk", or zeroes it if v is 0.
type session func(ctx context.Context, v byte) error

// TestAFailoverWithinASecondLosesNothing holds a change up before its gateway forwards it. The
// client keeps that connection open, repeats the change on another one, and writes newer data.
func TestAFailoverWithinASecondLosesNothing(t *testing.T) {
	for door, open := range map[string]func(*testing.T, *nodetest.Cluster, int, sheep.VDIID) session{"NBD": nbdSession, "native": nativeSession} {
		for _, old := range []byte{0, 1} {
			for next := range 2 {
				t.Run(fmt.Sprintf("%s, version %d, then node %d", door, old, next), func(t *testing.T) {
					var armed atomic.Bool
					held := make(chan struct{})
					c := exportingNodes(t)
					c.Intercept(func(_, _ netip.AddrPort, h proto.Header) error {
						if h.Op == proto.OpOwnerVisit && armed.Swap(false) {
							close(held)
							time.Sleep(sheep.GiveUpAfter / 3)
						}
						return nil
					})
					c.Format(2)
					disk := createDisk(t, c, "disk")
					check(t, c.Machines[0].Admin().SetLocks(t.Context(), false))
					first, second := open(t, c, 1, disk), open(t, c, next, disk)
					armed.Store(true)
					late := make(chan error, 1)
					go func() { late <- first(t.Context(), old) }()
					<-held
					check(t, second(t.Context(), old))
					check(t, second(t.Context(), 2))
					<-late // on a slow machine the owner refuses it
					wantData(t, c, sheep.DataObject(disk, 0), "\x02")
				})
			}
		}
	}
}

func nbdSession(t *testing.T, c *nodetest.Cluster, node int, _ sheep.VDIID) session {
	conn, err := nbdclient.Dial(t.Context(), socket(c.Machines[node].Config.Zone), "disk")
	check(t, err)
	t.Cleanup(func() { conn.Close() })
	return func(ctx context.Context, v byte) error {
		if v == 0 {
			return conn.Zero(ctx, 0, 1)
		}
		return conn.WriteAt(ctx, []byte{v}, 0)
	}
}

func nativeSession(t *testing.T, c *nodetest.Cluster, node int, disk sheep.VDIID) session {
	conn, err := c.Dial(t.Context(), c.Machines[node].Config.Addr.String())
	check(t, err)
	t.Cleanup(func() { conn.Close() })
	id := sheep.DataObject(disk, 0)
	return func(ctx context.Context, v byte) error {
		if v == 0 {
			_, _, err := conn.Do(ctx, proto.Header{Op: proto.OpDiscardObj, Body: proto.ObjectBody{ID: id}.Body()}, nil, nil)
			return err
		}
		return client.NewObjects(conn).Write(ctx, sheep.Ref{ID: id}, &sheep.Write{Data: []byte{v}, Create: true})
	}
}
