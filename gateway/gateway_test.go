package gateway

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/sheeptest"
)

func TestGatewayIsALink(t *testing.T) {
	t.Run("as the owner", func(t *testing.T) {
		sheeptest.Objects(t, func(t *testing.T) sheep.Objects { return newScript(t).gateway })
	})
	t.Run("forwarding to the owner", func(t *testing.T) {
		sheeptest.Objects(t, func(t *testing.T) sheep.Objects {
			c := newScript(t)
			c.set(cluster.Ownership{Owner: other})
			return c.gateway
		})
	})
}

func testRef(index uint32) sheep.Ref {
	return sheep.Ref{ID: sheep.DataObject(testVDI, index), Policy: sheep.Replicated(1), Size: 1 << 20}
}

func TestCopyOnWriteFillsTheRestFromTheSource(t *testing.T) {
	c := newScript(t)
	g, source, ref := c.gateway, testRef(0), testRef(1)
	want := bytes.Repeat([]byte{3}, int(source.Size))
	if err := g.Write(t.Context(), source, &sheep.Write{Data: want, Create: true}); err != nil {
		t.Fatal(err)
	}
	if err := g.Write(t.Context(), ref, &sheep.Write{Off: 512, Data: []byte("new"), Create: true, From: &source}); err != nil {
		t.Fatal(err)
	}
	copy(want[512:], "new")
	got := make([]byte, len(want))
	if err := g.Read(t.Context(), ref, got, 0); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the copy is wrong (%v)", err)
	}
	missing := testRef(9)
	if err := g.Write(t.Context(), ref, &sheep.Write{Data: []byte("x"), Create: true, From: &missing}); !errors.Is(err, sheep.ErrNoObject) {
		t.Errorf("got %v, want %v", err, sheep.ErrNoObject)
	}
}

func TestAPossibleLossIsReportedUnlessTheOwnerKnowsBetter(t *testing.T) {
	for _, tt := range []struct {
		name  string
		loss  cluster.WriteLoss
		fan   error
		want  error
		after uint64 // Since of the loss that is left
	}{
		{"the owner has lost nothing", cluster.WriteLoss{Since: 9}, nil, nil, 0},
		{"the owner has lost something", cluster.WriteLoss{Since: 9}, &sheep.LostWritesError{Forget: func() {}}, sheep.ErrLostWrites, 0},
		{"nobody knows", cluster.WriteLoss{Since: 9, Unverifiable: true}, nil, sheep.ErrLostWrites, 0},
		{"a flush that did not get through says nothing", cluster.WriteLoss{Since: 9, Unverifiable: true}, sheep.ErrNetwork, sheep.ErrNetwork, 9},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newScript(t)
				c.loss = tt.loss
				c.store.Fail = func(op string, _ sheep.ObjectID) error { return tt.fan }
				c.wantFlush(t, tt.want)
				synctest.Wait()
				if c.loss.Since != tt.after {
					t.Errorf("left with %+v, want since %d", c.loss, tt.after)
				}
			})
		})
	}
}

// TestWhatIsFoundLostDuringAFlushIsReported has another flush find losses and tell the log, which
// nothing but the log knows of from then on.
func TestWhatIsFoundLostDuringAFlushIsReported(t *testing.T) {
	for _, before := range []cluster.WriteLoss{{}, {Since: 9}} {
		synctest.Test(t, func(t *testing.T) {
			c := newScript(t)
			c.loss = before
			c.store.Fail = func(string, sheep.ObjectID) error {
				c.store.Fail = nil
				return c.ReportLoss(t.Context(), testVDI)
			}
			c.wantFlush(t, sheep.ErrLostWrites)
			synctest.Wait()
			if !c.loss.Unverifiable {
				t.Errorf("after a loss since %d: left with %+v", before.Since, c.loss)
			}
		})
	}
}

func TestWhatIsOwnedIsFlushedWhenANodeHasLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newScript(t)
		if err := c.gateway.Write(t.Context(), testRef(0), &sheep.Write{Create: true}); err != nil {
			t.Fatal(err)
		}
		c.gateway.Ownership(testVDI+1, cluster.Ownership{}, cluster.Ownership{Owner: other})
		c.gateway.FlushAfterDeparture()
		synctest.Wait()
		if n := c.store.Flushes(testVDI); n != 1 || c.store.Flushes(testVDI+1) != 0 {
			t.Errorf("got %d flushes, want the owner's", n)
		}
		c.store.Fail = func(string, sheep.ObjectID) error { return sheep.ErrLostWrites }
		c.gateway.FlushAfterDeparture()
		synctest.Wait()
		c.store.Fail = nil
		for _, want := range []error{sheep.ErrLostWrites, nil} {
			c.wantFlush(t, want)
			synctest.Wait()
		}
	})
}

// TestNoFlushSucceedsBeforeTheLogKnowsOfALoss: what was found to be lost by a flush
// that nobody waits for is told by the flushes of clients, while the log is being told
// and afterwards.
func TestNoFlushSucceedsBeforeTheLogKnowsOfALoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newScript(t)
		if err := c.gateway.Write(t.Context(), testRef(0), &sheep.Write{Create: true}); err != nil {
			t.Fatal(err)
		}
		lost := true
		c.store.Fail = func(string, sheep.ObjectID) error {
			if lost {
				return &sheep.LostWritesError{Why: "test", Forget: func() { lost = false }}
			}
			return nil
		}
		c.reporting = make(chan struct{})
		c.gateway.FlushAfterDeparture()
		synctest.Wait()
		time.AfterFunc(time.Second, func() { close(c.reporting) })
		if err := c.gateway.Flush(t.Context(), testVDI); !errors.Is(err, sheep.ErrLostWrites) {
			t.Errorf("a flush while the log is told: %v", err)
		}
		synctest.Wait()
		for _, want := range []error{sheep.ErrLostWrites, nil} {
			c.wantFlush(t, want)
			synctest.Wait()
		}
	})
}

func TestAGatewayThatLeavesGivesUpWhatItHasFlushed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newScript(t)
		write := func() {
			if err := c.gateway.Write(t.Context(), testRef(0), &sheep.Write{Create: true}); err != nil {
				t.Fatal(err)
			}
		}
		write()
		if err := c.gateway.FlushOwned(t.Context()); err != nil {
			t.Fatal(err)
		}
		if own := c.owner(); own.Owner != 0 || c.store.Flushes(testVDI) != 1 {
			t.Errorf("owner %v after %d flushes, want none after 1", own, c.store.Flushes(testVDI))
		}
		write()
		c.store.Fail = func(string, sheep.ObjectID) error { return sheep.ErrLostWrites }
		if err := c.gateway.FlushOwned(t.Context()); !errors.Is(err, sheep.ErrLostWrites) {
			t.Errorf("got %v, want %v", err, sheep.ErrLostWrites)
		}
		if own := c.owner(); own.Owner != 1 || !c.loss.Unverifiable {
			t.Errorf("owner %v, loss %+v; want the next client told", own, c.loss)
		}
	})
}

func TestAPlanWaitsForWhatIsInFlightAndHoldsTheRest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newScript(t)
		g, ref := c.gateway, testRef(0)
		if err := g.Write(t.Context(), ref, &sheep.Write{Create: true}); err != nil {
			t.Fatal(err)
		}
		hold := make(chan struct{})
		c.store.Fail = func(op string, _ sheep.ObjectID) error {
			if op == "write" {
				<-hold
			}
			return nil
		}
		var wg sync.WaitGroup
		wg.Go(func() { _ = g.Write(t.Context(), ref, &sheep.Write{Data: []byte("in flight")}) })
		synctest.Wait()
		frozen := c.set(cluster.Ownership{Owner: self, Draining: true, Plan: true})
		var late atomic.Bool
		wg.Go(func() {
			_ = g.Write(t.Context(), ref, &sheep.Write{Data: []byte("late")})
			late.Store(true)
		})
		time.Sleep(time.Second)
		if !c.owner().Draining {
			t.Error("drained with a write in flight")
		}
		close(hold)
		time.Sleep(time.Second)
		if c.owner().Draining || late.Load() {
			t.Errorf("draining %v, late write done %v; want neither", c.owner().Draining, late.Load())
		}
		plan := sheep.Caller{Grant: grant{vdi: testVDI, generation: frozen.Generation}}
		if err := g.Write(t.Context(), by(ref, plan), &sheep.Write{Off: 64, Data: []byte("plan")}); err != nil {
			t.Errorf("the plan's own write: %v", err)
		}
		c.set(cluster.Ownership{})
		wg.Wait()
		if !late.Load() {
			t.Error("the late write has not been done after the plan")
		}
	})
}

// A client that loses its gateway sends what was not answered to another one, and
// newer things after it.
func TestAWriteThatWaitsEndsWithItsClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newScript(t)
		g, ref := c.gateway, testRef(0)
		if err := g.Write(t.Context(), ref, &sheep.Write{Create: true, Data: []byte("old")}); err != nil {
			t.Fatal(err)
		}
		c.set(cluster.Ownership{Owner: self, Draining: true, Plan: true})
		client, leave := context.WithCancelCause(t.Context())
		gone := errors.New("the client has gone")
		done := make(chan error, 1)
		go func() {
			done <- g.Write(t.Context(), by(ref, sheep.Caller{Present: client}), &sheep.Write{Data: []byte("new")})
		}()
		synctest.Wait()
		leave(gone)
		if err := <-done; !errors.Is(err, gone) {
			t.Errorf("got %v, want %v", err, gone)
		}
		c.set(cluster.Ownership{})
		synctest.Wait()
		got := make([]byte, 3)
		if err := g.Read(t.Context(), ref, got, 0); err != nil || string(got) != "old" {
			t.Errorf("read %q, %v; want what was there before", got, err)
		}
	})
}

func TestAWriteThatHasBegunOutlivesItsClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newScript(t)
		g, ref := c.gateway, testRef(0)
		if err := g.Write(t.Context(), ref, &sheep.Write{Create: true}); err != nil {
			t.Fatal(err)
		}
		client, leave := context.WithCancel(t.Context())
		c.store.Fail = func(op string, _ sheep.ObjectID) error {
			if op == "write" {
				leave()
			}
			return nil
		}
		if err := g.Write(t.Context(), by(ref, sheep.Caller{Present: client}), &sheep.Write{Data: []byte("new")}); err != nil {
			t.Error(err)
		}
	})
}

func TestAForwardedWriteDoesNotWaitAtTheOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newScript(t)
		if err := c.gateway.Write(t.Context(), testRef(0), &sheep.Write{Create: true}); err != nil {
			t.Fatal(err)
		}
		c.set(cluster.Ownership{Owner: self, Draining: true, Plan: true})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		begin, ref := time.Now(), by(testRef(0), sheep.Caller{From: other})
		for name, err := range map[string]error{
			"overwrite": c.gateway.Owned(other).Write(ctx, ref, &sheep.Write{Data: []byte("new")}),
			"creation":  c.gateway.Exclusive(ctx, ref, func(*sheep.Caller, sheep.Objects) error { return nil }),
		} {
			if !errors.Is(err, sheep.ErrNotOwner) || time.Since(begin) != 0 {
				t.Errorf("%s: got %v after %v, want %v at once", name, err, time.Since(begin), sheep.ErrNotOwner)
			}
		}
	})
}

func TestOnlyAReleaseWithoutAnAnswerIsUncertain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newScript(t)
		c.set(cluster.Ownership{Owner: other})
		for answer, want := range map[error]bool{sheep.ErrNotOwner: false, sheep.ErrNetwork: true} {
			c.released = answer
			if got, err := c.gateway.ForwardDecref(t.Context(), testRef(0), 1, 0); got != want || !errors.Is(err, sheep.ErrNotOwner) {
				t.Errorf("after %q: got %v, %v; want %v and another attempt", answer, got, err, want)
			}
		}
	})
}

func TestInsideExclusiveTheSameVDIIsAdmitted(t *testing.T) {
	c := newScript(t)
	g, inode := c.gateway, sheep.Ref{ID: sheep.InodeObject(testVDI), Policy: sheep.Replicated(1), Size: sheep.InodeSize}
	err := g.Exclusive(t.Context(), inode, func(part *sheep.Caller, below sheep.Objects) error {
		if err := below.Write(t.Context(), inode, &sheep.Write{Create: true}); err != nil {
			return err
		}
		return g.Write(t.Context(), by(testRef(0), *part), &sheep.Write{Create: true})
	})
	if err != nil {
		t.Fatal(err)
	}
	if got := len(c.store.IDs()); got != 2 {
		t.Errorf("got %d objects, want 2", got)
	}
}

func TestExclusiveElsewhereRunsNothing(t *testing.T) {
	c := newScript(t)
	c.set(cluster.Ownership{Owner: other})
	ran := false
	err := c.gateway.Exclusive(t.Context(), testRef(0), func(*sheep.Caller, sheep.Objects) error {
		ran = true
		return nil
	})
	if _, ok := errors.AsType[*sheep.NotOwnerError](err); !ok || ran {
		t.Errorf("got %v, ran %v; want a NotOwnerError and nothing run", err, ran)
	}
}

// TestOwnsIsTheRightToRemember asks the gateway whether it may answer from what it
// remembers of a VDI.
func TestOwnsIsTheRightToRemember(t *testing.T) {
	c := newScript(t)
	vid := testRef(0).ID.VDI()
	owns := func(when string, want sheep.Generation) {
		t.Helper()
		if got := c.gateway.Owns(vid); got != want {
			t.Errorf("%s: got generation %d, want %d", when, got, want)
		}
	}
	c.set(cluster.Ownership{Owner: other})
	owns("another gateway has written", 0)
	c.set(cluster.Ownership{})
	owns("nobody has written", 0)
	if err := c.gateway.Write(t.Context(), testRef(0), &sheep.Write{Create: true}); err != nil {
		t.Fatal(err)
	}
	own := c.owner()
	owns("it has written", own.Generation)
	frozen := own
	frozen.Plan = true
	c.set(frozen)
	owns("a plan writes the inode", 0)
	c.set(own)

	c.store.Fail = func(op string, id sheep.ObjectID) error {
		if op == "flush" {
			owns("it gives the VDI up", 0)
		}
		return nil
	}
	if err := c.gateway.Write(t.Context(), testRef(7), &sheep.Write{Create: true}); err != nil {
		t.Fatal(err)
	}
	if err := c.gateway.FlushOwned(t.Context()); err != nil {
		t.Fatal(err)
	}
	owns("nobody owns it any more", 0)
}

func TestADrainReportsItsLossToTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newScript(t)
		c.set(cluster.Ownership{Owner: self})
		c.store.Fail = func(string, sheep.ObjectID) error { return sheep.ErrLostWrites }
		c.set(cluster.Ownership{Owner: other, Draining: true})
		synctest.Wait()
		if c.owner().Draining || !c.loss.Unverifiable {
			t.Errorf("got owner %v and loss %+v, want a finished drain and a loss", c.owner(), c.loss)
		}
	})
}

// The owner cannot tell whether its answer to another gateway reaches the client.
func TestAForwardedFlushLeavesItsLossInTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newScript(t)
		c.set(cluster.Ownership{Owner: self})
		c.loss = cluster.WriteLoss{Since: 9, Unverifiable: true}
		if err := c.gateway.Owned(other).Flush(t.Context(), testVDI); !errors.Is(err, sheep.ErrLostWrites) {
			t.Errorf("got %v, want %v", err, sheep.ErrLostWrites)
		}
		for _, want := range []error{sheep.ErrLostWrites, nil} {
			synctest.Wait()
			c.wantFlush(t, want)
		}
	})
}

func TestAnOwnerThatEndsIsAskedAgain(t *testing.T) {
	for _, end := range []error{sheep.ErrKilled, sheep.ErrShutdown, sheep.ErrCluster, sheep.ErrStaleOwner, &sheep.StaleEpochError{Current: 4}} {
		synctest.Test(t, func(t *testing.T) {
			c := afterOther(t)
			c.store.Fail = func(string, sheep.ObjectID) error {
				c.store.Fail = nil
				return end
			}
			if err := c.gateway.Write(t.Context(), testRef(0), &sheep.Write{Data: []byte("x")}); err != nil || c.store.Fail != nil {
				t.Errorf("after %v: got %v", end, err)
			}
		})
	}
}

// knowsAnOwner is a holder that refuses reads past the owner.
type knowsAnOwner struct{ Below }

func (h knowsAnOwner) Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error {
	if ref.Unowned {
		return sheep.ErrStaleOwner
	}
	return h.Below.Read(ctx, ref, p, off)
}

func TestAGatewayBehindTheLogWaitsForIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, begin := afterOther(t), time.Now()
		c.gateway.below = knowsAnOwner{c.store}
		c.set(cluster.Ownership{})
		time.AfterFunc(time.Second, func() { c.set(cluster.Ownership{Owner: other}) })
		if err := c.gateway.Read(t.Context(), testRef(0), make([]byte, 1), 0); err != nil || time.Since(begin) != time.Second {
			t.Errorf("got %v after %v, want success when the gateway has heard of the owner", err, time.Since(begin))
		}
	})
}
