package sheepfs

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"sheepdog/sheep"
	"sheepdog/sheep/client"
	"sheepdog/sheep/inode"
	"sheepdog/sheep/proto"
	"sheepdog/sheep/vdi"
)

// An openDisk is a disk with those who have it open. As the Doer that its requests
// go through, it uses the lock as long as there are writers.
type openDisk struct {
	*vdi.Disk

	host    *client.Objects
	disks   *disks
	slot    *diskSlot
	users   int                         // of whoever has the slot's turn
	writers int                         // of whoever has the slot's turn; users who may write
	lock    atomic.Pointer[client.Lock] // nil while there are no writers
	locks   atomic.Uint64               // how many locks there were

	flushes shared        // to make durable
	faults  atomic.Uint64 // how many flushes have failed
}

var _ client.Doer = (*openDisk)(nil)

// A volumeHost is where the requests of a disk go. What the disk remembers of its map
// holds while it has the lock. Without one others may write the disk, and a slot of the
// map is read for every request.
type volumeHost struct {
	*client.Objects
	disk *openDisk
}

// MapVersion is that of a vdi.MapWatcher: the number of the lock.
func (h volumeHost) MapVersion(sheep.VDIID) (version uint64, ok bool) {
	version = h.disk.locks.Load()
	l := h.disk.lock.Load()
	return version, l != nil && l.Held()
}

// Do sends a request.
func (d *openDisk) Do(ctx context.Context, h proto.Header, payload, into []byte) (proto.Response, []byte, error) {
	if l := d.lock.Load(); l != nil {
		return l.Do(ctx, h, payload, into)
	}
	return d.disks.failover.Do(ctx, h, payload, into)
}

// use prepares a request: a lock has to be ours still.
func (d *openDisk) use(write bool) error {
	if l := d.lock.Load(); l != nil && write {
		return l.Err()
	}
	return nil
}

// sizeNow returns the size, also if somebody else has just changed it.
func (d *openDisk) sizeNow(ctx context.Context) (uint64, error) {
	if d.ReadOnly() {
		return d.Size(), nil
	}
	h, err := inode.ReadHeader(ctx, d.host, d.VDI())
	if err != nil && !errors.Is(err, sheep.ErrNoObject) {
		return 0, err
	}
	if err != nil || h.Name == "" || h.SnapTime != 0 || h.Size > d.Size() {
		err = d.Refresh(ctx)
	}
	return d.Size(), err
}

// sync makes durable what was written before. Each user who calls it hears once of
// each failure since its own last call, told by what it has seen. There is one
// flush at a time, which many may share: of two at once one alone would hear of a
// failure that concerns both.
func (d *openDisk) sync(ctx context.Context, seen *atomic.Uint64) error {
	_, err := d.flushes.do(ctx, d.bounded, func(ctx context.Context) (content, error) {
		err := d.Flush(ctx)
		if err != nil {
			d.faults.Add(1)
		}
		return nil, err
	})
	now := d.faults.Load()
	if seen.Swap(now) != now && err == nil {
		err = fmt.Errorf("%w: a flush before has failed", sheep.ErrIO)
	}
	return err
}

// bounded runs fn for as long as an operation may take.
func (d *openDisk) bounded(fn func(context.Context)) {
	ctx, cancel := context.WithTimeoutCause(context.Background(), d.disks.timeout, errTimeout)
	defer cancel()
	fn(ctx)
}
