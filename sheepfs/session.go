package sheepfs

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/client/failover"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/volume/blockdev"
	"sheepdog/sheep/volume/inode"
)

// disks are the volumes that processes have open.
type disks struct {
	opened   blockdev.Shared[blockdev.Selection, *session]
	failover *failover.Client
	timeout  time.Duration // of a flush or a close

	objectCache *atomic.Bool // the sheep may use its object cache
}

// open returns a handle of the disk of sel, which the caller releases.
func (s *disks) open(ctx context.Context, sel blockdev.Selection, write bool) (openDisk, error) {
	unused := &session{disks: s, sel: sel}
	unused.Objects = rpc.NewObjects(unused)
	h, err := s.opened.Open(ctx, sel, unused, blockdev.User{Writes: write})
	if err != nil {
		return openDisk{}, err
	}
	d := openDisk{h}
	if err := d.checkLock(write); err != nil {
		return openDisk{}, errors.Join(err, d.release())
	}
	return d, nil
}

// close flushes all disks and gives their locks back, even if processes have them open.
func (s *disks) close() (err error) {
	s.bounded(func(ctx context.Context) { err = s.opened.Close(ctx) })
	return err
}

// bounded runs fn with a context that no interrupt ends, only the timeout.
func (s *disks) bounded(fn func(context.Context)) {
	ctx, cancel := context.WithTimeoutCause(context.Background(), s.timeout, errTimeout)
	defer cancel()
	fn(ctx)
}

// A session is the blockdev.Session of an open volume, and the host of its Disk.
type session struct {
	*rpc.Objects // sends through Do
	disks        *disks
	sel          blockdev.Selection

	// lock is the latest lock, or nil. It stays after its release, and then refuses writes.
	lock  atomic.Pointer[failover.Lock]
	locks atomic.Uint64 // how many there have been

	flushes coalescer
	faults  atomic.Uint64 // how many flushes have failed
}

func (s *session) Open(ctx context.Context) (*blockdev.Disk, error) {
	return blockdev.Open(ctx, s, s.sel.Name, s.sel.Tag, s.sel.SnapID, blockdev.Config{})
}

func (s *session) Lock(ctx context.Context) error {
	if !versionOf(s.sel).Working() {
		return sheep.ErrReadOnly
	}
	l, err := s.disks.failover.Lock(ctx, s.sel.Name)
	if err != nil {
		return err
	}
	s.locks.Add(1)
	s.lock.Store(l)
	return nil
}

// Unlock looks the head up anew, because a snapshot hands the lock on to the new head.
func (s *session) Unlock(ctx context.Context, head sheep.VDIID) error {
	if v, err := s.Lookup(ctx, s.sel.Name, "", 0); err == nil {
		head = v.ID
	}
	return s.lock.Load().Release(ctx, head)
}

// MapVersion lets the Disk cache its map only under the lock, when no other client writes.
func (s *session) MapVersion(sheep.VDIID) (version uint64, ok bool) {
	version = s.locks.Load()
	l := s.lock.Load()
	return version, l != nil && l.Held()
}

// Do implements rpc.Doer.
func (s *session) Do(ctx context.Context, h proto.Header, payload, into []byte) (proto.Response, []byte, error) {
	h.Flags |= proto.FlagSheepfs
	switch cached := s.disks.objectCache.Load(); {
	case cached && h.Op == proto.OpReadObj:
		h.Flags |= proto.FlagCache
	case !cached && h.Op == proto.OpWriteObj:
		h.Flags |= proto.FlagNoObjectCache
	}
	if l := s.lock.Load(); l != nil {
		return l.Do(ctx, h, payload, into)
	}
	return s.disks.failover.Do(ctx, h, payload, into)
}

// An openDisk is one open file's share of a disk.
type openDisk struct{ *blockdev.Handle[*session] }

// checkLock refuses a write if the lock is lost or released.
func (d openDisk) checkLock(write bool) error {
	if l := d.Session.lock.Load(); l != nil && write {
		return l.Err()
	}
	return nil
}

// sizeNow reads the size from the inode, because another client may have resized the
// disk.
func (d openDisk) sizeNow(ctx context.Context) (uint64, error) {
	if d.ReadOnly() {
		return d.Size(), nil
	}
	h, err := inode.ReadHeader(ctx, d.Session, d.VDI())
	if err != nil && !errors.Is(err, sheep.ErrNoObject) {
		return 0, err
	}
	if err != nil || h.Name == "" || h.SnapTime != 0 || h.Size > d.Size() {
		err = d.Refresh(ctx)
	}
	return d.Size(), err
}

// sync flushes the disk. Each handle hears of each failed flush once, as with errseq in
// Linux; seen is its position. Flushes never overlap: only one of two would get a
// write-loss error that concerns both.
func (d openDisk) sync(ctx context.Context, seen *atomic.Uint64) error {
	_, err := d.Session.flushes.do(ctx, d.Session.disks.bounded, func(ctx context.Context) (content, error) {
		err := d.Flush(ctx)
		if err != nil {
			d.Session.faults.Add(1)
		}
		return nil, err
	})
	now := d.Session.faults.Load()
	if seen.Swap(now) != now && err == nil {
		err = fmt.Errorf("%w: a flush before has failed", sheep.ErrIO)
	}
	return err
}

func (d openDisk) release() (err error) {
	d.Session.disks.bounded(func(ctx context.Context) { err = d.Close(ctx) })
	return err
}
