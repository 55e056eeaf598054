package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"sheepdog/tests/lib/load"
)

// A guest sends random requests of 4 KiB: so many at a time, with this share of reads, and with a
// flush after so many writes.
const (
	guestDepth = 16
	guestReads = 0.7
	guestFlush = 64
)

// sampleEvery is the resolution of a timeline.
const sampleEvery = 100 * time.Millisecond

// A timeline has the number of answered requests at each multiple of sampleEvery.
type timeline []int64

// rate returns the requests a second over all of l.
func (l timeline) rate() float64 {
	return float64(l[len(l)-1]-l[0]) / (float64(len(l)-1) * sampleEvery.Seconds())
}

// steps returns the requests between each two samples.
func (l timeline) steps() (steps []int64) {
	for ; len(l) > 1; l = l[1:] {
		steps = append(steps, l[1]-l[0])
	}
	return steps
}

// worst returns the lowest rate of any window of that length.
func (l timeline) worst(window time.Duration) float64 {
	worst := l.rate()
	for n := int(window/sampleEvery) + 1; len(l) >= n; l = l[1:] {
		worst = min(worst, l[:n].rate())
	}
	return worst
}

// beside runs a guest on each device, alone and then during event. The guests check what they read.
func (s *site) beside(devices []load.Device, event func()) (alone, during timeline) {
	ctx, stop := context.WithCancel(s.t.ctx)
	defer stop()
	var guests errgroup.Group
	var answered, sampled atomic.Int64
	for _, dev := range devices {
		var writes atomic.Int64
		for lane := range int64(guestDepth) {
			guests.Go(func() error { return guestLane(ctx, dev, lane, &answered, &writes) })
		}
	}
	var all timeline
	guests.Go(func() error {
		for began := time.Now(); ctx.Err() == nil; sampled.Add(1) {
			all = append(all, answered.Load())
			time.Sleep(time.Until(began.Add(time.Duration(len(all)) * sampleEvery)))
		}
		return nil
	})
	time.Sleep(s.cfg.time) // the first writes to each object cost more
	first := sampled.Load()
	time.Sleep(2 * s.cfg.time)
	middle := sampled.Load()
	event()
	time.Sleep(3 * time.Second)
	stop()
	s.check(guests.Wait())
	s.t.Logf("requests in each %v from the event on: %v", sampleEvery, all[middle-1:].steps())
	return all[first:middle], all[middle-1:]
}

// guestLane sends one request at a time until ctx ends. No other lane uses its blocks.
func guestLane(ctx context.Context, dev load.Device, lane int64, answered, writes *atomic.Int64) (err error) {
	out, in := load.Noise(growthBlock), make([]byte, growthBlock)
	written := make(map[int64]uint64)
	io := context.WithoutCancel(ctx)
	for ; err == nil && ctx.Err() == nil; answered.Add(1) {
		off := (rand.Int64N(dev.Size()/growthBlock/guestDepth)*guestDepth + lane) * growthBlock
		if rand.Float64() < guestReads {
			err = dev.ReadAt(io, in, off)
			if want, known := written[off]; err == nil && known && binary.LittleEndian.Uint64(in) != want {
				err = fmt.Errorf("the block at %d is not what the guest has written", off)
			}
			continue
		}
		written[off] = rand.Uint64()
		binary.LittleEndian.PutUint64(out, written[off])
		if err = dev.WriteAt(io, out, off); err == nil && writes.Add(1)%guestFlush == 0 {
			err = dev.Flush(io)
		}
	}
	return err
}
