package export

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/block"
	"sheepdog/sheep/front/attachment"
	"sheepdog/sheep/front/metrics"
	"sheepdog/sheep/volume/blockdev"
)

// A device is a volume as one connection has it open.
type device struct {
	parts    *Parts
	name     string
	frontend metrics.Frontend
	client   block.Client
	session  *attachment.Session // nil for a snapshot
	claim    sheep.Claim         // of its changes; nil without a session
	disk     *blockdev.Handle[opener]

	caller sheep.Caller
	writer *blockdev.Disk // the view for writes, made once to keep them free of allocations
}

var _ block.Device = (*device)(nil)

// view returns the disk for a request of n bytes that is dropped if the client goes first.
func (d *device) view(n uint64, claim sheep.Claim) *blockdev.Disk {
	by := d.caller
	by.Present, by.Claim = d.client.Present(n), claim
	return d.disk.For(&by)
}

// writerFor is view for a change.
func (d *device) writerFor(n uint64) *blockdev.Disk { return d.view(n, d.claim) }

func (d *device) Size(ctx context.Context) (uint64, error) {
	err := d.view(0, nil).Refresh(ctx)
	return d.disk.Size(), withErrno(err)
}

func (d *device) Read(ctx context.Context, p []byte, off uint64) (err error) {
	defer d.record(metrics.Read, len(p), d.now(), &err)
	return withErrno(d.disk.ReadAt(ctx, p, off))
}

func (d *device) Write(ctx context.Context, p []byte, off uint64, durable bool) (err error) {
	defer d.record(metrics.Write, len(p), d.now(), &err)
	return d.change(ctx, !durable, func() error { return d.writer.WriteAt(ctx, p, off, durable) })
}

func (d *device) Zero(ctx context.Context, off, n uint64, opt block.ZeroOptions) (err error) {
	defer d.record(metrics.Discard, 0, d.now(), &err)
	return d.change(ctx, !opt.Durable, func() error { return d.writerFor(n).Zero(ctx, off, n, opt) })
}

// change runs fn, which writes or zeroes, and returns what the client is to get.
func (d *device) change(ctx context.Context, deferred bool, fn func() error) error {
	if d.session == nil {
		return withErrno(sheep.ErrReadOnly)
	}
	return withErrno(d.session.Change(ctx, d.writer.Caller(), d.writer.VDI().ID, deferred, fn))
}

func (d *device) Extents(ctx context.Context, off, n uint64, yield func(length uint64, e block.Extent) bool) error {
	return withErrno(d.view(n, nil).Extents(ctx, off, n, yield))
}

func (d *device) Flush(ctx context.Context) (err error) {
	defer d.record(metrics.Flush, 0, d.now(), &err)
	if d.session == nil {
		return nil
	}
	return withErrno(d.session.Flush(ctx, func() error { return d.disk.Flush(ctx) }))
}

// now reads the clock only while the node measures.
func (d *device) now() (t time.Time) {
	if d.parts.Metrics.Measures() {
		t = time.Now()
	}
	return t
}

// record adds a request of n bytes to the metrics. A request whose client has gone is no failure.
func (d *device) record(op metrics.Op, n int, began time.Time, err *error) {
	if began.IsZero() {
		return
	}
	q := metrics.Request{Frontend: d.frontend, Op: op, VDI: d.name, Bytes: uint32(n), Took: time.Since(began)}
	q.Failed = *err != nil && sheep.IsAny(*err, syscall.EIO, syscall.ENOSPC) && d.client.Present(0).Err() == nil
	d.parts.Metrics.Client(q)
}

func (d *device) Limited() bool {
	return d.parts.Limiter.Limited(d.name)
}

func (d *device) Throttle(ctx context.Context, n uint32) error {
	return d.parts.Limiter.Wait(ctx, d.name, n)
}

func (d *device) Acked(err error) { sheep.Acked(err) }

// closeTimeout bounds the flush and the end of the attachment at the end of a connection.
const closeTimeout = 30 * time.Second

func (d *device) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	err := d.disk.Close(ctx)
	if d.session != nil {
		err = errors.Join(err, d.session.Close(ctx, d.client.Left()))
	}
	return err
}

// withErrno returns err with the error number that a client is to get. Unlisted
// errors become EIO.
func withErrno(err error) error {
	if err == nil {
		return nil
	}
	for _, e := range []struct {
		err   error
		errno syscall.Errno
	}{
		{sheep.ErrNoSpace, syscall.ENOSPC},
		{sheep.ErrReadOnly, syscall.EPERM},
		{sheep.ErrVDILocked, syscall.EPERM},
		{sheep.ErrNoVDI, syscall.ENOENT},
		{sheep.ErrNoTag, syscall.ENOENT},
		{sheep.ErrInvalid, syscall.EINVAL},
		{sheep.ErrNoMemory, syscall.ENOMEM},
		{sheep.ErrNotSupported, syscall.ENOTSUP},
		{sheep.ErrShutdown, syscall.ESHUTDOWN},
		{sheep.ErrKilled, syscall.ESHUTDOWN},
		{sheep.ErrCluster, syscall.ESHUTDOWN},   // others have gone on without this node: they may take the request
		{sheep.ErrOvertaken, syscall.ESHUTDOWN}, // the client has to say whether it still waits
	} {
		if errors.Is(err, e.err) {
			return fmt.Errorf("%w: %w", e.errno, err)
		}
	}
	return fmt.Errorf("%w: %w", syscall.EIO, err)
}
