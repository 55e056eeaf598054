// Package staging holds the writes to strips that are not in their files yet.
//
// A strip changes in two steps, so that a write which has reached too few nodes can be undone. The
// store first logs the write and stages it here, in memory. It applies the write to the file once
// all nodes have logged it. Reads lay the staged writes over the file.
//
// A checkpoint moves the writes that are still staged from the journal to a spill file (spill.go).
package staging

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/wire"
)

// Limits of staged writes, which live in memory.
const (
	maxStagedBytes  = 128 << 20 // of one store
	maxStagedWrites = 4096      // of one strip
)

// An Area holds the strips that have staged writes. Their files may be closed.
type Area struct {
	bytes   atomic.Int64 // of all staged data
	buffers wire.Buffers

	mu     sync.Mutex // taken after a strip's mutex
	strips map[sheep.ObjectID]*Strip
}

// NewArea returns an area without staged writes.
func NewArea() *Area { return &Area{strips: make(map[sheep.ObjectID]*Strip)} }

// Bytes returns the size of all staged data.
func (g *Area) Bytes() uint64 { return uint64(g.bytes.Load()) }

// IDs returns the objects that have staged writes, ascending.
func (g *Area) IDs() []sheep.ObjectID {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Sorted(maps.Keys(g.strips))
}

// Attach takes the strip of a file that was just opened, or nil for a whole copy. It returns the
// strip to use instead, which has the writes that were staged for this file before.
func (g *Area) Attach(id sheep.ObjectID, opened *Strip) *Strip {
	st := g.of(id)
	if st != nil && opened != nil && opened.serial == st.serial && opened.label == st.Label() {
		return st
	}
	g.Drop(st) // somebody has exchanged the file
	return opened
}

// Admit returns nil if st may stage n bytes as the write v. The caller holds the
// object's mutex.
func (g *Area) Admit(st *Strip, v sheep.StripVersion, n int, repair bool) error {
	st.mu.RLock()
	defer st.mu.RUnlock()
	switch _, staged := st.find(v); {
	case n > sheep.MaxStaged:
		return fmt.Errorf("%w: %d bytes of data", sheep.ErrInvalid, n)
	case staged || !v.After(st.label.Applied) || !v.After(st.stable):
		return fmt.Errorf("%w: the version is staged or applied already", sheep.ErrInvalid)
	case !repair && (len(st.staged) >= maxStagedWrites || g.bytes.Load()+int64(n) > maxStagedBytes):
		return fmt.Errorf("%w: too many writes are staged", sheep.ErrAgain)
	}
	return nil
}

// Add stages a copy of w. It returns false if st has the version or was dropped.
func (g *Area) Add(st *Strip, v sheep.StripVersion, w *sheep.Write, from Origin) bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	i, found := st.find(v)
	if found || st.dropped || !v.After(st.label.Applied) {
		return false
	}
	staged := stagedWrite{StagedWrite: sheep.StagedWrite{Version: v, Off: w.Off, Len: w.Len()}, Origin: from}
	if len(w.Data) > 0 {
		staged.data = g.buffers.Get(len(w.Data))
		g.bytes.Add(int64(copy(staged.data.B, w.Data)))
	}
	if st.staged = slices.Insert(st.staged, i, staged); len(st.staged) == 1 {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.strips[st.id] = st
	}
	return true
}

// Apply passes the staged writes of st up to v to write, and then advances the label. No read of
// the strip runs meanwhile. It calls check first, and does nothing if that returns an error.
//
// After sheep.ErrIO from write it drops the strip, before a reader sees the half-written file.
// After another error the writes stay staged, and hide the half-written range.
func (g *Area) Apply(st *Strip, v sheep.StripVersion, check func() error, write func(*sheep.Write) error) error {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.dropped || !v.After(st.label.Applied) {
		return nil
	}
	if err := check(); err != nil {
		return err
	}
	due := st.upTo(v)
	for i := range due {
		if err := write(due[i].write()); err != nil {
			if errors.Is(err, sheep.ErrIO) {
				g.dropLocked(st)
			}
			return err
		}
	}
	st.label.Applied = v
	g.forget(st, len(due))
	return nil
}

// forget frees the first n staged writes of st. The caller holds st.mu.
func (g *Area) forget(st *Strip, n int) {
	for _, w := range st.staged[:n] {
		if w.data != nil {
			g.bytes.Add(-int64(w.Len))
			g.buffers.Put(w.data)
		}
	}
	if st.staged = slices.Delete(st.staged, 0, n); n > 0 && len(st.staged) == 0 {
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.strips, st.id)
	}
}

// Drop frees all staged writes of st, which may be nil, and ends its use.
func (g *Area) Drop(st *Strip) {
	if st == nil {
		return
	}
	st.mu.Lock()
	defer st.mu.Unlock()
	g.dropLocked(st)
}

// DropObject is Drop for the strip that has the object's staged writes, if there are any.
func (g *Area) DropObject(id sheep.ObjectID) { g.Drop(g.of(id)) }

// DropAll is Drop for all strips.
func (g *Area) DropAll() {
	for _, st := range g.all() {
		g.Drop(st)
	}
}

func (g *Area) dropLocked(st *Strip) {
	st.dropped = true
	g.forget(st, len(st.staged))
}

// of returns nil if the object has no staged writes.
func (g *Area) of(id sheep.ObjectID) *Strip {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.strips[id]
}

func (g *Area) all() []*Strip {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Collect(maps.Values(g.strips))
}
