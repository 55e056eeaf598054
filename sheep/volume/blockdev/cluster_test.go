package blockdev_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/blockdev"
	"sheepdog/sheep/volume/sharing"
)

var errCrash = errors.New("injected fault")

// A cluster is formatted and runs real nodes.
type cluster struct {
	*nodetest.Cluster
	t        *testing.T
	gateways []*gateway
}

// A gateway is one node as its clients see it. Its helpers fail the test at an error.
type gateway struct {
	t     *testing.T
	local blockdev.LocalHost
	admin *remote.Cluster // a native client
}

func newCluster(t *testing.T, nodes int) *cluster { return formatCluster(t, nodetest.New(t, nodes)) }

func formatCluster(t *testing.T, nodes *nodetest.Cluster) *cluster {
	c := &cluster{Cluster: nodes, t: t}
	c.NoLatency()
	c.Format(1)
	for _, m := range c.Machines {
		c.gateways = append(c.gateways, &gateway{t, m.Host(), m.Admin()})
	}
	return c
}

// stored returns the matching objects of all stores.
func (c *cluster) stored(match func(sheep.ObjectID) bool) (all []sheep.ObjectID) {
	for _, m := range c.Machines {
		ids, err := m.Store().IDs(0)
		c.gateways[0].try(err)
		all = append(all, ids...)
	}
	return slices.DeleteFunc(all, func(id sheep.ObjectID) bool { return !match(id) })
}

func (c *cluster) dataObjects() int {
	return len(c.stored(func(id sheep.ObjectID) bool { return id.Kind() == sheep.KindData }))
}

func (c *cluster) dataObjectsOf(v sheep.VDIID) int {
	return len(c.stored(func(id sheep.ObjectID) bool { return id.Kind() == sheep.KindData && id.VDI() == v }))
}

// leaks returns the objects that no map names.
func (c *cluster) leaks() []sheep.ObjectID {
	g, sweep := c.gateways[0], sharing.NewSweep()
	for _, id := range c.stored(func(id sheep.ObjectID) bool { return id.Kind() == sheep.KindInode }) {
		h := g.header(id.VDI())
		g.try(sweep.Add(c.t.Context(), g.local, sheep.VDI{ID: h.VDI, Hyper: h.Hyper(), Deleted: h.Deleted()}))
	}
	return c.stored(sweep.Leaked)
}

func (g *gateway) try(err error) {
	g.t.Helper()
	if err != nil {
		g.t.Fatal(err)
	}
}

func (g *gateway) lookup(name, tag string) sheep.VDI {
	g.t.Helper()
	v, err := g.local.Lookup(g.t.Context(), name, tag, 0)
	g.try(err)
	return v
}

func (g *gateway) header(v sheep.VDIID) *proto.InodeHeader {
	h, err := g.admin.Header(g.t.Context(), v)
	g.try(err)
	return h
}

func (g *gateway) newVDI(name string, b proto.VDIBody) sheep.VDI {
	g.t.Helper()
	_, err := g.admin.NewVDI(g.t.Context(), name, b)
	g.try(err)
	return g.lookup(name, "")
}

func (g *gateway) create(name string, size uint64) sheep.VDI { return g.createShift(name, size, 22) }

func (g *gateway) createShift(name string, size uint64, shift uint8) sheep.VDI {
	return g.newVDI(name, proto.VDIBody{Size: size, BlockShift: shift})
}

func (g *gateway) createHyper(name string, size uint64) sheep.VDI {
	return g.newVDI(name, proto.VDIBody{Size: size, StorePolicy: proto.StoreHyper})
}

func (g *gateway) cloneOf(name string, base sheep.VDIID) {
	g.newVDI(name, proto.VDIBody{Size: g.header(base).Size, Base: base})
}

func (g *gateway) snapshot(head sheep.VDI, tag string) {
	g.t.Helper()
	_, err := g.admin.TakeSnapshot(g.t.Context(), g.header(head.ID), tag)
	g.try(err)
}

func (g *gateway) delete(name, tag string) {
	g.t.Helper()
	g.try(g.admin.DeleteVDI(g.t.Context(), name, remote.Version{Tag: tag}))
}

func (g *gateway) setSlot(v sheep.VDIID, index uint32, owner sheep.VDIID) error {
	return g.admin.WriteMap(g.t.Context(), v, index, []sheep.VDIID{owner}, 0)
}

// owns reports whether this gateway is the owner of v.
func (g *gateway) owns(v sheep.VDIID) bool {
	_, ok := g.local.MapVersion(v)
	return ok
}

// A diskHost counts, delays and fails the requests of a Disk to a real node.
type diskHost struct {
	blockdev.LocalHost
	uncached atomic.Bool // MapVersion never allows a cached map
	flip     atomic.Bool // MapVersion allows it at every second call
	flips    atomic.Uint64
	flushed  atomic.Int32
	reads    atomic.Int32
	fault    func() (before, after error) // of a request: fails it, perhaps when it is done
	hook     func(r request)              // runs before and after each request
}

// A request is one of a Disk's.
type request struct {
	id   sheep.ObjectID
	w    *sheep.Write // nil if it reads
	off  uint32
	done bool // it has been done
}

func (h *diskHost) For(*sheep.Caller) blockdev.Host { return h }

func (h *diskHost) MapVersion(v sheep.VDIID) (uint64, bool) {
	version, ok := h.LocalHost.MapVersion(v)
	if h.flip.Load() {
		n := h.flips.Add(1)
		return version + n/3, ok && n%2 == 0
	}
	return version, ok && !h.uncached.Load()
}

func (h *diskHost) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	h.reads.Add(1)
	return h.request(request{id: ref.ID, off: off}, func() error { return h.LocalHost.Read(ctx, ref, p, off) })
}

func (h *diskHost) Write(ctx context.Context, ref sheep.Ref, w *sheep.Write) error {
	return h.request(request{id: ref.ID, w: w, off: w.Off}, func() error { return h.LocalHost.Write(ctx, ref, w) })
}

func (h *diskHost) Flush(ctx context.Context, v sheep.VDIID) error {
	h.flushed.Add(1)
	return h.LocalHost.Flush(ctx, v)
}

func (h *diskHost) request(r request, do func() error) error {
	if h.hook != nil {
		h.hook(r)
		r.done = true
		defer func() { h.hook(r) }()
	}
	if h.fault == nil {
		return do()
	}
	before, after := h.fault()
	if before != nil {
		return before
	}
	return errors.Join(do(), after)
}

// linger has other goroutines run before and after each request, so that many
// are under way at a time.
func (h *diskHost) linger() {
	h.hook = func(request) {
		for range rand.IntN(40) {
			runtime.Gosched()
		}
	}
}

func (g *gateway) host() *diskHost { return &diskHost{LocalHost: g.local} }

// open opens the head of a name through g.
func (g *gateway) open(name string) (*blockdev.Disk, *diskHost) {
	g.t.Helper()
	h := g.host()
	d, err := blockdev.Open(context.Background(), h, name, "", 0, blockdev.Config{})
	g.try(err)
	return d, h
}
