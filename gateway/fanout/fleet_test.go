package fanout_test

import (
	"bytes"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/gateway/fanout"
	"sheepdog/sheep"
	"sheepdog/sheep/node"
	"sheepdog/sheep/node/nodetest"
	"sheepdog/sheep/rpc/proto"
)

const vid = sheep.VDIID(7)

var ref = sheep.Ref{ID: sheep.DataObject(vid, 1), Policy: sheep.Replicated(3), Size: 4 << 10, Generation: 5}

// A fleet is real storage nodes and a gateway that stores nothing. Tests call the fan-out
// of that gateway, and can hold or fail what it sends.
type fleet struct {
	*nodetest.Cluster
	Fanout *fanout.Fanout

	t       *testing.T
	gateway *nodetest.Machine
	nodes   []*storage
	mu      sync.Mutex // guards the fields of each storage
}

// A storage is a node, with the faults that the gateway meets there and the requests it sent.
type storage struct {
	*nodetest.Machine
	node sheep.Node

	fail       error          // answers every request
	failWrites error          // answers every write
	failing    sheep.ObjectID // if not 0, failWrites concerns only this object
	stale      bool           // requests with sheep.StaleReject are rejected
	hold       chan struct{}  // if not nil, writes and flushes wait for it
	holdReads  chan struct{}  // if not nil, reads wait for it

	writes                []sheep.Ref
	reads, keeps, flushes int
	scope                 int // objects that the last flush has named
}

// newFleet returns n storage nodes in their first epoch.
func newFleet(t *testing.T, n int, options ...func(*node.Config)) *fleet {
	f := &fleet{Cluster: nodetest.New(t, n+1, append(options, nodetest.GatewayAt(n))...), t: t}
	f.gateway = f.Machines[n]
	f.Fanout = f.gateway.Parts().Fanout
	for _, m := range f.Machines[:n] {
		f.nodes = append(f.nodes, &storage{Machine: m})
	}
	f.Intercept(f.intercept)
	f.Format(3)
	f.addVDI()
	for i, s := range f.nodes {
		s.node = f.View().Nodes[i]
		s.Parts().Replica.Fence(vid, ref.Generation)
	}
	return f
}

func (f *fleet) addVDI() {
	f.must(f.gateway.Parts().Cluster.VDITable().AddVDI(f.t.Context(), 0, sheep.VDI{ID: vid, Name: "disk", Policy: ref.Policy, BlockShift: 12}, true))
}

func (f *fleet) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// withObject stores the object of ref durably, and forgets the requests for that.
func (f *fleet) withObject() *fleet {
	f.must(f.Fanout.Write(f.t.Context(), ref, &sheep.Write{Create: true, Durable: true}))
	for _, s := range f.nodes {
		f.set(s, func(s *storage) { s.writes = nil })
	}
	return f
}

func (f *fleet) intercept(from, to netip.AddrPort, h proto.Header) error {
	if f.At(from) != f.gateway {
		return nil
	}
	hold, err := f.record(f.storage(f.At(to)), h)
	if hold != nil {
		select {
		case <-hold:
		case <-f.t.Context().Done():
		}
	}
	return err
}

// record counts a request to s, and returns the faults that it meets.
func (f *fleet) record(s *storage, h proto.Header) (hold chan struct{}, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	ref, _ := proto.DecodePeerBody(h.Body).Ref(h.Epoch) // only reads and writes need it
	switch h.Op {
	case proto.OpPeerRead:
		s.reads, hold = s.reads+1, s.holdReads
	case proto.OpPeerWrite:
		s.writes, hold = append(s.writes, ref), s.hold
		if s.failWrites != nil && (s.failing == 0 || s.failing == ref.ID) {
			return hold, s.failWrites
		}
	case proto.OpPeerFlush:
		s.flushes, s.scope, hold = s.flushes+1, int(h.Payload()/8), s.hold
	case proto.OpPeerKeep:
		s.keeps++
	case proto.OpPeerRemove:
	default:
		return nil, nil
	}
	if s.stale && ref.OnStale == sheep.StaleReject {
		return hold, sheep.ErrStaleCopy
	}
	return hold, s.fail
}

func (f *fleet) storage(m *nodetest.Machine) *storage { return f.nodes[slices.Index(f.Machines, m)] }

// holders returns the nodes that hold the object of ref in the present epoch.
func (f *fleet) holders() (all []*storage) {
	for _, m := range f.Holders(ref) {
		all = append(all, f.storage(m))
	}
	return all
}

// leave crashes the nodes, and waits for the epoch without them.
func (f *fleet) leave(nodes ...*storage) {
	for _, s := range nodes {
		s.Crash()
	}
	f.View()
}

// restart crashes the nodes, and starts them as new incarnations.
func (f *fleet) restart(nodes ...*storage) {
	f.leave(nodes...)
	for _, s := range nodes {
		s.Start()
		s.Parts().Replica.Fence(vid, ref.Generation)
	}
	f.View()
}

// set reads or changes the fields of s.
func (f *fleet) set(s *storage, change func(s *storage)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change(s)
}

// content returns the node's copy of the object without the zeroes at its end.
func (s *storage) content() string { return string(bytes.TrimRight(s.ReadCopy(ref.ID), "\x00")) }

// deliver advances the simulated clock until every request that nothing holds has its answer.
func deliver() {
	time.Sleep(100 * time.Millisecond)
	synctest.Wait()
}

// create returns the creation of an object with the content.
func create(content string) *sheep.Write { return &sheep.Write{Data: []byte(content), Create: true} }

// A call is a request that runs beside the test.
type call struct {
	done chan struct{}
	err  error
}

// begin runs fn until it ends or all wait.
func begin(fn func() error) *call {
	c := &call{done: make(chan struct{})}
	go func() {
		c.err = fn()
		close(c.done)
	}()
	deliver()
	return c
}

// ended reports whether the call has been answered.
func (c *call) ended() bool {
	select {
	case <-c.done:
		return true
	default:
		return false
	}
}

// wantWaiting fails the test if the call has been answered.
func (c *call) wantWaiting(t *testing.T, why string) {
	t.Helper()
	if c.ended() {
		t.Fatalf("answered (%v), though %s", c.err, why)
	}
}

// wantEnd waits for the call and compares how it ended.
func (c *call) wantEnd(t *testing.T, want error) {
	t.Helper()
	<-c.done
	if !errors.Is(c.err, want) {
		t.Fatalf("got %v, want %v", c.err, want)
	}
}
