package cluster

import (
	"maps"
	"math"
	"net/netip"
	"sync"

	"sheepdog/sheep"
)

// Locks gives a Claim the VDI locks. *Cluster implements it.
type Locks interface {
	// Claimed returns a VDI, its lock, and the low 32 bits of the log index at which both
	// were read. The zero lock excludes no client.
	Claimed(v sheep.VDIID) (sheep.VDI, sheep.Lock, uint32)
}

// A Claim decides which disks one client may change. The client is a connection, or all
// connections that share an NBD disk. A client that has lost the lock of a disk may not
// change the disk again, even if the lock is free.
//
// A native client locks on one connection and writes on another. So a connection inherits
// the lock that its machine holds when the connection first uses the disk.
type Claim struct {
	locks   Locks
	inc     sheep.Incarnation // of the gateway
	session func() uint64     // returns the client's session, or 0
	machine netip.Addr        // of a native client; else none

	mu  sync.Mutex
	had map[sheep.VDIID]lockID // guarded by mu; the locks that the client has, or had
}

// A lockID identifies one acquisition of a lock. It stays the same when the lock moves to
// a new head.
type lockID struct {
	node   netip.AddrPort
	client sheep.Client
	since  int64
}

func idOf(l sheep.Lock) lockID {
	return lockID{l.Owner.Addr, l.Holder.Client, unixNano(l.Holder.Since)}
}

// NewClaim returns the claim of a client of the gateway with incarnation inc. The client
// holds the locks of its session. A native client also holds those of its machine; other
// clients pass the zero address.
func NewClaim(locks Locks, inc sheep.Incarnation, session func() uint64, machine netip.Addr) *Claim {
	return &Claim{locks: locks, inc: inc, session: session, machine: machine, had: map[sheep.VDIID]lockID{}}
}

// Check implements sheep.Claim. It admits snapshots, which the Guard protects, and shared
// locks, which exclude no client.
func (c *Claim) Check(id sheep.VDIID) (uint32, error) {
	v, lock, asOf := c.locks.Claimed(id)
	if v.Snapshot || lock.State != sheep.Exclusive && lock.State != sheep.Unlocked {
		return asOf, nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	had, ok := c.had[id]
	if !ok {
		had, ok = c.had[v.Parent] // a snapshot was taken: the lock goes on
	}
	switch {
	case lock.Life != 0 && c.has(lock):
	case ok && (lock.State != sheep.Exclusive || idOf(lock) != had):
		return 0, sheep.ErrVDILocked
	case lock.State != sheep.Exclusive:
		return asOf, nil
	case !ok && !c.has(lock):
		return 0, sheep.ErrVDILocked
	}
	c.had[id] = idOf(lock)
	return asOf, nil
}

// Release records that the client gives up the lock of a VDI. Unlike a client that has
// lost the lock, it may use the disk again.
func (c *Claim) Release(id sheep.VDIID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if had, ok := c.had[id]; ok {
		maps.DeleteFunc(c.had, func(_ sheep.VDIID, l lockID) bool { return l == had })
	}
}

// has reports whether a lock is the client's.
func (c *Claim) has(l sheep.Lock) bool {
	if l.Life != 0 {
		return l.Life == c.inc && l.Session != 0 && l.Session == c.session()
	}
	return c.machine.IsValid() && (l.Holder.Client == sheep.Client{} || MachineOf(l.Holder.Client, l.Owner) == c.machine)
}

// MachineOf returns the address of the machine on which a client of gateway runs.
func MachineOf(c sheep.Client, gateway sheep.Node) netip.Addr {
	addr, err := netip.ParseAddrPort(c.Addr)
	if err != nil || addr.Addr().IsLoopback() {
		return gateway.Addr.Addr() // the client runs on the gateway's machine
	}
	return addr.Addr().Unmap().WithZone("")
}

// fences holds, for each VDI, the log index at which its last lock ended. A claim that
// another gateway checked at an older index is void.
type fences struct {
	all   uint64 // for those not in ended
	ended map[sheep.VDIID]uint64
}

// pass fences all VDIs if the index jumps, as it does when the log starts over. Claims
// carry only 32 bits of the index, which cannot be compared across such a jump.
func (f *fences) pass(last, next uint64) {
	if next > last && next-last > math.MaxInt32 {
		*f = fences{all: next}
	}
}

func (f *fences) raise(vids []sheep.VDIID, index uint64) {
	for _, vid := range vids {
		if f.ended == nil {
			f.ended = make(map[sheep.VDIID]uint64)
		}
		f.ended[vid] = index
	}
}

// Claimed implements Locks. It returns the zero lock if locking is off, or if the holder's
// gateway is absent. The caller must not change the lock.
func (c *Cluster) Claimed(id sheep.VDIID) (sheep.VDI, sheep.Lock, uint32) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	asOf := max(uint32(c.state.index), 1)
	st := c.state.vdis.all[id]
	switch {
	case st == nil:
		return sheep.VDI{}, sheep.Lock{}, asOf
	case c.state.settings.Flags&FlagLocks == 0, st.lock.State == sheep.Exclusive && !c.state.isPresent(st.lock.Owner):
		return st.vdi, sheep.Lock{}, asOf
	}
	return st.vdi, st.lock, asOf
}

// Forwarded returns the claim of another gateway's client. That gateway has checked the
// claim at log index asOf; see sheep.Claim.
func (c *Cluster) Forwarded(asOf uint32) sheep.Claim { return forwarded{c, asOf} }

type forwarded struct {
	cluster *Cluster
	asOf    uint32
}

// Check returns a *sheep.NotOwnerError if a lock of the VDI has ended since asOf. The
// other gateway then checks its client again.
func (f forwarded) Check(id sheep.VDIID) (uint32, error) {
	f.cluster.mu.RLock()
	defer f.cluster.mu.RUnlock()
	ended, ok := f.cluster.fences.ended[id]
	if !ok {
		ended = f.cluster.fences.all
	}
	if ended != 0 && int32(f.asOf-uint32(ended)) < 0 { // 0 is no entry, and the first index may be any
		return 0, &sheep.NotOwnerError{VDI: id}
	}
	return f.asOf, nil
}
