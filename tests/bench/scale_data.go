package main

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/load"
)

// dataRows measures the data path at real sizes.
func dataRows() []scaleRow {
	return []scaleRow{
		{run: (*site).firstWriteToClone, lines: []scaleLine{
			{"first 4 KiB into an object of a clone, 8 nodes: network", "≤ 0.4 MiB"},
			{"its space", "≤ 0.4 MiB"},
			{"its time, in overwrites", "≤ 5"},
		}},
		{run: (*site).streams, lines: []scaleLine{
			{"1 MiB stream of 2 GiB: first fill", "≥ 1.4 × base"},
			{"99 % of its writes", "≤ 0.3 × base"},
			{"overwrite", "≥ 1.4 × base"},
		}},
		{run: (*site).scatteredCreations, withC: true, lines: []scaleLine{
			{"scattered first writes into a thin volume (C: its own protocol, local driver)", "≥ 1.5 × C"},
		}},
		{run: (*site).sheepfs, lines: []scaleLine{
			{"sheepfs (local driver), 4 KiB at depth 16: direct reads", "≥ 1.4 × base"},
			{"direct writes", "≥ 1.4 × base"},
			{"writes through the page cache", "≥ 4 × base"},
			{"reads under a loop device", "≥ 3 × base"},
			{"1 MiB direct writes", "≥ base"},
		}},
		{run: (*site).emptyNode, lines: []scaleLine{{"space that an empty node takes", "≤ 32 MB"}}},
	}
}

func (s *site) firstWriteToClone() []string {
	s.form(8, smallJournal...)
	objects := s.scaled(256)
	s.check(s.dense(0, "image", objects).Close())
	s.dog("vdi", "snapshot", "-s", "base", "image")
	s.dog("vdi", "clone", "-s", "base", "image", "clone")
	dev := s.open(0, "clone")
	settledCPU(s.Nodes...)
	received, space := s.sum(s.received), s.sum(s.space)
	first := s.writeEach(dev, 1)
	s.check(dev.Flush(s.t.ctx))
	received = s.sum(s.received) - received
	time.Sleep(time.Second) // the stores may begin to copy after a pause, which looks like rest
	settledCPU(s.Nodes...)
	space = s.sum(s.space) - space
	return []string{mebibytes(received / objects), mebibytes(space / objects), fmt.Sprintf("%.1f", first.Seconds()/s.writeEach(dev, 1).Seconds())}
}

func (s *site) streams() []string {
	s.form(3)
	dev := s.create(0, "stream", s.scaled(512))
	rate, p99 := s.stream(dev)
	again, _ := s.stream(dev)
	return []string{rate, p99.Round(100 * time.Microsecond).String(), again}
}

// stream writes all of dev in pieces of 1 MiB, four at a time, and flushes it.
func (s *site) stream(dev load.Device) (rate string, p99 time.Duration) {
	piece, took := load.Noise(1<<20), make([]time.Duration, dev.Size()>>20)
	var writers errgroup.Group
	writers.SetLimit(4)
	began := time.Now()
	for i := range took {
		writers.Go(func() error {
			defer func(sent time.Time) { took[i] = time.Since(sent) }(time.Now())
			return dev.WriteAt(s.t.ctx, piece, int64(i)<<20)
		})
	}
	s.check(writers.Wait())
	s.check(dev.Flush(s.t.ctx))
	slices.Sort(took)
	return fmt.Sprintf("%.0f MiB/s", float64(len(took))/time.Since(began).Seconds()), took[len(took)*99/100]
}

func (s *site) scatteredCreations() []string {
	objects := s.scaled(5000)
	var dev load.Device
	if subject := s.cfg.subject[0]; subject.name == "C" {
		c := harness.Start(s.t, harness.Config{Sheep: subject.sheep, Dog: subject.dog})
		c.Format(3)
		c.Dog("vdi", "create", "bench", fmt.Sprint(objects*objectSize))
		d := open(s.t, c, guestFlush)
		defer d.Close()
		dev = d
	} else {
		s.form(3)
		dev = s.create(0, "thin", objects)
	}
	return []string{fmt.Sprintf("%.0f /s", float64(objects)/s.writeEach(dev, guestDepth).Seconds())}
}

// sheepfs has one mount at a time, because a volume has one writer.
func (s *site) sheepfs() []string {
	cfg := s.cfg
	cfg.size = s.scaled(128) * objectSize
	c := start(s.t, cfg, cfg.subject[0], 3)
	mount := func(use func(*rawFile), args ...string) {
		one := &bench{ctx: s.t.ctx, exit: s.t.exit}
		defer one.finish()
		use(sheepfsVolume(one, cfg, c, args...))
	}
	rate := func(j job, dev load.Device) string {
		f, _ := measure(s.t, cfg, j, dev)
		return f.rate(j)
	}
	reads, writes := job{"reads", false, 4 << 10, 16, 0}, job{"writes", true, 4 << 10, 16, 64}
	values := make([]string, 5)
	mount(func(f *rawFile) {
		values[0], values[1], values[4] = rate(reads, f), rate(writes, f), rate(job{"stream", true, 1 << 20, 4, 64}, f)
		s.underLoopDevice(f, func(loop *rawFile) { values[3] = rate(reads, loop) })
	})
	mount(func(f *rawFile) { values[2] = rate(writes, f) }, "--pagecache")
	return values
}

// underLoopDevice lends use a loop device over f, past the page cache of that device.
func (s *site) underLoopDevice(f *rawFile, use func(*rawFile)) {
	out, err := exec.Command("losetup", "--find", "--show", "--direct-io=on", f.f.Name()).CombinedOutput()
	path := strings.TrimSpace(string(out))
	if err != nil {
		s.t.Fatalf("losetup: %v: %s", err, path)
	}
	defer exec.Command("losetup", "--detach", path).Run()
	loop, err := os.OpenFile(path, os.O_RDWR|syscall.O_DIRECT, 0)
	s.check(err)
	defer loop.Close()
	use(&rawFile{f: loop, size: f.size})
}

func (s *site) emptyNode() []string {
	s.form(3)
	settledCPU(s.Nodes...)
	return []string{fmt.Sprintf("%.0f MB", float64(s.space(0))/1e6)}
}

func (s *site) manyDisks() []string {
	s.form(3)
	var made atomic.Int64
	grow := func(count int64) {
		var dogs errgroup.Group
		dogs.SetLimit(4)
		for range count - made.Load() {
			dogs.Go(func() error {
				if r := s.Run(0, nil, "vdi", "create", fmt.Sprint("volume", made.Add(1)), "1G"); r.Code != 0 {
					return fmt.Errorf("dog vdi create: %s", r.Stderr)
				}
				return nil
			})
		}
		s.check(dogs.Wait())
	}
	grow(s.scaled(2000))
	settledCPU(s.Nodes...)
	before := s.sum(s.traffic)
	s.dog("vdi", "list", "volume1")
	traffic := s.sum(s.traffic) - before
	grow(s.scaled(5000))
	began := time.Now()
	out, _ := exec.CommandContext(s.t.ctx, "nbdinfo", "--list", "nbd+unix://?socket="+s.socket(0)).Output() // the count shows a failure
	return []string{mebibytes(traffic), fmt.Sprintf("%d in %s", strings.Count(string(out), `export="volume`), seconds(time.Since(began)))}
}
