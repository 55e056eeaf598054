package vhostuser

import (
	"context"
	"sync/atomic"
	"time"

	"sheepdog/sheep/base/block"
)

// A disk is the Export as one connection uses it. The first queue that starts opens the
// Device. So the target of a live migration can connect while the source has the disk.
type disk struct {
	export   Export
	client   block.Client
	interval time.Duration
	log      *limitedLog
	size     atomic.Uint64 // bytes; only grows

	sem chan struct{} // of capacity 1; guards dev
	dev block.Device  // nil while closed
}

// open returns the open Device. It tries until it succeeds, and returns nil if giveUp is
// closed first.
func (d *disk) open(ctx context.Context, giveUp <-chan struct{}) block.Device {
	if !d.acquire(giveUp) {
		return nil
	}
	defer d.release()
	for d.dev == nil {
		dev, err := d.export.Open(ctx, d.client)
		if err == nil {
			d.dev = dev
			break
		}
		d.log.warn("a vhost-user guest waits for its volume", err)
		select {
		case <-time.After(d.interval):
		case <-giveUp:
			return nil
		}
	}
	return d.dev
}

func (d *disk) acquire(giveUp <-chan struct{}) bool {
	select {
	case d.sem <- struct{}{}:
		return true
	case <-giveUp:
		return false
	}
}

func (d *disk) release() { <-d.sem }

// close flushes and closes the Device, if it is open. No queue may run.
func (d *disk) close(ctx context.Context) {
	d.acquire(nil)
	defer d.release()
	if d.dev == nil {
		return
	}
	if err := d.dev.Flush(ctx); err != nil {
		d.log.warn("vhost-user volume not flushed", err)
	}
	if err := d.dev.Close(); err != nil {
		d.log.warn("vhost-user volume not closed", err)
	}
	d.dev = nil
}

// watchSize follows the size of the Export until ctx ends, and signals each reading.
func (d *disk) watchSize(ctx context.Context, polled chan<- struct{}) {
	for {
		select {
		case <-time.After(d.interval):
		case <-ctx.Done():
			return
		}
		_ = d.readSize(ctx) // the guest's requests report a disk that fails
		select {
		case polled <- struct{}{}:
		default:
		}
	}
}

// readSize adopts a larger size, once the Device accepts it.
func (d *disk) readSize(ctx context.Context) error {
	size, err := d.export.Size(ctx)
	if err != nil || size <= d.size.Load() {
		return err
	}
	if !d.acquire(ctx.Done()) {
		return context.Cause(ctx)
	}
	defer d.release()
	if d.dev != nil {
		if _, err := d.dev.Size(ctx); err != nil {
			return err
		}
	}
	d.size.Store(size)
	return nil
}
