package strips

import (
	"fmt"
	"sync"

	"sheepdog/sheep"
)

// The table of promises has this many shards of at most this many objects.
const (
	promiseShards    = 251
	promisesPerShard = 512
)

// errFenced refuses a request of a term that is over.
var errFenced = fmt.Errorf("%w: the object has been opened again", sheep.ErrStaleCopy)

// promises holds, for each object, the one term whose changes this node takes. It lives in
// memory, and may forget: the node takes no change without a promise.
type promises [promiseShards]struct {
	mu    sync.RWMutex // changes hold it shared, so a new promise waits for them
	terms map[sheep.ObjectID]sheep.Term
}

// give promises term t, unless a later term of its epoch has the promise. It returns the
// promised term. The caller has checked that t is of the current epoch.
func (p *promises) give(id sheep.ObjectID, t sheep.Term) sheep.Term {
	shard := &p[id%promiseShards]
	shard.mu.Lock()
	defer shard.mu.Unlock()
	if old := shard.terms[id]; old.Epoch == t.Epoch && old.Round > t.Round {
		return old
	}
	if shard.terms == nil || len(shard.terms) >= promisesPerShard {
		shard.terms = make(map[sheep.ObjectID]sheep.Term)
	}
	shard.terms[id] = t
	return t
}

// of returns the promised term, or the zero Term.
func (p *promises) of(id sheep.ObjectID) sheep.Term {
	shard := &p[id%promiseShards]
	shard.mu.RLock()
	defer shard.mu.RUnlock()
	return shard.terms[id]
}

// during runs change if t is the promised term. Every later census sees that change.
func (p *promises) during(id sheep.ObjectID, t sheep.Term, change func() error) error {
	shard := &p[id%promiseShards]
	shard.mu.RLock()
	defer shard.mu.RUnlock()
	if promised, ok := shard.terms[id]; !ok || promised != t {
		return errFenced
	}
	return change()
}
