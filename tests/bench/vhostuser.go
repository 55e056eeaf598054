package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"sheepdog/tests/lib/load"
	"sheepdog/tests/lib/nbdclient"
	"sheepdog/tests/lib/vhostclient"
)

// runVhostUser uses one disk through both front doors of one sheep in turns, and returns a
// table. Both clients sleep until the server wakes them.
func runVhostUser(t *bench, cfg config) string {
	var b strings.Builder
	b.WriteString("| case | copies | NBD | vhost-user | ratio |\n|---|---|---|---|---|\n")
	for _, copies := range cfg.copies {
		doors := openDoors(t, cfg, copies)
		for _, op := range []string{"read", "write"} {
			for _, depth := range []int{1, 16} {
				if name := fmt.Sprintf("4 KiB random %s, depth %d", op, depth); strings.Contains(name, cfg.only) {
					r := medianRates(t, cfg, load.Job{Write: op == "write", Block: 4096, Depth: depth}, doors)
					fmt.Fprintf(&b, "| %s | %d | %.0f /s | %.0f /s | %.2f |\n", name, copies, r[0], r[1], r[1]/r[0])
				}
			}
		}
		t.finish()
	}
	return b.String()
}

// openDoors starts a cluster with a full disk, and opens that over NBD and over vhost-user.
func openDoors(t *bench, cfg config, copies int) []load.Device {
	dir, err := os.MkdirTemp("", "vhost")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	c, uri := startNBD(t, cfg, copies, 0, "--vhost-user-blk", dir)
	fio(t, cfg, export{uri: uri}, nbdJob{rw: "write", block: "64k", depth: 4}, "--end_fsync=1")
	socket, err := nbdclient.Dial(t.ctx, "unix:"+filepath.Join(c.Nodes[0].Dir, "nbd.sock"), "bench")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { socket.Close() })
	var guest *vhostclient.Disk
	c.Until("the disk's socket", func(context.Context) (err error) {
		guest, err = vhostclient.Dial(filepath.Join(dir, "bench.sock"))
		return err
	})
	t.Cleanup(guest.Close)
	return []load.Device{socket, guest}
}

// medianRates runs j on the devices in turns, and returns their operations per second.
func medianRates(t *bench, cfg config, j load.Job, devices []load.Device) (medians []float64) {
	rates := make([][]float64, len(devices))
	for range cfg.rounds {
		for i, dev := range devices {
			speed, err := load.Measure(t.ctx, j, dev, cfg.time)
			if err == nil {
				err = dev.Flush(t.ctx) // or the next run would pay for this one
			}
			if err != nil {
				t.Fatal(err)
			}
			rates[i] = append(rates[i], speed.PerSecond)
		}
	}
	for _, r := range rates {
		slices.Sort(r)
		medians = append(medians, r[len(r)/2])
	}
	return medians
}
