package replica

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"sheepdog/sheep"
	"sheepdog/sheep/replica/copies"
	"sheepdog/sheep/store"
	"sheepdog/sheep/store/vfs/vfstest"
)

// A neighbour has the objects of VDI 5, and no other.
type neighbour struct {
	Verifier
	store *store.Store
}

func (n neighbour) Verify(ctx context.Context, ref sheep.Ref) error {
	if ref.ID.VDI() != 5 {
		return fmt.Errorf("%w: no node has a copy of object %v that can be read", sheep.ErrIO, ref.ID)
	}
	return n.store.Install(ctx, store.Copy{ID: ref.ID, Size: 1 << 20, Epoch: ref.Epoch}, func(io.WriterAt) error { return nil })
}

func (neighbour) Intact(sheep.ObjectID) bool { return false }

func (neighbour) Unflushed(_ context.Context, _ sheep.Epoch, ids []sheep.ObjectID) []sheep.ObjectID {
	return ids
}

// TestABadObjectFailsNoFlushOfAnotherVDI has syncs of two disks' objects fail. Only one of
// them has another copy.
func TestABadObjectFailsNoFlushOfAnotherVDI(t *testing.T) {
	var failing atomic.Bool
	disk := vfstest.Hooked(vfstest.NewMemory(1<<40), func(op vfstest.Op, name string) error {
		if failing.Load() && (op == vfstest.OpSync || op == vfstest.OpDataSync) && strings.HasPrefix(name, "obj/") {
			return syscall.EIO
		}
		return nil
	})
	st, err := store.Open("", store.Config{SegmentSize: 256 << 10, Segments: 2, Reserve: 1, FS: disk})
	if err != nil {
		t.Fatal(err)
	}
	defer st.Close(false)
	r := New(st, 1, new(log))
	tracker := copies.NewTracker(copies.Hooks{
		Holds: func(sheep.ObjectID, sheep.Epoch) bool { return true },
		Bad:   func(sheep.ObjectID) {},
	}, 0, nil)
	tracker.NewView(1, func() bool { return false })
	if err := tracker.MarkComplete(1); err != nil {
		t.Fatal(err)
	}
	r.Serve(tracker, neighbour{store: st}, func(err error) { t.Errorf("the store has failed: %v", err) })
	r.Install(1)
	for _, vdi := range []sheep.VDIID{5, 6} {
		for _, w := range []sheep.Write{{Create: true}, {Data: make([]byte, 100<<10)}} {
			commit, err := st.Write(sheep.DataObject(vdi, 0), 1<<20, 1, &w)
			if err == nil {
				err = commit.Wait(t.Context())
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		failing.Store(true)
		if err := st.Flush(t.Context(), vdi); !errors.Is(err, sheep.ErrIO) {
			t.Fatalf("flush of VDI %v: %v, want %v", vdi, err, sheep.ErrIO)
		}
		failing.Store(false)
	}
	if _, err := r.Flush(t.Context(), sheep.Flush{Epoch: 1, VDI: 5}); err != nil {
		t.Errorf("flush of the disk whose object has another copy: %v", err)
	}
	if _, err := r.Flush(t.Context(), sheep.Flush{Epoch: 1, VDI: 6}); err == nil {
		t.Error("flush of the disk whose object has none succeeds")
	}
}

// A verifier is a Verifier whose Verify is a function.
type verifier struct {
	neighbour
	verify func(context.Context, sheep.ObjectID) error
}

func (v verifier) Verify(ctx context.Context, ref sheep.Ref) error { return v.verify(ctx, ref.ID) }

// Recovery stops the node if the store answers a fetch with sheep.ErrIO.
func TestAnObjectWithoutACopyFailsNoFetchOfAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fetched, lost := sheep.DataObject(5, 0), sheep.DataObject(5, 1)
		fetching, stored := make(chan struct{}), make(chan struct{})
		r := New(nil, 1, new(log))
		r.Serve(copies.NewTracker(copies.Hooks{}, 0, nil), verifier{verify: func(ctx context.Context, id sheep.ObjectID) error {
			if id == lost {
				<-fetching
				return sheep.ErrIO
			}
			close(fetching)
			if <-stored; ctx.Err() != nil {
				t.Errorf("the fetch ends with: %v", context.Cause(ctx))
			}
			return nil
		}}, nil)
		result := make(chan error)
		go func() { result <- r.verifyAll(t.Context(), 1, []sheep.ObjectID{fetched, lost}) }()
		synctest.Wait()
		close(stored)
		if err := <-result; !errors.Is(err, sheep.ErrIO) {
			t.Errorf("got %v, want %v", err, sheep.ErrIO)
		}
	})
}
