package main

import (
	"cmp"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/base/placement"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/load"
	"sheepdog/tests/lib/native"
)

// A job is one way to use a disk.
type job struct {
	name  string
	write bool
	block int
	depth int
	flush int // writes between flushes, 0 if each is durable when answered
}

func jobs() []job {
	var all []job
	for _, mode := range []struct {
		name  string
		flush int
	}{{"write-through", 0}, {"write-back, a flush every 64 writes", 64}} {
		for _, depth := range []int{1, 16} {
			all = append(all, job{fmt.Sprintf("4 KiB random write, depth %d, %s", depth, mode.name), true, 4 << 10, depth, mode.flush})
		}
		all = append(all, job{"1 MiB sequential write, " + mode.name, true, 1 << 20, 1, mode.flush})
	}
	for _, depth := range []int{1, 16} {
		all = append(all, job{fmt.Sprintf("4 KiB random read, depth %d", depth), false, 4 << 10, depth, 0})
	}
	return append(all, job{"1 MiB sequential read", false, 1 << 20, 1, 0})
}

// A figure is the result of a job.
type figure struct {
	perSecond float64 // operations
	p99       time.Duration
	cpu       time.Duration // of the daemons, per operation
}

// A row is a job at a number of copies, measured for each subject.
type row struct {
	job    job
	copies int
	raw    figure
	by     []figure // one for each subject
	ratios []ratio  // of the first subject to each other one
}

type results struct {
	subjects []string
	rows     []*row
}

// run measures all subjects in turns, so that other load on the machine affects them
// alike.
func run(t *bench, cfg config) results {
	var r results
	for _, s := range cfg.subject {
		r.subjects = append(r.subjects, s.name)
	}
	for _, copies := range cfg.copies {
		var cs []*harness.Cluster
		one := &bench{ctx: t.ctx}
		t.Cleanup(one.finish) // if a failure ends the program
		for _, s := range cfg.subject {
			c := start(one, cfg, s, copies)
			growJournals(one, c, copies)
			cs = append(cs, c)
		}
		raw := newRawFile(one, cfg.size)
		for _, j := range jobs() {
			if strings.Contains(j.name, cfg.only) {
				r.rows = append(r.rows, compare(t, cfg, j, copies, raw, cs))
			}
		}
		one.finish()
	}
	return r
}

// start makes a cluster with a disk full of noise.
func start(t *bench, cfg config, s subject, copies int) *harness.Cluster {
	c := harness.New(t, harness.Config{Sheep: s.sheep, Dog: s.dog})
	for !gatewayHoldsItsShare(c, cfg.size, copies) {
		c.Nodes[0].Port = harness.FreePort(t)
	}
	c.Join()
	c.Format(copies)
	c.Dog("vdi", "create", "bench", strconv.FormatInt(cfg.size, 10))
	d := open(t, c, 64)
	defer d.Close()
	fill(t, d, cfg.size, 1<<20)
	return c
}

// gatewayHoldsItsShare reports whether the first node would hold an average share of the volume's
// objects. The ports decide that, and a local object is much faster than a remote one. With one
// copy of 32 objects, two random clusters of the same build differ by a tenth.
func gatewayHoldsItsShare(c *harness.Cluster, size int64, copies int) bool {
	var nodes []sheep.Node
	for _, n := range c.Nodes {
		nodes = append(nodes, sheep.Node{Addr: netip.MustParseAddrPort(n.Addr()), VNodes: placement.DefaultVNodes, Zone: sheep.ZoneID(n.ID)})
	}
	ring, objects, held := placement.NewRing(nodes), (size+objectSize-1)/objectSize, 0.0
	for i := range uint32(objects) {
		if slices.Contains(ring.Place(sheep.DataObject(placement.HashName("bench"), i), sheep.Replicated(uint8(copies))), 0) {
			held++
		}
	}
	share := float64(objects) * float64(copies) / float64(len(nodes))
	return math.Abs(held-share) <= max(0.5, share/50)
}

// growJournals brings the journals of a new cluster to their full size, which they reach once in
// the life of a store. Otherwise the first cases would pay for that.
func growJournals(t *bench, c *harness.Cluster, copies int) {
	const perNode = 256 << 20 // bytes
	j := load.Job{Write: true, Block: 32 << 10, Depth: 16, Flush: 256}
	d := open(t, c, j.Flush)
	defer d.Close()
	for left := int64(perNode * len(c.Nodes) / copies / j.Block); left > 0; {
		s, err := load.Measure(t.ctx, j, d, time.Second)
		if err != nil {
			t.Fatalf("grow the journals: %v", err)
		}
		left -= s.Count
	}
}

func open(t *bench, c *harness.Cluster, flush int) *native.Disk {
	d, err := native.Open(t.ctx, native.Config{Servers: c.Addrs(0)[:1], WriteBack: flush > 0}, "bench")
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// compare runs a job on each cluster, in turns, and then on the file. The first round does not
// count, because caches grow in it. The order changes with each round, so that no
// cluster always inherits the busy drive of another.
func compare(t *bench, cfg config, j job, copies int, file *rawFile, cs []*harness.Cluster) *row {
	by := make([][]figure, len(cs))
	for round := range 1 + cfg.rounds {
		for turn := range cs {
			i := (round + turn) % len(cs)
			if f := measureCluster(t, cfg, j, cs[i]); round > 0 {
				by[i] = append(by[i], f)
			}
		}
	}
	file.each = j.flush == 0
	raw := make([]figure, min(cfg.rounds, 3))
	for round := range raw {
		raw[round], _ = measure(t, cfg, j, file)
	}
	r := &row{job: j, copies: copies, raw: median(raw)}
	for _, other := range by[1:] {
		r.ratios = append(r.ratios, newRatio(by[0], other))
	}
	t.Logf("%d copies, %s\n  raw %s", copies, j.name, r.raw.describe(j))
	for i, figures := range by {
		r.by = append(r.by, median(figures))
		t.Logf("  %-3s %s", cfg.subject[i].name, r.by[i].describe(j))
	}
	return r
}

func measureCluster(t *bench, cfg config, j job, c *harness.Cluster) figure {
	d := open(t, c, j.flush)
	defer d.Close()
	before := cpu(c.Nodes...)
	f, n := measure(t, cfg, j, d)
	f.cpu = (settledCPU(c.Nodes...) - before) / time.Duration(max(1, n))
	return f
}

// A ratio has the quartiles of the ratios of two subjects, round by round. A machine's speed
// drifts from minute to minute, and two runs of one round share that drift.
type ratio struct{ low, middle, high float64 }

func newRatio(ours, theirs []figure) ratio {
	all := make([]float64, len(ours))
	for i := range all {
		all[i] = ours[i].perSecond / theirs[i].perSecond
	}
	slices.Sort(all)
	n := len(all)
	return ratio{all[n/4], (all[(n-1)/2] + all[n/2]) / 2, all[n-1-n/4]}
}

func (r ratio) String() string { return fmt.Sprintf("%.2f (%.2f to %.2f)", r.middle, r.low, r.high) }

// median returns the figure in the middle.
func median(figures []figure) figure {
	slices.SortFunc(figures, func(a, b figure) int { return cmp.Compare(a.perSecond, b.perSecond) })
	return figures[len(figures)/2]
}

// fill writes noise over the whole device, piece bytes at a time.
func fill(t *bench, d load.Device, size int64, piece int) {
	p := load.Noise(piece)
	for off := int64(0); off < size; off += int64(len(p)) {
		if err := d.WriteAt(t.ctx, p, off); err != nil {
			t.Fatalf("fill: %v", err)
		}
	}
	if err := d.Flush(t.ctx); err != nil {
		t.Fatalf("fill: %v", err)
	}
}

// measure runs a job for a while.
func measure(t *bench, cfg config, j job, d load.Device) (figure, int64) {
	s, err := load.Measure(t.ctx, load.Job{Write: j.write, Block: j.block, Depth: j.depth, Flush: j.flush}, d, cfg.time)
	if err != nil {
		t.Fatalf("%s: %v", j.name, err)
	}
	return figure{perSecond: s.PerSecond, p99: s.P99}, s.Count
}

// rate returns a figure in the unit that suits the job.
func (f figure) rate(j job) string {
	if j.block >= 1<<20 {
		return fmt.Sprintf("%.0f MiB/s", f.perSecond*float64(j.block)/(1<<20))
	}
	return fmt.Sprintf("%.0f /s", f.perSecond)
}

func (f figure) describe(j job) string {
	s := fmt.Sprintf("%12s  99%% in %8v", f.rate(j), f.p99.Round(time.Microsecond))
	if f.cpu > 0 {
		s += fmt.Sprintf("  %v of the daemons' time each", f.cpu.Round(time.Microsecond))
	}
	return s
}

// table returns all rows in Markdown.
func (r results) table() string {
	var b strings.Builder
	b.WriteString("| copies | case | raw file |")
	for _, s := range r.subjects {
		fmt.Fprintf(&b, " %s | of raw | 99%% | daemons' time |", s)
	}
	for _, s := range r.subjects[1:] {
		fmt.Fprintf(&b, " Go : %s |", s)
	}
	b.WriteString("\n|---|---|---|" + strings.Repeat("---|---|---|---|", len(r.subjects)))
	b.WriteString(strings.Repeat("---|", len(r.subjects)-1) + "\n")
	for _, row := range r.rows {
		fmt.Fprintf(&b, "| %d | %s | %s |", row.copies, row.job.name, row.raw.rate(row.job))
		for _, f := range row.by {
			fmt.Fprintf(&b, " %s | %.2f | %v | %v |", f.rate(row.job), f.perSecond/row.raw.perSecond, f.p99.Round(10*time.Microsecond), f.cpu.Round(time.Microsecond))
		}
		for _, ratio := range row.ratios {
			fmt.Fprintf(&b, " %v |", ratio)
		}
		b.WriteByte('\n')
	}
	return b.String()
}
