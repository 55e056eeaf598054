package fanout_test

import (
	"slices"
	"testing"
	"testing/synctest"

	"sheepdog/sheep"
	"sheepdog/sheep/base/inflight"
)

// asked returns what the write was to do at the node each time that it came there.
func (f *fleet) asked(s *storage) []sheep.OnStale {
	f.mu.Lock()
	defer f.mu.Unlock()
	var all []sheep.OnStale
	for _, ref := range s.writes {
		all = append(all, ref.OnStale)
	}
	return all
}

func TestAStaleHolderMarksARangeDirtyAfterTheOthersHaveIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 3).withObject()
		h := f.holders()
		hold := make(chan struct{})
		f.set(h[0], func(s *storage) { s.hold = hold })
		f.set(h[1], func(s *storage) { s.stale = true })
		c := begin(func() error { return f.Fanout.Write(t.Context(), ref, &sheep.Write{Data: []byte("new")}) })
		c.wantWaiting(t, "a holder has not taken it")
		if got := f.asked(h[1]); !slices.Equal(got, []sheep.OnStale{sheep.StaleReject}) {
			t.Errorf("the stale holder was asked %v while another has not taken the write", got)
		}
		close(hold)
		c.wantEnd(t, nil)
		if got := f.asked(h[1]); !slices.Equal(got, []sheep.OnStale{sheep.StaleReject, sheep.StaleMarkDirty}) {
			t.Errorf("the stale holder was asked %v", got)
		}
		for _, s := range []*storage{h[0], h[2]} {
			if got := f.asked(s); !slices.Equal(got, []sheep.OnStale{sheep.StaleReject}) || s.content() != "new" {
				t.Errorf("%v was asked %v and has %q", s.node, got, s.content())
			}
		}
	})
}

// With fewer than two full copies a write waits until those who lack the object
// have fetched it.
func TestAWriteIsNeverOnOneNodeOnly(t *testing.T) {
	for _, copies := range []uint8{2, 3} {
		synctest.Test(t, func(t *testing.T) {
			f := newFleet(t, int(copies)).withObject()
			ref := ref
			ref.Policy = sheep.Replicated(copies)
			for _, s := range f.nodes[1:] {
				f.set(s, func(s *storage) { s.stale = true })
			}
			if err := f.Fanout.Write(t.Context(), ref, &sheep.Write{Data: []byte("new")}); err != nil {
				t.Fatal(err)
			}
			want := []sheep.OnStale{sheep.StaleReject, sheep.StaleSync}
			for _, s := range f.nodes[1:] {
				if got := f.asked(s); !slices.Equal(got, want[3-copies:]) || s.content() != "new" {
					t.Errorf("%d copies: a stale holder was asked %v and has %q", copies, got, s.content())
				}
			}
		})
	}
}

// TestAWaitingHolderIsSentNoData: it would hold it in memory, which writes to other
// objects need.
func TestAWaitingHolderIsSentNoData(t *testing.T) {
	for copies := uint8(1); copies <= 3; copies++ {
		synctest.Test(t, func(t *testing.T) {
			f := newFleet(t, int(copies)).withObject()
			ref := ref
			ref.Policy = sheep.Replicated(copies)
			f.must(f.gateway.Parts().Cluster.Recovery().SetRecovery(t.Context(), false))
			f.restart(f.nodes[0]) // its copies stay unverified
			back := make(chan struct{})
			f.set(f.nodes[0], func(s *storage) { s.holdReads = back })
			table := inflight.NewTable(inflight.Config{})
			c := begin(func() error {
				return table.Track(f.Fanout).Write(t.Context(), ref, &sheep.Write{Data: []byte("new")})
			})
			c.wantWaiting(t, "a node is absent")
			if rs := table.Slow(0); len(rs) != 1 || !slices.Equal(rs[0].Nodes, []sheep.Node{f.nodes[0].node}) {
				t.Errorf("%d copies: in flight %+v, want it to wait for %v", copies, rs, f.nodes[0].node)
			}
			for _, s := range f.nodes {
				if got := f.asked(s); len(got) > 0 {
					t.Errorf("%d copies: %v has been sent the write", copies, s.node)
				}
			}
			close(back)
			c.wantEnd(t, nil)
		})
	}
}

// A holder that has only marked a range dirty does not have the data.
func TestADirtyRangeDoesNotCountForAFlush(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 5).withObject()
		h := f.holders()
		f.set(h[2], func(s *storage) { s.stale = true })
		if err := f.Fanout.Write(t.Context(), ref, &sheep.Write{Data: []byte("deferred")}); err != nil {
			t.Fatal(err)
		}
		f.restart(h[0], h[1])
		wantFlushes(t, f, sheep.ErrLostWrites, nil)
	})
}

func TestAReadDoesNotWaitForAStaleHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 3).withObject()
		if err := f.Fanout.Write(t.Context(), ref, create("there")); err != nil {
			t.Fatal(err)
		}
		h := f.holders()
		p := make([]byte, 5)
		read := func(want int) {
			t.Helper()
			before := h[0].reads + h[1].reads + h[2].reads
			if err := f.Fanout.Read(t.Context(), ref, p, 0); err != nil || string(p) != "there" {
				t.Errorf("read %q, %v", p, err)
			}
			if got := h[0].reads + h[1].reads + h[2].reads - before; got > want {
				t.Errorf("%d requests for a read, want %d at most", got, want)
			}
		}
		for stale := range 3 {
			f.set(h[stale], func(s *storage) { s.stale = true })
			for range 3 {
				read(stale + 2)
			}
		}
		h[0].DropCopy(ref.ID)
		h[1].DropCopy(ref.ID)
		read(6 + 2) // the two that have lost it are told
	})
}
