package node

import (
	"context"
	"errors"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/vdi"
)

// disks are the disks that this node's NBD clients have open. All connections
// to a disk share one vdi.Disk: they see one map, and a flush on one of them
// covers the writes of all. The first that may write takes the lock of a disk
// in clusters that lock, and the last gives it back.
type disks struct {
	host    *diskHost
	cluster *cluster.Cluster

	mu    sync.Mutex
	slots map[diskKey]*diskSlot // guarded by mu; those with users
}

// A diskKey says which connections share a disk: those to the head of a name,
// whichever VDI that is at the moment, and those to one snapshot.
type diskKey struct {
	name     string      // of a head
	snapshot sheep.VDIID // of a snapshot
}

// A diskSlot is the place of a disk that is open, or being opened or closed.
type diskSlot struct {
	key   diskKey
	users int // guarded by disks.mu

	turn    chan struct{} // has room for one: whoever opens or closes
	current *openDisk     // of whoever has the turn; nil if none is open
}

// An openDisk is a disk with the connections that have it open.
type openDisk struct {
	*vdi.Disk

	disks   *disks
	slot    *diskSlot
	users   int // of whoever has the slot's turn
	claim   *cluster.Claim
	writer  bool          // its users may write
	session atomic.Uint64 // with which its VDI lock ends; 0 if it has none
	taking  sync.Mutex    // held by who takes the lock later
}

func newDisks(host *diskHost, c *cluster.Cluster) *disks {
	return &disks{host: host, cluster: c, slots: make(map[diskKey]*diskSlot)}
}

// open returns the disk of sel. With lock it takes the VDI lock of a head if
// the cluster has such. The caller releases what it gets.
func (s *disks) open(ctx context.Context, sel selection, lock bool) (*openDisk, error) {
	key := diskKey{name: sel.name}
	if sel.vdi.Snapshot {
		key, lock = diskKey{snapshot: sel.vdi.ID}, false
	}
	slot := s.enter(key)
	d, err := s.join(ctx, slot, sel, lock)
	if err != nil {
		s.leave(slot)
	}
	return d, err
}

// join makes the caller a user of the slot's disk, opening it if none is open.
func (s *disks) join(ctx context.Context, slot *diskSlot, sel selection, lock bool) (*openDisk, error) {
	select {
	case slot.turn <- struct{}{}:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	defer func() { <-slot.turn }()
	if slot.current != nil {
		switch err := slot.current.Refresh(ctx); {
		case errors.Is(err, sheep.ErrNoVDI):
			slot.current = nil // another disk has the name by now; those who have the old one open find out
		case err != nil:
			return nil, err
		case slot.current.lost():
			slot.current = nil // its users get errors from now on, the caller has nothing to do with that
		}
	}
	if slot.current == nil {
		d, err := s.begin(ctx, sel, lock)
		if err != nil {
			return nil, err
		}
		d.slot, slot.current = slot, d
	}
	slot.current.users++
	return slot.current, nil
}

// begin opens a disk that no connection has open.
func (s *disks) begin(ctx context.Context, sel selection, lock bool) (*openDisk, error) {
	d := &openDisk{disks: s, writer: lock}
	if lock && s.locking() {
		session := s.cluster.NewSession()
		if err := s.lock(ctx, &sel, session); err != nil {
			return nil, err
		}
		d.session.Store(session)
	}
	disk, err := vdi.OpenDisk(ctx, s.host, sel.name, sel.tag, sel.snapID, vdi.DiskConfig{})
	if session := d.session.Load(); err != nil && session != 0 {
		err = errors.Join(err, s.cluster.EndSession(ctx, session))
	}
	if d.Disk = disk; err != nil {
		return d, err
	}
	d.claim = cluster.NewClaim(s.cluster, s.cluster.Incarnation(), d.session.Load, netip.Addr{})
	if d.session.Load() != 0 {
		_, _ = d.claim.Check(disk.VDI().ID) // from now on this is its lock
	}
	return d, nil
}

// closeTimeout bounds the work of closing a disk that needs other nodes.
const closeTimeout = 30 * time.Second

// release gives the disk back; the last user closes it.
func (d *openDisk) release() (err error) {
	d.slot.turn <- struct{}{}
	defer d.disks.leave(d.slot)
	defer func() { <-d.slot.turn }()
	if d.users--; d.users > 0 {
		return nil
	}
	if d.slot.current == d {
		d.slot.current = nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	err = d.Close(ctx)
	if session := d.session.Load(); session != 0 {
		err = errors.Join(err, d.disks.cluster.EndSession(ctx, session))
	}
	return err
}

// enter returns the slot of key, with the caller as one of its users.
func (s *disks) enter(key diskKey) *diskSlot {
	s.mu.Lock()
	defer s.mu.Unlock()
	slot := s.slots[key]
	if slot == nil {
		slot = &diskSlot{key: key, turn: make(chan struct{}, 1)}
		s.slots[key] = slot
	}
	slot.users++
	return slot
}

// leave undoes enter.
func (s *disks) leave(slot *diskSlot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if slot.users--; slot.users == 0 {
		delete(s.slots, slot.key)
	}
}
