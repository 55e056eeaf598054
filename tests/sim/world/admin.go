package world

import (
	"context"
	"slices"
	"time"

	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/sheeptest/memnet"
	"sheepdog/tests/sim/door"
)

// An admin does what dog does. It waits for each answer until its connection ends.
type admin struct {
	dice
	w    *world
	name string
	host *memnet.Host
}

func (w *world) newAdmin(name string) *admin {
	host, _ := w.newHost()
	return &admin{w.plan.rand(name), w, name, host}
}

// at returns the cluster as it is seen through m.
func (a *admin) at(m *machine) *remote.Cluster {
	dial := func(ctx context.Context, addr string) (remote.Conn, error) { return door.DialNative(a.host)(ctx, addr) }
	return remote.New(dial, m.addr.String(), func(*remote.ConnectError) {})
}

// close ends all connections of the admin.
func (a *admin) close() { a.host.Reset() }

// insist runs an operation on d through random nodes until it succeeds.
func (a *admin) insist(d *disk, what string, op func(context.Context, *remote.Cluster) error) {
	for {
		m := pick(a.dice, a.w.machines...)
		a.w.record(about{disk: d.name}, a.name, "%s at %s", what, m)
		c := a.at(m)
		err := op(context.Background(), c)
		c.Close()
		if err == nil {
			a.w.record(about{disk: d.name}, a.name, "is done")
			return
		}
		a.w.record(about{disk: d.name}, a.name, "has failed: %v", err)
		time.Sleep(a.upTo(2 * time.Second))
	}
}

// unless returns err, or nil if its result says that an earlier attempt has succeeded.
func unless(err error, done ...proto.Result) error {
	if slices.Contains(done, remote.Result(err)) {
		return nil
	}
	return err
}
