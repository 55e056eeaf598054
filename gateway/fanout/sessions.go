package fanout

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"sheepdog/sheep"
	"sheepdog/sheep/base/wait"
	"sheepdog/sheep/replica/strips"
	"sheepdog/sheep/rpc/proto"
)

const (
	maxSessions = 1 << 16 // a session takes about 400 bytes
	maxWrites   = 1 << 31 // of one session, so that their numbers never wrap
)

// A session is this gateway's use of one open erasure-coded object, within one epoch.
type session struct {
	*strips.Object
	ref     sheep.Ref
	healed  sheep.Epoch // of the view at the open
	present []int

	last       atomic.Uint32 // number of the last write that has begun
	unfinished []uint32      // guarded by checkpoints.mu; ascending; a failed write stays here
}

func newSession(v *nodes, ref sheep.Ref, o *strips.Object) *session {
	s := &session{Object: o, healed: v.HealedEpoch, present: o.Present()}
	s.ref = sheep.Ref{ID: ref.ID, Policy: ref.Policy, Size: ref.Size, Epoch: v.Epoch}
	s.last.Store(o.Version.Seq)
	return s
}

// serves reports whether a request may use the session. A reader's session ends when the
// cluster has healed, because its map lacks the strips that recovery has rebuilt.
func (s *session) serves(v *nodes, ref sheep.Ref, purpose proto.StripPurpose) bool {
	switch {
	case s == nil || s.ref.Epoch != v.Epoch || s.ref.Policy != ref.Policy || s.ref.Size != ref.Size:
		return false
	case s.Writable():
		return s.last.Load() < maxWrites
	}
	return purpose == proto.ForRead && s.healed == v.HealedEpoch
}

// sessions caches the open objects. It may forget any of them. That costs the next request
// an open at the primary, and loses nothing: the holders have the staged writes.
type sessions struct {
	opening wait.Mutexes[sheep.ObjectID] // two opens of one object would fence each other

	mu  sync.RWMutex
	all map[sheep.ObjectID]*session // guarded by mu
}

// open returns a session for the request, or sheep.ErrNoObject.
func (t *sessions) open(ctx context.Context, g *strips.Group, v *nodes, ref sheep.Ref, purpose proto.StripPurpose) (*session, error) {
	if s := t.get(ref.ID); s.serves(v, ref, purpose) {
		return s, nil
	}
	defer t.opening.Lock(ref.ID)()
	if s := t.get(ref.ID); s.serves(v, ref, purpose) {
		return s, nil
	}
	o, err := g.Open(ctx, ref, purpose)
	if err != nil {
		return nil, err
	}
	if !o.Exists {
		return nil, fmt.Errorf("object %v: %w", ref.ID, sheep.ErrNoObject)
	}
	s := newSession(v, ref, o)
	if o.Reusable(ref) {
		t.put(s)
	}
	return s, nil
}

func (t *sessions) get(id sheep.ObjectID) *session {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.all[id]
}

func (t *sessions) put(s *session) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.all == nil {
		t.all = make(map[sheep.ObjectID]*session)
	}
	for id := range t.all { // in random order
		if len(t.all) < maxSessions {
			break
		}
		delete(t.all, id)
	}
	t.all[s.ref.ID] = s
}

// forget drops the session s of an object, or with nil whichever it has. A request that
// has failed passes its own session, so it cannot drop a newer one.
func (t *sessions) forget(id sheep.ObjectID, s *session) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s == nil || t.all[id] == s {
		delete(t.all, id)
	}
}
