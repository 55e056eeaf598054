package store_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"

	"sheepdog/sheep"
	"sheepdog/sheep/store"
)

// A stripState is all that a store shows of an object that is a strip most of the time.
// Each change of a strip is atomic, so a crash must leave exactly one of its states.
type stripState struct {
	file   []byte // nil if the object does not exist
	whole  bool
	label  sheep.StripLabel
	staged []versionedWrite // ascending
}

type versionedWrite struct {
	*sheep.Write
	version sheep.StripVersion
}

func (st stripState) String() string {
	return fmt.Sprintf("{exists %t, whole %t, %v, staged %v}", st.file != nil, st.whole, st.label, st.listed())
}

func (st stripState) listed() (list []sheep.StagedWrite) {
	for _, w := range st.staged {
		list = append(list, sheep.StagedWrite{Version: w.version, Off: w.Off, Len: w.Len()})
	}
	return list
}

// applied returns the state after an Apply of v.
func (st stripState) applied(v sheep.StripVersion) stripState {
	st.file, st.label.Applied = bytes.Clone(st.file), v
	for ; len(st.staged) > 0 && !st.staged[0].version.After(v); st.staged = st.staged[1:] {
		w := st.staged[0]
		clear(st.file[w.Off:][:w.Zero])
		copy(st.file[w.Off:], w.Data)
	}
	return st
}

// shownBy reports whether the object id of s is in this state.
func (st stripState) shownBy(s *store.Store, id sheep.ObjectID) bool {
	got := make([]byte, modelSize)
	reads := func(upTo sheep.StripVersion) bool {
		_, err := s.ReadStrip(id, modelSize, upTo, got, 0)
		return err == nil && bytes.Equal(got, st.applied(upTo).file)
	}
	label, staged, err := s.Strip(id)
	switch {
	case slices.Contains(s.Staging(), id) != (len(st.staged) > 0):
		return false
	case st.file == nil:
		return errors.Is(err, sheep.ErrNoObject)
	case st.whole:
		return s.Read(id, modelSize, got, 0) == nil && bytes.Equal(got, st.file)
	}
	return err == nil && label == st.label && slices.Equal(staged, st.listed()) && reads(label.Applied) && reads(term.End())
}

var term = sheep.Term{Epoch: 1, Round: 7}

// stripHistories has the states of each object, from the last durable one on.
type stripHistories map[sheep.ObjectID][]stripState

func (h stripHistories) check(t *testing.T, s *store.Store) {
	t.Helper()
	for id, states := range h {
		if !slices.ContainsFunc(states, func(st stripState) bool { return st.shownBy(s, id) }) {
			label, staged, err := s.Strip(id)
			t.Errorf("%v: got %v, staged %v, %v; want state and content of one of %v", id, label, staged, err, states)
		}
	}
}

// runStrips changes strips at random.
func (w *worker) runStrips(steps int) {
	now := map[sheep.ObjectID]stripState{}
	for ; steps > 0 && !w.t.Failed(); steps-- {
		id := sheep.DataObject(w.vdi, w.rng.Uint32N(3))
		next, durable, change := w.planStrip(id, now[id])
		w.m.mu.Lock()
		if w.m.strips[id] == nil {
			w.m.strips[id] = []stripState{{}}
		}
		w.m.strips[id] = append(w.m.strips[id], next)
		w.m.mu.Unlock()
		commit, err := change()
		if err := errors.Join(err, w.wait(commit)); err != nil {
			w.t.Error(err)
		}
		if now[id] = next; durable {
			w.m.mu.Lock()
			w.m.strips[id] = []stripState{next}
			w.m.mu.Unlock()
		}
		stripHistories{id: {next}}.check(w.t, w.s)
	}
}

// planStrip chooses a change, and returns the state that it leads to.
func (w *worker) planStrip(id sheep.ObjectID, st stripState) (next stripState, durable bool, change func() (store.Commit, error)) {
	ctx, epoch := w.t.Context(), sheep.Epoch(w.epoch.Load())
	v := term.At(st.label.Applied.Seq + 1 + w.rng.Uint32N(12))
	i, taken := slices.BinarySearchFunc(st.staged, v, func(w versionedWrite, v sheep.StripVersion) int { return w.version.Compare(v) })
	switch n := w.rng.IntN(24); {
	case st.file == nil || st.whole || n < 2:
		next, change = w.planReplacement(id, epoch, st.file != nil && !st.whole)
		return next, true, change
	case n == 2:
		return stripState{}, true, func() (store.Commit, error) { return w.s.Remove(id, epoch) }
	case n == 3:
		st.label.Void, st.label.Trash = v, sheep.FamilyID(w.rng.Uint64())
		return st, true, func() (store.Commit, error) { return w.s.Void(id, v, st.label.Trash) }
	case n == 4:
		return st, true, func() (store.Commit, error) { return store.Commit{}, w.s.Flush(ctx, w.vdi) }
	case n < 8 || taken:
		return st.applied(v), true, func() (store.Commit, error) {
			return store.Commit{}, w.s.Apply(ctx, []sheep.StableVersion{{ID: id, Version: v}})
		}
	}
	write := w.change(false)
	st.staged = slices.Insert(slices.Clone(st.staged), i, versionedWrite{write, v})
	return st, write.Durable, func() (store.Commit, error) { return w.s.Stage(id, epoch, v, write, false) }
}

// planReplacement chooses a new file. Its versions start over, so that records of the old
// file would fit it.
func (w *worker) planReplacement(id sheep.ObjectID, epoch sheep.Epoch, isStrip bool) (stripState, func() (store.Commit, error)) {
	st := stripState{file: w.bytes(modelSize), whole: isStrip && w.rng.IntN(3) == 0}
	c := store.Copy{ID: id, Size: modelSize, Epoch: epoch}
	if !st.whole {
		st.label = sheep.StripLabel{Index: uint8(w.rng.IntN(3)), Applied: term.At(0)}
		c.Strip = &st.label
	}
	return st, func() (store.Commit, error) {
		switch write := (&sheep.Write{Create: true, Data: st.file}); {
		case w.rng.IntN(2) == 0:
			return store.Commit{}, w.s.Install(w.t.Context(), c, filling(st.file))
		case st.whole:
			return w.s.Write(id, modelSize, epoch, write)
		default:
			return w.s.CreateStrip(id, modelSize, epoch, st.label, write)
		}
	}
}

func filling(data []byte) func(io.WriterAt) error {
	return func(w io.WriterAt) error {
		_, err := w.WriteAt(data, 0)
		return err
	}
}
