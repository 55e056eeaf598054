package vhostclient

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
)

// A Disk is a load.Device for requests of whole sectors, up to 64 KiB. It is safe for
// concurrent use.
type Disk struct {
	*Frontend
	size int64

	free       chan Slot
	done       [QueueSize]chan struct{}
	submitting sync.Mutex
	interrupts sync.WaitGroup
}

// Dial starts a guest with the disk at the socket path.
func Dial(path string) (*Disk, error) { return DialWith(path, BaseFeatures|FeatureFlush) }

// DialWith is Dial for a driver that knows these features.
func DialWith(path string, features uint64) (*Disk, error) {
	f, err := New()
	f.Features = features
	d := &Disk{Frontend: f, free: make(chan Slot, QueueSize)}
	if err == nil {
		err = f.Connect(path)
	}
	if err == nil {
		d.size, err = f.Capacity()
	}
	if err == nil {
		err = f.Start()
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	for s := range Slot(QueueSize) {
		d.done[s] = make(chan struct{}, 1)
		d.free <- s
	}
	d.interrupts.Go(d.complete)
	return d, nil
}

func (d *Disk) complete() {
	for {
		if s, err := d.Await(); err == nil {
			d.done[s] <- struct{}{}
		} else if !errors.Is(err, os.ErrDeadlineExceeded) {
			return
		}
	}
}

// Close ends the guest. No request may be running.
func (d *Disk) Close() {
	d.call.Close()
	d.interrupts.Wait()
	d.Frontend.Close()
}

// Size returns the bytes that the disk had at first.
func (d *Disk) Size() int64 { return d.size }

// ReadAt fills p from byte off.
func (d *Disk) ReadAt(ctx context.Context, p []byte, off int64) error { return d.do(ctx, Read, p, off) }

// WriteAt writes p at byte off.
func (d *Disk) WriteAt(ctx context.Context, p []byte, off int64) error {
	return d.do(ctx, Write, p, off)
}

// Flush makes the completed writes durable.
func (d *Disk) Flush(ctx context.Context) error { return d.do(ctx, Flush, nil, 0) }

func (d *Disk) do(ctx context.Context, kind uint64, p []byte, off int64) error {
	s := <-d.free
	if kind == Write {
		copy(d.Memory[s.Data():], p)
	}
	d.Prepare(s, kind, uint64(off/sectorSize), uint64(len(p)))
	d.submitting.Lock()
	d.Submit(s)
	d.submitting.Unlock()
	select {
	case <-d.done[s]:
	case <-ctx.Done():
		return context.Cause(ctx) // the server still has the slot
	}
	defer func() { d.free <- s }()
	if status := d.Memory[s.Status()]; status != 0 {
		return fmt.Errorf("request of kind %d at byte %d: status %d", kind, off, status)
	}
	if kind == Read {
		copy(p, d.Memory[s.Data():])
	}
	return nil
}
