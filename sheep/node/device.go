package node

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"sheepdog/nbd"
	"sheepdog/sheep"
	"sheepdog/sheep/front/attachment"
	"sheepdog/sheep/front/metrics"
	"sheepdog/sheep/volume/blockdev"
)

// A device is a disk as one NBD client or guest sees it.
type device struct {
	connection
	session *attachment.Session // nil for a snapshot
	disk    *blockdev.Handle[opener]
	info    nbd.Info // as the client was told

	caller sheep.Caller
	writer *blockdev.Disk // the view for writes, made once to keep them free of allocations
}

var (
	_ nbd.Acker     = (*device)(nil)
	_ nbd.Throttler = (*device)(nil)
)

// view returns the disk for a request of n bytes that is dropped if the client goes first.
func (d *device) view(n uint64, claim sheep.Claim) *blockdev.Disk {
	by := d.caller
	by.Present, by.Claim = d.present(n), claim
	return d.disk.For(&by)
}

// writerFor is view for a change.
func (d *device) writerFor(n uint64) *blockdev.Disk {
	if d.session == nil {
		return d.view(n, nil)
	}
	return d.view(n, d.session)
}

func (d *device) Info() nbd.Info { return d.info }

// Size implements nbd.Grower.
func (d *device) Size(ctx context.Context) (uint64, error) {
	err := d.view(0, nil).Refresh(ctx)
	return d.disk.Size(), withErrno(err)
}

func (d *device) Read(ctx context.Context, p []byte, off uint64) (err error) {
	defer d.record(metrics.Read, len(p), d.now(), &err)
	return withErrno(d.disk.ReadAt(ctx, p, off))
}

func (d *device) Write(ctx context.Context, p []byte, off uint64, fua bool) (err error) {
	defer d.record(metrics.Write, len(p), d.now(), &err)
	return d.change(ctx, !fua, func() error { return d.writer.WriteAt(ctx, p, off, fua) })
}

func (d *device) Zero(ctx context.Context, off, n uint64, mode nbd.ZeroMode) (err error) {
	defer d.record(metrics.Discard, 0, d.now(), &err)
	opt := blockdev.ZeroOptions{
		Durable:       mode&nbd.ZeroFUA != 0,
		KeepAllocated: mode&nbd.ZeroNoHole != 0,
		Reclaim:       mode&nbd.ZeroTrim != 0,
		Fast:          mode&nbd.ZeroFast != 0,
	}
	return d.change(ctx, !opt.Durable, func() error { return d.writerFor(n).Zero(ctx, off, n, opt) })
}

// change runs fn, which writes or zeroes, and returns what the client is to get.
func (d *device) change(ctx context.Context, deferred bool, fn func() error) error {
	if d.session == nil {
		return withErrno(sheep.ErrReadOnly)
	}
	if !d.session.HasWritten() { // the name may stand for another disk by now, which this client must not claim
		if err := d.writer.Refresh(ctx); err != nil {
			return withErrno(err)
		}
	}
	return withErrno(d.session.Change(ctx, d.writer.Caller(), d.writer.VDI().ID, deferred, fn))
}

func (d *device) Extents(ctx context.Context, off, n uint64, yield func(length uint64, state nbd.ExtentState) bool) error {
	return withErrno(d.view(n, nil).Extents(ctx, off, n, func(length uint64, x blockdev.Extent) bool { return yield(length, extentState(x)) }))
}

// extentState returns what a client is told of an extent.
func extentState(x blockdev.Extent) nbd.ExtentState {
	switch x {
	case blockdev.ExtentHole:
		return nbd.ExtentHole | nbd.ExtentZero
	case blockdev.ExtentShared:
		return nbd.ExtentShared
	}
	return 0
}

func (d *device) Flush(ctx context.Context) (err error) {
	defer d.record(metrics.Flush, 0, d.now(), &err)
	if d.session == nil {
		return nil
	}
	return withErrno(d.session.Flush(ctx, func() error { return d.disk.Flush(ctx) }))
}

// now reads the clock only if the node has metrics.
func (d *device) now() (t time.Time) {
	if d.disk.Session.host.metrics != nil {
		t = time.Now()
	}
	return t
}

// record adds a request of n bytes to the metrics. A request whose client has gone is no failure.
func (d *device) record(op metrics.Op, n int, began time.Time, err *error) {
	s := d.disk.Session
	if s.host.metrics == nil {
		return
	}
	q := metrics.Request{Frontend: metrics.Vhost, Op: op, VDI: s.sel.Name, Bytes: uint32(n), Took: time.Since(began)}
	if d.caller.Client.Kind == sheep.KindNBD {
		q.Frontend = metrics.NBD
	}
	q.Failed = *err != nil && sheep.IsAny(*err, syscall.EIO, syscall.ENOSPC) && d.present(0).Err() == nil
	s.host.metrics.Client(q)
}

// Limited implements nbd.Throttler.
func (d *device) Limited() bool {
	s := d.disk.Session
	return s.host.limiter.Limited(s.sel.Name)
}

// Throttle implements nbd.Throttler.
func (d *device) Throttle(ctx context.Context, n uint32) error {
	s := d.disk.Session
	return s.host.limiter.Wait(ctx, s.sel.Name, n)
}

// Acked implements nbd.Acker. The client has received the write loss err, so later flushes
// need not report it.
func (d *device) Acked(err error) { sheep.Acked(err) }

// closeTimeout bounds the flush and the end of the attachment at the end of a connection.
const closeTimeout = 30 * time.Second

func (d *device) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	err := d.disk.Close(ctx)
	if d.session != nil {
		err = errors.Join(err, d.session.Close(ctx, d.left()))
	}
	return err
}

// withErrno returns err with the error number that an NBD client is to get. Unlisted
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
