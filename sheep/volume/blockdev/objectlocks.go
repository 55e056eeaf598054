package blockdev

import "sync"

// objectLocks has a reader-writer lock for each data object in use. Overwrites share the lock;
// creation and release hold it exclusively. The zero value is ready, and recycles its
// locks.
type objectLocks struct {
	mu    sync.Mutex
	held  map[uint32]*objectLock // guarded by mu; only those in use
	spare *objectLock            // guarded by mu; free list
}

// An objectLock exists while a request holds it or waits for it.
type objectLock struct {
	sync.RWMutex
	users int // holders and waiters; guarded by objectLocks.mu
	next  *objectLock
}

// get returns the lock of the object at index. The caller puts it back.
func (ls *objectLocks) get(index uint32) *objectLock {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l := ls.held[index]
	if l == nil {
		if l = ls.spare; l != nil {
			ls.spare = l.next
		} else {
			l = new(objectLock)
		}
		if ls.held == nil {
			ls.held = make(map[uint32]*objectLock)
		}
		ls.held[index] = l
	}
	l.users++
	return l
}

func (ls *objectLocks) put(index uint32, l *objectLock) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if l.users--; l.users == 0 {
		delete(ls.held, index)
		l.next, ls.spare = ls.spare, l
	}
}

// rlock takes the shared lock of the object at index.
func (ls *objectLocks) rlock(index uint32) *objectLock {
	l := ls.get(index)
	l.RLock()
	return l
}

func (ls *objectLocks) runlock(index uint32, l *objectLock) {
	l.RUnlock()
	ls.put(index, l)
}

// lock takes the exclusive lock of the object at index. To avoid deadlock, a caller takes
// several locks in ascending order.
func (ls *objectLocks) lock(index uint32) *objectLock {
	l := ls.get(index)
	l.Lock()
	return l
}

func (ls *objectLocks) unlock(index uint32, l *objectLock) {
	l.Unlock()
	ls.put(index, l)
}
