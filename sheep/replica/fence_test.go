package replica

import (
	"context"
	"errors"
	"math"
	"testing"

	"sheepdog/sheep"
)

// A log is what a node has yet to apply of the cluster's.
type log struct {
	r       *Replica
	granted sheep.Generation // of VDI 5
}

func (l *log) WaitEpoch(context.Context, sheep.Epoch) error { return nil }

func (l *log) Sync(context.Context) error {
	l.r.Fence(5, l.granted)
	return nil
}

func nothing() error { return nil }

func TestTryAdmitLeavesUndecidedWhatIsAheadOfTheNode(t *testing.T) {
	r := New(nil, 1, nil)
	r.Install(3)
	r.Fence(5, 7)
	for _, tt := range []struct {
		epoch        sheep.Epoch
		generation   sheep.Generation
		decided, ran bool
	}{
		{3, 7, true, true},
		{2, 7, true, false},
		{3, 6, true, false},
		{4, 7, false, false},
		{3, 8, false, false},
	} {
		ran := false
		ref := sheep.Ref{ID: sheep.DataObject(5, 0), Epoch: tt.epoch, Generation: tt.generation}
		decided, err := r.TryAdmit(t.Context(), ref, func() error { ran = true; return nil })
		if refused := tt.decided && !tt.ran; decided != tt.decided || ran != tt.ran || (err != nil) != refused {
			t.Errorf("got decided %v, ran %v, error %v; want %+v", decided, ran, err, tt)
		}
	}
}

func TestOnlyTheNewestOwnerWrites(t *testing.T) {
	l := &log{granted: 7}
	l.r = New(nil, 1, l)
	write := func(g sheep.Generation) error {
		return l.r.Admit(t.Context(), sheep.Ref{ID: sheep.DataObject(5, 0), Generation: g}, nothing)
	}
	for _, tt := range []struct {
		name       string
		generation sheep.Generation
		want       error
	}{
		{"an owner of which this node has yet to hear", 7, nil},
		{"the one before", 6, sheep.ErrStaleOwner},
		{"one that the log has never granted", math.MaxUint64, sheep.ErrStaleOwner},
		{"the owner, after that", 7, nil},
		{"a read", 0, nil},
	} {
		if err := write(tt.generation); !errors.Is(err, tt.want) {
			t.Errorf("%s: got %v, want %v", tt.name, err, tt.want)
		}
	}
}

// TestAnUnownedReadIsRefusedWhileThereIsAnOwner has reads come from gateways that have
// not heard of an owner, before, during and after its ownership.
func TestAnUnownedReadIsRefusedWhileThereIsAnOwner(t *testing.T) {
	r := &Replica{epoch: 3}
	const vdi = 7
	read := sheep.Ref{ID: sheep.DataObject(vdi, 0), Epoch: 3, Unowned: true}
	expect := func(when string, want error) {
		t.Helper()
		if err := r.Admit(t.Context(), read, nothing); !errors.Is(err, want) || want == nil && err != nil {
			t.Errorf("%s: %v, want %v", when, err, want)
		}
	}
	expect("nobody has written", nil)
	r.Fence(vdi, 10)
	expect("the log has an owner", sheep.ErrStaleOwner)
	r.Free(vdi, 10)
	expect("it has left", nil)
	r.Fence(vdi, 20) // before any write of the next one is admitted
	expect("there is another", sheep.ErrStaleOwner)
	r.Free(vdi, 15)
	expect("one before it has left", sheep.ErrStaleOwner)
	r.Free(vdi, 20)
	expect("that has left, too", nil)
}

// TestAnEpochThatIsKnownButNotServedIsRefused has a late request meet a node that has joined
// a waiting cluster.
func TestAnEpochThatIsKnownButNotServedIsRefused(t *testing.T) {
	r := New(nil, 1, new(log))
	if err := r.Admit(t.Context(), sheep.Ref{Epoch: 6}, nothing); !errors.Is(err, sheep.ErrWaitForJoin) {
		t.Errorf("got %v, want %v", err, sheep.ErrWaitForJoin)
	}
}
