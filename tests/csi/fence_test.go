package csi_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"os"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"sheepdog/sheep/base/wait"
	"sheepdog/tests/lib/rig"
)

// sector returns 4 KiB that tell a number.
func sector(n uint64) []byte { return bytes.Repeat(binary.BigEndian.AppendUint64(nil, n), 512) }

// A writer is a pod that writes on, whatever errors it gets.
type writer struct {
	t    *testing.T
	stop func() (last uint64, first error) // the last write that has succeeded, and the first error
	done chan struct{}                     // gets a value after a write, if somebody waits
}

func startWriter(t *testing.T, write func(n uint64) error) *writer {
	ctx, cancel := context.WithCancel(t.Context())
	w := &writer{t: t, done: make(chan struct{})}
	var (
		wg    sync.WaitGroup
		last  uint64
		first error
	)
	wg.Go(func() {
		for n := uint64(1); wait.Sleep(ctx, 5*time.Millisecond) == nil; n++ {
			if err := write(n); err == nil {
				last = n
			} else if first == nil {
				first = err
			}
			wait.Signal(w.done)
		}
	})
	w.stop = func() (uint64, error) {
		cancel()
		wg.Wait()
		return last, first
	}
	return w
}

// await waits until n more writes have ended.
func (w *writer) await(n int) {
	w.t.Helper()
	for range n {
		select {
		case <-w.done:
		case <-time.After(rig.Timeout):
			w.t.Fatal("a write hangs")
		}
	}
}

// reattach repeats the publication to this node, as the attacher does.
func (c *claim) reattach() {
	c.w.t.Helper()
	err := c.attach(here)
	for status.Code(err) == codes.Unavailable && wait.Sleep(c.w.ctx, 100*time.Millisecond) == nil {
		err = c.attach(here)
	}
	rig.NoError(c.w.t, err)
}

func TestUnpublishIsAFence(t *testing.T) {
	w := newNode(t, 1)
	fence(w)
	w.wantBare()
}

// fence takes two volumes from a node whose pods write on, and gives them back to it.
func fence(w *world) {
	t := w.t
	raw, files := w.claim(claim{name: "fenced-raw", kind: block, size: 16 * mib}), w.claim(claim{name: "fenced-files", size: 16 * mib})
	device, err := os.OpenFile(raw.up(), os.O_RDWR|unix.O_DSYNC, 0)
	rig.NoError(t, err, put(files.up()+"/old", sector(7)))
	defer device.Close()
	writers := []*writer{
		startWriter(t, func(n uint64) error { _, err := device.WriteAt(sector(n), 0); return err }),
		startWriter(t, func(n uint64) error { return put(fmt.Sprint(files.path("pod"), "/", n%4), sector(n)) }),
	}
	for i, c := range []*claim{raw, files} {
		writers[i].await(5)
		w.want(c.attach(elsewhere), codes.FailedPrecondition, "is published to "+here)
		rig.NoError(t, c.detach(here))
		fenced := w.read(c.name, 16*mib)
		writers[i].await(5)
		rig.NoError(t, c.attach(elsewhere), c.detach(here)) // a late repetition spares the successor
		w.want(c.delete(), codes.FailedPrecondition, elsewhere)
		rig.NoError(t, c.detach(elsewhere))
		w.want(c.attach(here), codes.Unavailable, "has not released its device")
		writers[i].await(5)
		last, err := writers[i].stop()
		if err == nil || c == raw && last > binary.BigEndian.Uint64(fenced) {
			t.Errorf("%s: the pod has had the error %v, and success with write %d", c.name, err, last)
		}
		rig.NoError(t, rig.SameBytes(w.read(c.name, 16*mib), fenced, 0))
	}

	// The kubelet replaces the pods, and does not stage again.
	device.Close()
	rig.NoError(t, raw.unpublish("pod"), files.unpublish("pod"))
	w.write(raw.name, 0, sector(0))
	for _, c := range []*claim{raw, files} {
		c.reattach()
		rig.NoError(t, c.publish("pod", false))
	}
	wantFile(t, raw.path("pod"), sector(0))
	wantFile(t, files.path("pod")+"/old", sector(7))
	rig.NoError(t, put(raw.path("pod"), sector(1)), put(files.path("pod")+"/new", sector(1)))
	raw.down()
	files.down()
}
