package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sync"
	"sync/atomic"

	"sheepdog/sheep"
	"sheepdog/sheep/base/block"
	"sheepdog/sheep/client/failover"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/volume/blockdev"
)

// A Volume is an open volume or snapshot. It is safe for concurrent use; concurrent requests that
// overlap have no order. A request that fails may be done in part, and may be repeated.
//
// A Volume follows its name through snapshots. After a deletion or a rollback, its requests fail
// with sheep.ErrNoVDI. After Close they fail with fs.ErrClosed.
type Volume struct {
	h   *handle
	ctx context.Context // of its requests, because io.ReaderAt has none
}

var (
	_ io.ReaderAt = (*Volume)(nil)
	_ io.WriterAt = (*Volume)(nil)
	_ io.Closer   = (*Volume)(nil)
)

// A handle is what all views of a Volume share.
type handle struct {
	client *Client
	name   string
	disk   *blockdev.Disk
	lock   *failover.Lock // nil if the volume is read-only

	use    sync.RWMutex // held shared by requests, and exclusively by close
	closed bool         // guarded by use

	flushing sync.Mutex            // the cluster reports a lost write to only one flush
	failure  atomic.Pointer[error] // of the last flush that has failed
}

// WithContext returns a view of v whose requests end with ctx. Closing a view closes all.
func (v *Volume) WithContext(ctx context.Context) *Volume { return &Volume{v.h, ctx} }

// Size returns the size in bytes. A request beyond it finds out whether the volume has grown.
func (v *Volume) Size() int64 { return int64(v.h.disk.Size()) }

// ReadAt implements io.ReaderAt. Ranges that were never written read as zeroes.
func (v *Volume) ReadAt(p []byte, off int64) (n int, err error) {
	err = v.request(off, int64(len(p)), func(within int64) error {
		if within > 0 {
			if err := v.h.disk.ReadAt(v.ctx, p[:within], uint64(off)); err != nil {
				return err
			}
		}
		if n = int(within); n < len(p) {
			return io.EOF
		}
		return nil
	})
	return n, err
}

// WriteAt implements io.WriterAt. A range beyond the end fails with sheep.ErrInvalid, and
// nothing is written. The data is durable after the next Flush.
func (v *Volume) WriteAt(p []byte, off int64) (n int, err error) {
	if err := v.change(off, int64(len(p)), func() error { return v.h.disk.WriteAt(v.ctx, p, uint64(off), false) }); err != nil {
		return 0, err
	}
	return len(p), nil
}

// Discard makes n bytes from off read as zeroes. It frees the space of the objects that lie
// wholly within the range. It is otherwise like WriteAt.
func (v *Volume) Discard(off, n int64) error {
	return v.change(off, n, func() error { return v.h.disk.Zero(v.ctx, uint64(off), uint64(n), block.ZeroOptions{}) })
}

// change runs fn, which changes n bytes from off.
func (v *Volume) change(off, n int64, fn func() error) error {
	return v.request(off, n, func(within int64) error {
		switch {
		case v.h.lock == nil:
			return fmt.Errorf("write volume %q: %w", v.h.name, sheep.ErrReadOnly)
		case within < n:
			return fmt.Errorf("write volume %q: %w: %d bytes at %d end beyond its %d bytes", v.h.name, sheep.ErrInvalid, n, off, v.Size())
		case n == 0:
			return nil
		}
		if err := v.h.lock.Err(); err != nil {
			return err // the discard of a hole would not notice
		}
		return fn()
	})
}

// request runs fn while the volume is open. within is how many of the n bytes from off exist.
func (v *Volume) request(off, n int64, fn func(within int64) error) error {
	v.h.use.RLock()
	defer v.h.use.RUnlock()
	switch {
	case v.h.closed:
		return fmt.Errorf("volume %q: %w", v.h.name, fs.ErrClosed)
	case off < 0 || n < 0:
		return fmt.Errorf("volume %q: %w: %d bytes at %d", v.h.name, sheep.ErrInvalid, n, off)
	case n > v.Size()-off && !v.h.disk.ReadOnly():
		if err := v.h.disk.Refresh(v.ctx); err != nil {
			return err
		}
	}
	return fn(max(min(n, v.Size()-off), 0))
}

// Flush makes durable all writes that had returned before it was called. If some of them may be
// lost, it fails, and so do the calls of Flush that run beside it. Later ones succeed again.
func (v *Volume) Flush() error {
	h := v.h
	before := h.failure.Load()
	return v.request(0, 0, func(int64) error {
		if h.lock == nil {
			return nil
		}
		h.flushing.Lock()
		defer h.flushing.Unlock()
		if failure := h.failure.Load(); failure != before {
			return *failure
		}
		err := h.disk.Flush(v.ctx)
		if err != nil {
			h.failure.Store(&err)
		}
		return err
	})
}

// Close waits for the requests in flight, flushes, and ends the attachment. The Volume is closed
// even if Close fails. A second call does nothing.
func (v *Volume) Close() error { return v.h.close(v.ctx) }

func (h *handle) close(ctx context.Context) error {
	h.use.Lock()
	defer h.use.Unlock()
	if h.closed {
		return nil
	}
	h.closed = true
	defer h.client.forget(h)
	err := h.disk.Close(ctx)
	if h.lock == nil {
		return err
	}
	ctx, head := context.WithoutCancel(ctx), h.disk.VDI()
	if now, err := rpc.NewObjects(h.lock).Lookup(ctx, h.name, "", 0); err == nil {
		head = now // a snapshot hands the lock on to the new head
	}
	return errors.Join(err, h.lock.Release(ctx, head.ID))
}
