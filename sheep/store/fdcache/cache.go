// Package fdcache lets a process have more open files than descriptors.
//
// A Cache closes the descriptors of the files that were not used lately. Such a file opens its
// name again at the next call, as PostgreSQL's virtual file descriptors do. It follows the
// renames that go through its FS, and keeps its descriptor once it has lost its name.
//
// The kernel may forget a failed write-back when the last descriptor of a file is closed. So
// the Cache syncs a changed file first. If that fails, every later sync of the file fails.
package fdcache

import (
	"container/list"
	"sync"
)

// closers is how many changed files a Cache syncs at once.
const closers = 8

// A Cache bounds the descriptors of files on any number of disks. Files in the middle of a
// call come on top of the limit.
type Cache struct {
	closing chan struct{} // a semaphore of the goroutines that sync and close

	mu    sync.Mutex // taken after a file's mutex
	limit int        // guarded by mu
	open  list.List  // guarded by mu; of *file with a descriptor, the next candidate first
}

// New returns a cache of limit descriptors.
func New(limit int) *Cache { return &Cache{limit: limit, closing: make(chan struct{}, closers)} }

// Resize sets the limit to what resize makes of the limit and of the descriptors in use. It
// begins to close those above the new limit.
func (c *Cache) Resize(resize func(limit, used int) int) {
	c.mu.Lock()
	c.limit = resize(c.limit, c.open.Len())
	c.mu.Unlock()
	c.trim()
}

// trim closes descriptors down to the limit. It waits only if all closers are busy.
func (c *Cache) trim() {
	for f := c.victim(); f != nil; f = c.victim() {
		if f.synced == f.changes {
			f.park()
			continue
		}
		c.closing <- struct{}{}
		go func() { // the file's Close waits for it
			f.park()
			<-c.closing
		}()
	}
}

// victim takes an unused file off the list and returns it locked, or nil if there is no need
// or no such file. A file that was used since the last look gets a second chance.
func (c *Cache) victim() *file {
	c.mu.Lock()
	defer c.mu.Unlock()
	for tries := 2 * c.open.Len(); tries > 0 && c.open.Len() > c.limit; tries-- {
		f := c.open.Front().Value.(*file)
		c.open.MoveToBack(f.entry)
		if !f.mu.TryLock() {
			continue
		}
		if f.users == 0 && !f.referenced {
			c.open.Remove(f.entry)
			return f
		}
		f.referenced = false
		f.mu.Unlock()
	}
	return nil
}

func (c *Cache) add(f *file) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f.entry = c.open.PushBack(f)
}

func (c *Cache) remove(f *file) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.open.Remove(f.entry)
}
