package gateway

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

// slowOwners forward to gateway 1, and what gateway 3 forwards waits on its way while
// there is a cut.
type slowOwners struct {
	member
	cut *chan struct{}
}

func (s slowOwners) wait(ctx context.Context) error {
	if *s.cut != nil {
		select {
		case <-*s.cut:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

func (s slowOwners) Write(ctx context.Context, owner sheep.Node, ref sheep.Ref, w *sheep.Write) error {
	if err := s.wait(ctx); err != nil {
		return err
	}
	return s.member.Write(ctx, owner, ref, w)
}

func (s slowOwners) Visit(ctx context.Context, owner sheep.Node, vdi sheep.VDIID) error {
	if err := s.wait(ctx); err != nil {
		return err
	}
	return s.member.Visit(ctx, owner, vdi)
}

// A lateTest is a disk that gateway 1 owns, with clients of three gateways. What
// gateway 3 forwards can be held up.
type lateTest struct {
	*testCluster
	cut chan struct{}
}

func newLateTest(t *testing.T) *lateTest {
	l := &lateTest{testCluster: newTestCluster(t, 3)}
	m := member{c: l.testCluster, inc: 3}
	l.gateways[2].owners = slowOwners{m, &l.cut}
	l.settle = func(ctx context.Context, inc sheep.Incarnation) error {
		if inc == 3 {
			return slowOwners{m, &l.cut}.wait(ctx)
		}
		return nil
	}
	if err := l.client(t, 0).write('0', &sheep.Write{Create: true}); err != nil {
		t.Fatal(err)
	}
	return l
}

// A client uses one gateway through one connection.
type client struct {
	g      *Gateway
	ctx    context.Context
	caller sheep.Caller
}

func (l *lateTest) client(t *testing.T, gateway int) client {
	return client{l.gateways[gateway], t.Context(), sheep.NewCaller(sheep.Client{Kind: "test"})}
}

// write writes a version of the first byte of the object.
func (c client) write(version byte, w *sheep.Write) error {
	if w == nil {
		w = new(sheep.Write)
	}
	w.Data = []byte{version}
	c.caller.Origin.Arrived = time.Now()
	return c.g.Write(c.ctx, by(testRef(0), c.caller), w)
}

// holds checks which version the object has.
func (l *lateTest) holds(t *testing.T, want byte) {
	t.Helper()
	p := make([]byte, 1)
	if err := l.store.Read(t.Context(), testRef(0), p, 0); err != nil || p[0] != want {
		t.Errorf("got version %c (%v), want %c", p[0], err, want)
	}
}

// A write that is under way for longer than a client waits is refused if another
// gateway has been used meanwhile, and only then.
func TestALateChangeIsRefusedIfItMayHaveBeenGivenUp(t *testing.T) {
	for _, tt := range []struct {
		name    string
		pause   time.Duration // until another client writes
		fresh   bool          // it is new
		others  bool          // it writes at all
		refused bool
	}{
		{"nobody else has written", 2 * time.Second, false, false, false},
		{"a client has gone on elsewhere", 1100 * time.Millisecond, false, true, true},
		{"another client was quicker than any gives up", 500 * time.Millisecond, false, true, false},
		{"a client has come back at once on a new connection", 100 * time.Millisecond, true, true, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLateTest(t)
				first, second := l.client(t, 2), l.client(t, 1)
				for _, c := range []client{first, second} {
					if err := c.write('1', nil); err != nil {
						t.Fatal(err)
					}
				}
				l.cut = make(chan struct{})
				outcome := make(chan error, 1)
				go func() { outcome <- first.write('2', nil) }()
				for range 10 {
					time.Sleep(tt.pause / 10)
					if !tt.fresh && tt.others { // its connection is in use all the time
						if err := second.g.Write(second.ctx, by(testRef(1), second.caller), &sheep.Write{Data: []byte{1}, Create: true}); err != nil {
							t.Fatal(err)
						}
					}
				}
				if tt.fresh {
					second = l.client(t, 1)
				}
				if tt.others {
					if err := second.write('3', nil); err != nil {
						t.Fatal(err)
					}
				}
				close(l.cut)
				err := <-outcome
				if errors.Is(err, sheep.ErrOvertaken) != tt.refused || !tt.refused && err != nil {
					t.Errorf("the late write: %v", err)
				}
				if tt.refused {
					l.holds(t, '3')
				} else {
					l.holds(t, '2')
				}
				l.cut = nil
				if err := first.write('4', nil); err != nil {
					t.Errorf("the next write the same way: %v", err)
				}
				l.holds(t, '4')
			})
		})
	}
}

// Who is new waits for what others have under way, and none of it is refused.
func TestANewClientWaitsForTheOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLateTest(t)
		l.settle = nil // all gateways answer
		first := l.client(t, 2)
		if err := first.write('1', nil); err != nil {
			t.Fatal(err)
		}
		l.cut = make(chan struct{})
		outcome := make(chan error, 1)
		go func() { outcome <- first.write('2', nil) }()
		synctest.Wait()
		time.AfterFunc(300*time.Millisecond, func() { close(l.cut) })
		begin := time.Now()
		if err := l.client(t, 0).write('3', nil); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(begin); took != 300*time.Millisecond {
			t.Errorf("it waited %v", took)
		}
		if err := <-outcome; err != nil {
			t.Errorf("the write before: %v", err)
		}
		l.holds(t, '3')
	})
}

// An owner that dies takes along what it knew; the copies know when it wrote last.
func TestANewOwnerTakesWhatNothingHasOvertaken(t *testing.T) {
	for _, tt := range []struct {
		name  string
		wrote time.Duration // the owner before, after the change had arrived elsewhere
		want  error
	}{
		{"the owner died at once", 10 * time.Millisecond, nil},
		{"the owner has served others for long", 3 * time.Second, sheep.ErrOvertaken},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLateTest(t)
				arrived := time.Now()
				l.changed = arrived.Add(tt.wrote)
				time.Sleep(15 * time.Second)
				l.set(0x7c2b25, func(cluster.Ownership, sheep.Generation) (cluster.Ownership, bool) { return cluster.Ownership{}, true })
				write := func(arrived time.Time) error {
					ref := by(testRef(0), sheep.Caller{Origin: sheep.Origin{Arrived: arrived}})
					return l.gateways[2].Write(t.Context(), ref, &sheep.Write{Data: []byte{'1'}})
				}
				if err := write(arrived); !errors.Is(err, tt.want) {
					t.Errorf("got %v, want %v", err, tt.want)
				}
				if err := write(time.Now()); err != nil {
					t.Errorf("a new change: %v", err)
				}
			})
		})
	}
}

// TestWhatANewOwnerAsksAboutIsNotDoneLast has a client repeat a change over another
// connection, and go on, while the new owner still asks whether the first may be done.
func TestWhatANewOwnerAsksAboutIsNotDoneLast(t *testing.T) {
	for _, tt := range []struct {
		name string
		ends bool // this node learns that the first connection has ended
	}{{"the first connection has ended", true}, {"nobody knows of its end", false}} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLateTest(t)
				arrived := time.Now()
				time.Sleep(15 * time.Second) // in which the owner is dead
				l.set(0x7c2b25, func(cluster.Ownership, sheep.Generation) (cluster.Ownership, bool) { return cluster.Ownership{}, true })
				l.answers = make(chan struct{})
				caller, leave := context.WithCancel(t.Context())
				defer leave()
				late := make(chan error, 1)
				go func() {
					ref := by(testRef(0), sheep.Caller{Present: caller, Origin: sheep.Origin{Arrived: arrived}})
					late <- l.gateways[2].Write(t.Context(), ref, &sheep.Write{Data: []byte{'1'}})
				}()
				synctest.Wait()
				if tt.ends {
					leave()
				}
				time.AfterFunc(500*time.Millisecond, func() { close(l.answers) })
				again := l.client(t, 2)
				for _, version := range []byte{'1', '2'} {
					if err := again.write(version, nil); err != nil {
						t.Fatal(err)
					}
					time.Sleep(time.Millisecond) // as long as the network takes, at least
				}
				if err := <-late; errors.Is(err, context.Canceled) != tt.ends {
					t.Errorf("the first change: %v", err)
				}
				l.holds(t, '2')
			})
		})
	}
}
