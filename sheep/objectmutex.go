package sheep

import (
	"sync"
)

// An ObjectMutex is a mutex for each object. Its zero value is ready.
type ObjectMutex struct {
	mu   sync.Mutex
	held map[ObjectID]*heldMutex // guarded by mu
}

type heldMutex struct {
	token chan struct{} // full while the mutex is held
	users int           // guarded by ObjectMutex.mu
}

// Lock locks id and returns the function that unlocks it.
func (k *ObjectMutex) Lock(id ObjectID) (unlock func()) {
	k.mu.Lock()
	if k.held == nil {
		k.held = make(map[ObjectID]*heldMutex)
	}
	h := k.held[id]
	if h == nil {
		h = &heldMutex{token: make(chan struct{}, 1)}
		k.held[id] = h
	}
	h.users++
	k.mu.Unlock()
	h.token <- struct{}{}
	return func() {
		<-h.token
		k.mu.Lock()
		defer k.mu.Unlock()
		if h.users--; h.users == 0 {
			delete(k.held, id)
		}
	}
}
