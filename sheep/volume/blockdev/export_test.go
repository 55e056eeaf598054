package blockdev

// LockUsers returns how many requests hold the lock of an object or wait for it.
func LockUsers(d *Disk, index uint32) int {
	d.locks.mu.Lock()
	defer d.locks.mu.Unlock()
	if l := d.locks.held[index]; l != nil {
		return l.users
	}
	return 0
}

// CachedPages returns how many pages of the map are in memory.
func CachedPages(d *Disk) int {
	c := &d.head.Load().cache
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.pages)
}

// CachedSlots is how many slots a page of the map has.
const CachedSlots = cachedSlots
