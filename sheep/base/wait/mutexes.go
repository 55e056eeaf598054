package wait

import "sync"

// Mutexes has a mutex for each key. Its zero value is ready.
type Mutexes[K comparable] struct {
	mu   sync.Mutex
	held map[K]*heldMutex // guarded by mu
}

type heldMutex struct {
	token chan struct{} // full while the mutex is held
	users int           // guarded by Mutexes.mu
}

// Lock locks key and returns the function that unlocks it.
func (m *Mutexes[K]) Lock(key K) (unlock func()) {
	m.mu.Lock()
	if m.held == nil {
		m.held = make(map[K]*heldMutex)
	}
	h := m.held[key]
	if h == nil {
		h = &heldMutex{token: make(chan struct{}, 1)}
		m.held[key] = h
	}
	h.users++
	m.mu.Unlock()
	h.token <- struct{}{}
	return func() {
		<-h.token
		m.mu.Lock()
		defer m.mu.Unlock()
		if h.users--; h.users == 0 {
			delete(m.held, key)
		}
	}
}
