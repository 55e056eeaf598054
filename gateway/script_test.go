package gateway

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"sync"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/sheeptest"
)

const (
	testVDI sheep.VDIID = 0x7c2b25

	self, other sheep.Incarnation = 1, 2
)

// A script surrounds one gateway, for the states of the cluster log that whole nodes pass
// too quickly. The test sets the owner and the write loss of testVDI. Local and forwarded
// requests both end in store.
type script struct {
	Membership // the methods that no test reaches are nil
	Owners

	gateway *Gateway
	store   *sheeptest.Memory

	mu    sync.Mutex
	index sheep.Generation
	own   cluster.Ownership
	loss  cluster.WriteLoss

	reporting chan struct{} // if not nil, ReportLoss waits until it is closed
	released  error         // what Decref answers
}

func newScript(t *testing.T) *script {
	s := &script{store: sheeptest.NewMemory()}
	s.gateway = New(Parts{Below: sparse{s.store}, Cluster: s, Ownerships: s, Losses: s, Owners: s, Self: self, Log: slog.New(slog.DiscardHandler)})
	var running sync.WaitGroup
	running.Go(func() { _ = s.gateway.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return s
}

// afterOther returns a script whose VDI the other gateway owns and has written.
func afterOther(t *testing.T) *script {
	s := newScript(t)
	s.set(cluster.Ownership{Owner: other})
	if err := s.gateway.Write(t.Context(), testRef(0), &sheep.Write{Create: true}); err != nil {
		t.Fatal(err)
	}
	return s
}

// set logs an ownership. One without a generation gets a new one.
func (s *script) set(now cluster.Ownership) cluster.Ownership {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.index++; now.Owner != 0 {
		now.Node.Addr, now.Generation = netip.AddrPortFrom(netip.IPv6Loopback(), uint16(now.Owner)), cmp.Or(now.Generation, s.index)
	}
	s.gateway.Ownership(testVDI, s.own, now)
	s.own = now
	return now
}

func (s *script) owner() cluster.Ownership {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.own
}

// wantFlush flushes as a client that receives the answer.
func (s *script) wantFlush(t *testing.T, want error) {
	t.Helper()
	err := s.gateway.Flush(t.Context(), testVDI)
	if !errors.Is(err, want) {
		t.Errorf("flush: got %v, want %v", err, want)
	}
	sheep.Acked(err)
}

func (s *script) Own(context.Context, sheep.VDIID) (cluster.Ownership, error) {
	return s.set(cluster.Ownership{Owner: self}), nil
}

func (s *script) HandOver(_ context.Context, _ sheep.VDIID, _ sheep.Generation, to sheep.Incarnation) error {
	s.set(cluster.Ownership{Owner: to, Draining: true})
	return nil
}

func (s *script) Drained(context.Context, sheep.VDIID, sheep.Generation) error {
	own := s.owner()
	own.Draining = false
	s.set(own)
	return nil
}

func (s *script) Undrain(context.Context, sheep.VDIID, sheep.Generation) error {
	return sheep.ErrStaleOwner
}

func (s *script) Disown(context.Context, sheep.VDIID, sheep.Generation) error {
	s.set(cluster.Ownership{})
	return nil
}

func (s *script) PossibleLoss(sheep.VDIID) cluster.WriteLoss {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.loss
}

func (s *script) ReportLoss(context.Context, sheep.VDIID) error {
	if s.reporting != nil {
		<-s.reporting
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.index++
	s.loss = cluster.WriteLoss{Since: uint64(s.index), Unverifiable: true}
	return nil
}

func (s *script) AckLoss(_ context.Context, _ sheep.VDIID, loss cluster.WriteLoss) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.loss == loss {
		s.loss = cluster.WriteLoss{}
	}
	return nil
}

func (s *script) Sync(context.Context) error { return nil }

func (s *script) Lease() error { return nil }

func (s *script) VDI(id sheep.VDIID) (sheep.VDI, bool) { return sheep.VDI{ID: id}, true }

func (s *script) View() *cluster.View {
	storage := sheep.Node{Addr: netip.MustParseAddrPort("[::1]:1"), VNodes: 1}
	return &cluster.View{Status: cluster.OK, Members: []cluster.Member{{Incarnation: self, Node: storage}, {Incarnation: other}}}
}

func (s *script) Read(ctx context.Context, _ sheep.Node, ref sheep.Ref, p []byte, off uint32) error {
	return s.store.Read(ctx, ref, p, off)
}

func (s *script) Write(ctx context.Context, _ sheep.Node, ref sheep.Ref, w *sheep.Write) error {
	return s.store.Write(ctx, ref, w)
}

func (s *script) Remove(ctx context.Context, _ sheep.Node, ref sheep.Ref) error {
	return s.store.Remove(ctx, ref)
}

func (s *script) Upkeep(context.Context, sheep.Node, sheep.Ref, sheep.Upkeep) error { return nil }

func (s *script) Decref(context.Context, sheep.Node, sheep.Ref, uint32, uint32) error {
	return s.released
}

func by(ref sheep.Ref, c sheep.Caller) sheep.Ref {
	ref.Caller = &c
	return ref
}

// A sparse store reserves no space.
type sparse struct{ *sheeptest.Memory }

func (sparse) Dense(context.Context, sheep.Ref) (bool, error) { return false, nil }
