package admin_test

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"sheepdog/sheep"
	"sheepdog/sheep/admin"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/proto"
)

// simulate runs a test with a client of a formatted cluster that locks.
func simulate(t *testing.T, nodes int, test func(*testing.T, *nodetest.Cluster, *admin.Client)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := nodetest.New(t, nodes)
		cluster.NoLatency()
		cluster.Format(uint8(nodes))
		ok(t, cluster.Machines[0].Admin().Control().SetLocks(t.Context(), true))
		test(t, cluster, dial(t, cluster, nil))
	})
}

// dial returns a client that passes each request to see, which may be nil.
func dial(t *testing.T, cluster *nodetest.Cluster, see func(proto.Header, int)) *admin.Client {
	t.Helper()
	cfg := admin.Config{Connect: func(ctx context.Context, addr string, _ auth.Credentials) (remote.Conn, error) {
		conn, err := cluster.Dial(ctx, addr)
		if err != nil {
			return nil, err
		}
		return watchedConn{conn, see}, nil
	}}
	for _, m := range cluster.Machines[1:] {
		cfg.Fallbacks = append(cfg.Fallbacks, m.Config.Addr.String())
	}
	c, err := admin.Dial(t.Context(), cluster.Machines[0].Config.Addr.String(), cfg)
	ok(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

type watchedConn struct {
	*rpc.Conn
	see func(h proto.Header, answerBytes int)
}

func (c watchedConn) Do(ctx context.Context, h proto.Header, payload, into []byte) (proto.Response, []byte, error) {
	resp, data, err := c.Conn.Do(ctx, h, payload, into)
	if c.see != nil {
		c.see(h, len(data))
	}
	return resp, data, err
}

func ok(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantCode(t *testing.T, what string, err error, want admin.Code) {
	t.Helper()
	if got := admin.CodeOf(err); got != want {
		t.Errorf("%s: got %q (%v), want %q", what, got, err, want)
	}
}

// twice returns the result of call, which must be the same at a repetition.
func twice[T any](t *testing.T, call func() (T, error)) T {
	t.Helper()
	var results [2]T
	for i := range results {
		var err error
		results[i], err = call()
		ok(t, err)
	}
	if !reflect.DeepEqual(results[0], results[1]) {
		t.Fatalf("got %+v, then %+v", results[0], results[1])
	}
	return results[0]
}

func TestCreationsAndDeletionsMayBeRepeated(t *testing.T) {
	simulate(t, 1, func(t *testing.T, _ *nodetest.Cluster, c *admin.Client) {
		ctx, volumes := t.Context(), c.Volumes()
		create := admin.CreateRequest{Name: "web", Size: 2 << 20, BlockShift: 20, Preallocate: true}
		twice(t, func() (admin.Volume, error) { return volumes.Create(ctx, create) })
		taken := twice(t, func() (admin.SnapshotResult, error) {
			return volumes.Snapshot(ctx, admin.SnapshotRequest{Name: "web", Tag: "one"})
		})
		for _, r := range []admin.CloneRequest{{Name: "clone"}, {Name: "copy", Independent: true}} {
			r.Source = taken.Snapshot.Ref
			twice(t, func() (admin.Volume, error) { return volumes.Clone(ctx, r) })
		}
		twice(t, func() (admin.Volume, error) { return volumes.Resize(ctx, "copy", 3<<20) })
		for _, want := range []bool{true, false} {
			if existed, err := volumes.Delete(ctx, admin.DeleteRequest{Ref: taken.Snapshot.Ref}); err != nil || existed != want {
				t.Errorf("Delete: got %v, %v, want %v", existed, err, want)
			}
		}
	})
}

func TestARepetitionMustMatch(t *testing.T) {
	simulate(t, 1, func(t *testing.T, _ *nodetest.Cluster, c *admin.Client) {
		ctx, volumes := t.Context(), c.Volumes()
		_, err := volumes.Create(ctx, admin.CreateRequest{Name: "web", Size: 1 << 20})
		ok(t, err)
		for _, r := range []admin.CreateRequest{{Size: 2 << 20}, {BlockShift: 21}, {Redundancy: sheep.Replicated(2)}, {Preallocate: true}, {Exclusive: true}} {
			r.Name, r.Size = "web", cmp.Or(r.Size, 1<<20)
			_, err := volumes.Create(ctx, r)
			wantCode(t, fmt.Sprintf("%+v", r), err, admin.Exists)
		}
		_, err = volumes.Snapshot(ctx, admin.SnapshotRequest{Name: "web", Tag: "one"})
		ok(t, err)
		_, err = volumes.Delete(ctx, admin.DeleteRequest{Ref: admin.Ref{Name: "web\x00other"}})
		wantCode(t, "a name with a byte 0", err, admin.Invalid)
		_, err = volumes.Delete(ctx, admin.DeleteRequest{Ref: admin.Ref{Name: "web"}})
		ok(t, err)
		_, err = volumes.Create(ctx, admin.CreateRequest{Name: "web", Size: 1 << 20})
		ok(t, err)
		_, err = volumes.Snapshot(ctx, admin.SnapshotRequest{Name: "web", Tag: "one"})
		wantCode(t, "the tag of an earlier volume", err, admin.Exists)
	})
}

func TestAClientOutlivesItsEntryNode(t *testing.T) {
	simulate(t, 3, func(t *testing.T, cluster *nodetest.Cluster, c *admin.Client) {
		cluster.Machines[0].Stop()
		cluster.AwaitRecovery()
		_, err := c.Volumes().Create(t.Context(), admin.CreateRequest{Name: "web", Size: 1 << 20})
		ok(t, err)
	})
}

func TestListingOneNameCostsByThatName(t *testing.T) {
	simulate(t, 1, func(t *testing.T, cluster *nodetest.Cluster, c *admin.Client) {
		ctx := t.Context()
		cost := func() [2]int64 {
			var requests, received atomic.Int64
			counted := dial(t, cluster, func(_ proto.Header, n int) {
				requests.Add(1)
				received.Add(int64(n))
			})
			list, err := counted.Volumes().List(ctx, admin.ListRequest{Name: "web", Space: true, Status: true})
			if err != nil || len(list.Volumes) != 2 {
				t.Fatalf("got %+v, %v, want the volume and its snapshot", list, err)
			}
			return [2]int64{requests.Load(), received.Load()}
		}
		_, err := c.Volumes().Create(ctx, admin.CreateRequest{Name: "web", Size: 1 << 20})
		ok(t, err)
		_, err = c.Volumes().Snapshot(ctx, admin.SnapshotRequest{Name: "web"})
		ok(t, err)
		alone := cost()
		for i := range 10 {
			_, err := c.Volumes().Create(ctx, admin.CreateRequest{Name: fmt.Sprint("other", i), Size: 1 << 20})
			ok(t, err)
		}
		if got := cost(); got != alone || got[1] > 32<<10 {
			t.Errorf("requests and bytes: %v among other volumes, %v alone", got, alone)
		}
	})
}
