package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"sheepdog/tests/lib/load"
	"sheepdog/tests/lib/nbdclient"
)

// A cacheSubject is a column of the table of the object cache.
type cacheSubject struct {
	name        string
	nbd, native load.Device // native is nil for the raw file
}

// runCache compares three copies with and without an object cache, and returns a table.
func runCache(t *bench, cfg config) string {
	const delay = time.Millisecond / 2 // in each direction
	subjects := []cacheSubject{
		{name: "qemu-nbd raw", nbd: dialExport(t, qemuRaw(t, cfg))},
		cacheCluster(t, cfg, "no cache", 0, 0),
		cacheCluster(t, cfg, "cache", 8*cfg.size, 0),
		cacheCluster(t, cfg, "cache of half the disk", cfg.size/2, 0),
		cacheCluster(t, cfg, "1 ms, no cache", 0, delay),
		cacheCluster(t, cfg, "1 ms, cache", 8*cfg.size, delay),
		cacheCluster(t, cfg, "1 ms, no local copy, no cache", 0, delay, "-g"),
		cacheCluster(t, cfg, "1 ms, no local copy, cache", 8*cfg.size, delay, "-g"),
	}
	var b strings.Builder
	b.WriteString("| per second |")
	for _, s := range subjects {
		fmt.Fprintf(&b, " %s |", s.name)
	}
	b.WriteString("\n|---|" + strings.Repeat("---|", len(subjects)) + "\n")
	for _, door := range []string{"NBD", "native"} {
		var devices []load.Device
		for _, s := range subjects {
			devices = append(devices, map[string]load.Device{"NBD": s.nbd, "native": s.native}[door])
		}
		for _, op := range []string{"read", "write"} {
			for _, depth := range []int{1, 16} {
				j := job{name: fmt.Sprintf("%s, 4 KiB random %s, depth %d", door, op, depth), write: op == "write", block: 4 << 10, depth: depth}
				b.WriteString(deviceRow(t, cfg, j.name, devices, func(d load.Device) float64 {
					f, _ := measure(t, cfg, j, d)
					return f.perSecond
				}))
			}
		}
		b.WriteString(deviceRow(t, cfg, door+", 1000 scattered blocks and a flush", devices, func(d load.Device) float64 { return scatter(t, d) }))
	}
	return b.String()
}

// deviceRow runs a case on all devices in turns. It flushes after each run, so that no push
// disturbs the next device.
func deviceRow(t *bench, cfg config, name string, devices []load.Device, rate func(load.Device) float64) string {
	if !strings.Contains(name, cfg.only) {
		return ""
	}
	figures := make([][]figure, len(devices))
	for range cfg.rounds {
		for i, d := range devices {
			if d == nil {
				continue
			}
			figures[i] = append(figures[i], figure{perSecond: rate(d)})
			if err := d.Flush(t.ctx); err != nil {
				t.Fatal(err)
			}
		}
	}
	var row strings.Builder
	row.WriteString("| " + name + " |")
	for _, f := range figures {
		if f != nil {
			fmt.Fprintf(&row, " %.0f", median(f).perSecond)
		}
		row.WriteString(" |")
	}
	t.Logf("%s", row.String())
	return row.String() + "\n"
}

// scatter writes 1000 random blocks in one batch, flushes, and returns the blocks per second.
func scatter(t *bench, d load.Device) float64 {
	const blocks = 1000
	p, begin := load.Noise(4<<10), time.Now()
	var batch errgroup.Group
	batch.SetLimit(64)
	for range blocks {
		batch.Go(func() error { return d.WriteAt(t.ctx, p, rand.N(d.Size())&^4095) })
	}
	if err := errors.Join(batch.Wait(), d.Flush(t.ctx)); err != nil {
		t.Fatal(err)
	}
	return blocks / time.Since(begin).Seconds()
}

// cacheCluster starts three storage nodes with a full disk. The gateway gets args, and has a
// cache of size bytes.
func cacheCluster(t *bench, cfg config, name string, size int64, delay time.Duration, args ...string) cacheSubject {
	if size != 0 {
		args = append(args, "-w", fmt.Sprint("size=", size))
	}
	c, uri := startNBD(t, cfg, 3, delay, args...)
	nbd := dialExport(t, export{uri: uri})
	fill(t, nbd, cfg.size, 64<<10)
	native := open(t, c, 1)
	t.Cleanup(func() { native.Close() })
	return cacheSubject{name, nbd, native}
}

func dialExport(t *bench, e export) load.Device {
	name, socket, _ := strings.Cut(strings.TrimPrefix(e.uri, "nbd+unix:///"), "?socket=")
	d, err := nbdclient.Dial(t.ctx, "unix:"+socket, name)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { d.Close() })
	return d
}
