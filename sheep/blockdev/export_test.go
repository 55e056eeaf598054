package blockdev

// LockUsers returns how many requests hold the lock of an object or wait for it.
func LockUsers(d *Disk, index uint32) int {
	d.gates.mu.Lock()
	defer d.gates.mu.Unlock()
	if g := d.gates.held[index]; g != nil {
		return g.users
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
