package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/load"
	"sheepdog/tests/lib/native"
)

const (
	objectSize  = 4 << 20
	growthBlock = 4 << 10
	manyDisks   = 200
)

// A growth measures how the cost of operations changes with the number of objects, disks
// and snapshots. Each row of its table has a small and a large case.
type growth struct {
	t     *bench
	cfg   config
	c     *harness.Cluster
	table strings.Builder
}

func runGrowth(t *bench, cfg config) string {
	g := &growth{t: t, cfg: cfg}
	g.table.WriteString("| case | first | cost | second | cost | ratio |\n|---|---|---|---|---|---|\n")
	for _, part := range []struct {
		name string
		run  func()
	}{
		{"size", g.size}, {"objects", g.objects}, {"restart", g.restart}, {"failover", g.failover},
		{"clone", g.clone}, {"stream", g.stream}, {"disks", g.disks}, {"snapshots", g.snapshots},
	} {
		if strings.Contains(part.name, cfg.only) {
			g.c = start(t, cfg, cfg.subject[0], 3)
			part.run()
			t.finish()
		}
	}
	return g.table.String()
}

// size compares snapshots of disks that differ only in their size.
func (g *growth) size() {
	const objects = 1000
	for _, layout := range []string{"adjacent", "scattered"} {
		var commands []string
		for _, tib := range []int64{1, 4} {
			name, stride := fmt.Sprint(layout, tib), int64(objectSize)
			if layout == "scattered" {
				stride *= tib << 40 / objectSize / objects
			}
			g.thinDisk(name, tib<<40, objects, stride).Close()
			commands = append(commands, "vdi snapshot "+name)
		}
		took := g.medians(commands...)
		g.row(fmt.Sprintf("snapshot, %d %s objects", objects, layout), "1 TiB", took[0], "4 TiB", took[1])
	}
}

// objects compares writes to, and deletions of, disks with few and with many objects.
func (g *growth) objects() {
	few, many := g.cfg.objects*3/20, g.cfg.objects
	costs := func(name string, objects int64) (overwrite time.Duration, memory int64) {
		d := g.thinDisk(name, objects*objectSize, objects, objectSize)
		defer d.Close()
		return g.overwrite(firstBlocks{d}), g.c.Nodes[0].Memory()
	}
	small, large := fmt.Sprint(few, " objects"), fmt.Sprint(many, " objects")
	fewWrite, fewMemory := costs("few", few)
	manyWrite, manyMemory := costs("many", many)
	g.row("4 KiB overwrite, daemons' time", small, fewWrite, large, manyWrite)
	g.sizeRow("memory of a busy daemon", small, fewMemory, large, manyMemory)

	other := open(g.t, g.c, 64)
	defer other.Close()
	quiet := g.writes(other).P99
	deletion := g.dog("vdi delete many")
	g.row("4 KiB write to another disk, 99%", "before the deletion", quiet, "just after it", g.writes(other).P99)
	g.row("dog vdi delete", small, g.dog("vdi delete few"), large, deletion)
}

// overwrite returns the daemons' processor time for one small write to dev.
func (g *growth) overwrite(dev load.Device) time.Duration {
	before := settledCPU(g.c.Nodes...)
	count := g.writes(dev).Count
	return (settledCPU(g.c.Nodes...) - before) / time.Duration(max(count, 1))
}

// restart compares the processor time of a start just after the creation of many objects,
// with and without a journal to replay.
func (g *growth) restart() {
	g.thinDisk("many", g.cfg.objects*objectSize, g.cfg.objects, objectSize).Close()
	g.c.Kill()
	n := g.c.Nodes[0]
	n.Start()
	killed := settledCPU(n)
	n.Stop()
	n.Start()
	g.row(fmt.Sprintf("start with %d objects, daemon's time", g.cfg.objects), "after a stop", settledCPU(n), "after kill -9", killed)
}

// failover compares the first flush after the restart of a disk's owner, for few and for many
// objects that were written and flushed before.
func (g *growth) failover() {
	const unflushed = 16
	firstFlush := func(objects int64) time.Duration {
		name := fmt.Sprint("written", objects)
		d := g.thinDisk(name, objects*objectSize, objects, objectSize)
		defer d.Close()
		for range 4 { // as a file system commits
			fill(g.t, firstBlocks{d}, unflushed*growthBlock, growthBlock)
		}
		g.c.Nodes[0].Kill()
		g.c.Nodes[0].Start()
		g.c.WaitRunning()
		again := g.open(name)
		defer again.Close()
		began := time.Now()
		fill(g.t, again, growthBlock, growthBlock)
		defer g.c.WaitRecovered()
		return time.Since(began)
	}
	few, many := g.cfg.objects/100, g.cfg.objects/5
	g.row("write and flush after the owner's restart", fmt.Sprint(few, " objects"), firstFlush(few), fmt.Sprint(many, " objects"), firstFlush(many))
}

// clone compares the first write into each object of a clone with an overwrite.
func (g *growth) clone() {
	g.dog("vdi snapshot -s base bench")
	g.dog("vdi clone -s base bench clone")
	d := g.open("clone")
	defer d.Close()
	objects := time.Duration(max(d.Size()/objectSize, 1))
	writeEach := func() time.Duration {
		began := time.Now()
		fill(g.t, firstBlocks{d}, firstBlocks{d}.Size(), growthBlock)
		return time.Since(began) / objects
	}
	before := settledCPU(g.c.Nodes...)
	latency := writeEach()
	time.Sleep(time.Second) // the stores begin to copy after a pause, which looks like rest
	work := (settledCPU(g.c.Nodes...) - before) / objects
	g.row("4 KiB into a clone, client's time", "overwrite", writeEach(), "first write", latency)
	g.row("4 KiB into a clone, daemons' time", "overwrite", g.overwrite(d), "first write", work)
}

// stream compares what a sequential writer sends with what reaches one node's disk.
func (g *growth) stream() {
	d := g.thinDisk("stream", g.cfg.size, 0, 0)
	defer d.Close()
	settledCPU(g.c.Nodes...)
	before := written(g.t, g.c.Nodes[0])
	fill(g.t, d, g.cfg.size, 64<<10)
	settledCPU(g.c.Nodes...)
	g.sizeRow("a stream of 64 KiB writes", "sent", g.cfg.size, "on one disk", written(g.t, g.c.Nodes[0])-before)
}

func (g *growth) disks() {
	g.repeat("disks", "vdi list", func(i int) string { return fmt.Sprintf("vdi create disk%d 1G", i) })
	closed := g.c.Nodes[0].Memory()
	for i := range manyDisks {
		d := g.open(fmt.Sprint("disk", i))
		defer d.Close()
		fill(g.t, d, growthBlock, growthBlock)
	}
	g.sizeRow(fmt.Sprintf("memory with %d disks", manyDisks), "closed", closed, "open", g.c.Nodes[0].Memory())
}

func (g *growth) snapshots() {
	g.repeat("snapshots", "vdi snapshot bench", func(int) string { return "vdi snapshot bench" })
}

// repeat measures a command after 20 and after 200 commands of grow.
func (g *growth) repeat(unit, command string, grow func(i int) string) {
	const few, many = manyDisks / 10, manyDisks
	var small time.Duration
	for i := range many {
		if i == few {
			small = g.medians(command)[0]
		}
		g.dog(grow(i))
	}
	g.row("dog "+command, fmt.Sprint(few, " ", unit), small, fmt.Sprint(many, " ", unit), g.medians(command)[0])
}

// thinDisk creates a disk of size bytes with one block at each of the first multiples of stride.
func (g *growth) thinDisk(name string, size, objects, stride int64) *native.Disk {
	g.c.Dog("vdi", "create", name, fmt.Sprint(size))
	d := g.open(name)
	var writers errgroup.Group
	writers.SetLimit(32)
	block := load.Noise(growthBlock)
	for i := range objects {
		writers.Go(func() error { return d.WriteAt(g.t.ctx, block, i*stride) })
	}
	if err := writers.Wait(); err != nil {
		g.t.Fatal(err)
	}
	return d
}

func (g *growth) open(name string) *native.Disk {
	d, err := native.Open(g.t.ctx, native.Config{Servers: g.c.Addrs(0)[:1], WriteBack: true}, name)
	if err != nil {
		g.t.Fatal(err)
	}
	return d
}

// firstBlocks shows only the first block of each object to a writer.
type firstBlocks struct{ *native.Disk }

func (d firstBlocks) Size() int64 { return d.Disk.Size() / objectSize * growthBlock }

func (d firstBlocks) WriteAt(ctx context.Context, p []byte, off int64) error {
	return d.Disk.WriteAt(ctx, p, off/growthBlock*objectSize)
}

func (g *growth) writes(dev load.Device) load.Speed {
	s, err := load.Measure(g.t.ctx, load.Job{Write: true, Block: growthBlock, Depth: 16, Flush: 64}, dev, g.cfg.time)
	if err != nil {
		g.t.Fatal(err)
	}
	return s
}

// dog returns how long a command of dog takes.
func (g *growth) dog(command string) time.Duration {
	began := time.Now()
	g.c.Dog(strings.Fields(command)...)
	return time.Since(began)
}

// medians runs the commands in turn for all rounds, and returns the median time of each.
func (g *growth) medians(commands ...string) (medians []time.Duration) {
	times := make([][]time.Duration, len(commands))
	for range g.cfg.rounds {
		for i, command := range commands {
			times[i] = append(times[i], g.dog(command))
		}
	}
	for _, all := range times {
		slices.Sort(all)
		medians = append(medians, all[len(all)/2])
	}
	return medians
}

func (g *growth) row(name, small string, a time.Duration, large string, b time.Duration) {
	g.print("| %s | %s | %.2f ms | %s | %.2f ms | %.2f |", name, small, 1000*a.Seconds(), large, 1000*b.Seconds(), b.Seconds()/a.Seconds())
}

func (g *growth) sizeRow(name, small string, a int64, large string, b int64) {
	g.print("| %s | %s | %d MiB | %s | %d MiB | %.2f |", name, small, a>>20, large, b>>20, float64(b)/float64(a))
}

func (g *growth) print(format string, args ...any) {
	line := fmt.Sprintf(format, args...)
	g.t.Logf("%s", line)
	g.table.WriteString(line + "\n")
}
