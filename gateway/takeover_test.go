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

// afterOther returns a script whose VDI the other gateway owns and has written.
func afterOther(t *testing.T) *script {
	s := newScript(t)
	s.set(cluster.Ownership{Owner: other})
	if err := s.gateway.Write(t.Context(), testRef(0), &sheep.Write{Create: true}); err != nil {
		t.Fatal(err)
	}
	return s
}

// A new owner asks the holders when the dead one wrote last.
func TestANewOwnerTakesWhatNothingHasOvertaken(t *testing.T) {
	for _, tt := range []struct {
		name    string
		wrote   time.Duration // the owner before, after the change had arrived elsewhere
		silent  bool          // the holders do not answer
		mapWait time.Duration
		want    error
	}{
		{name: "the owner died at once", wrote: 10 * time.Millisecond},
		{name: "the owner has served others for long", wrote: 3 * time.Second, want: sheep.ErrOvertaken},
		{name: "nobody knows", silent: true, want: sheep.ErrOvertaken},
		{name: "the client wrote during the wait for the map", wrote: 3 * time.Second, mapWait: 15 * time.Second},
		{name: "nobody knows after the wait for the map", silent: true, mapWait: 15 * time.Second},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := afterOther(t)
				arrived := time.Now()
				l.changed, l.silent = arrived.Add(tt.wrote), tt.silent
				time.Sleep(15 * time.Second)
				l.set(cluster.Ownership{})
				write := func(arrived time.Time) error {
					ref := by(testRef(0), sheep.Caller{Origin: sheep.Origin{Arrived: arrived, MapWait: tt.mapWait}})
					return l.gateway.Write(t.Context(), ref, &sheep.Write{Data: []byte{'1'}})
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
				l := afterOther(t)
				arrived := time.Now()
				time.Sleep(15 * time.Second) // in which the owner is dead
				l.set(cluster.Ownership{})
				l.answers = make(chan struct{})
				caller, leave := context.WithCancel(t.Context())
				defer leave()
				late := make(chan error, 1)
				go func() {
					ref := by(testRef(0), sheep.Caller{Present: caller, Origin: sheep.Origin{Arrived: arrived}})
					late <- l.gateway.Write(t.Context(), ref, &sheep.Write{Data: []byte{'1'}})
				}()
				synctest.Wait()
				if tt.ends {
					leave()
				}
				time.AfterFunc(500*time.Millisecond, func() { close(l.answers) })
				for _, version := range []byte{'1', '2'} {
					if err := l.gateway.Write(t.Context(), testRef(0), &sheep.Write{Data: []byte{version}}); err != nil {
						t.Fatal(err)
					}
					time.Sleep(time.Millisecond) // as long as the network takes, at least
				}
				if err := <-late; errors.Is(err, context.Canceled) != tt.ends {
					t.Errorf("the first change: %v", err)
				}
				got := make([]byte, 1)
				if err := l.store.Read(t.Context(), testRef(0), got, 0); err != nil || got[0] != '2' {
					t.Errorf("got %q, %v; want the last write", got, err)
				}
			})
		})
	}
}
