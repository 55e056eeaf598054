package recovery

import (
	"sync"

	"sheepdog/sheep"
)

// A keyedMutex is a mutex for each object.
type keyedMutex struct {
	mu   sync.Mutex
	held map[sheep.ObjectID]*heldMutex // guarded by mu
}

type heldMutex struct {
	turn  chan struct{} // has room for one: who put it in holds the mutex
	users int           // guarded by keyedMutex.mu
}

// lock locks id and returns what unlocks it.
func (k *keyedMutex) lock(id sheep.ObjectID) (unlock func()) {
	k.mu.Lock()
	if k.held == nil {
		k.held = make(map[sheep.ObjectID]*heldMutex)
	}
	h := k.held[id]
	if h == nil {
		h = &heldMutex{turn: make(chan struct{}, 1)}
		k.held[id] = h
	}
	h.users++
	k.mu.Unlock()
	h.turn <- struct{}{}
	return func() {
		<-h.turn
		k.mu.Lock()
		defer k.mu.Unlock()
		if h.users--; h.users == 0 {
			delete(k.held, id)
		}
	}
}
