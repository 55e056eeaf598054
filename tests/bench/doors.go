package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"sheepdog/sheep/base/nvme"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/load"
	"sheepdog/tests/lib/nbdclient"
	"sheepdog/tests/lib/nvmeclient"
	"sheepdog/tests/lib/vhostclient"
)

// A door is a protocol that is measured beside NBD.
type door struct {
	name string
	jobs []load.Job

	// open starts a cluster with a full disk, and opens that over NBD and through the door.
	open func(t *bench, cfg config, copies int) []load.Device
}

func smallJobs() []load.Job {
	return []load.Job{{Block: 4096, Depth: 1}, {Block: 4096, Depth: 16}, {Write: true, Block: 4096, Depth: 1}, {Write: true, Block: 4096, Depth: 16}}
}

func vhostUserDoor() door { return door{"vhost-user", smallJobs(), openVhostUser} }

func nvmeDoor() door {
	return door{"NVMe", append(smallJobs(), load.Job{Block: 1 << 20, Depth: 4}, load.Job{Write: true, Block: 1 << 20, Depth: 4}), openNVMe}
}

// run uses one disk through both front doors of one sheep in turns, and returns a table. Both
// clients sleep until the server wakes them.
func (d door) run(t *bench, cfg config) string {
	var b strings.Builder
	fmt.Fprintf(&b, "| case | copies | NBD | %s | ratio |\n|---|---|---|---|---|\n", d.name)
	for _, copies := range cfg.copies {
		devices := d.open(t, cfg, copies)
		for _, j := range d.jobs {
			if name := nameOf(j); strings.Contains(name, cfg.only) {
				r := medianRates(t, cfg, j, devices)
				fmt.Fprintf(&b, "| %s | %d | %.0f /s | %.0f /s | %.2f |\n", name, copies, r[0], r[1], r[1]/r[0])
			}
		}
		t.finish()
	}
	return b.String()
}

func nameOf(j load.Job) string {
	kind, op := "4 KiB random", "read"
	if j.Block == 1<<20 {
		kind = "1 MiB sequential"
	}
	if j.Write {
		op = "write"
	}
	return fmt.Sprintf("%s %s, depth %d", kind, op, j.Depth)
}

// openNVMe uses one TCP connection for the requests of each door.
func openNVMe(t *bench, cfg config, copies int) []load.Device {
	nbdPort, nvmePort := harness.FreePort(t), harness.FreePort(t)
	_, uri := startNBD(t, cfg, copies, 0, "--nbd", nbdPort.String(), "--nvme", nvmePort.String())
	fio(t, cfg, export{uri: uri}, nbdJob{rw: "write", block: "64k", depth: 4}, "--end_fsync=1")
	socket, err := nbdclient.Dial(t.ctx, nbdPort.String(), "bench")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { socket.Close() })
	path, err := nvmeclient.Connect(nvmeclient.Options{
		Host: "nqn.bench", Subsystem: nvme.DefaultPrefix + ":bench", Dial: func() (net.Conn, error) { return net.Dial("tcp", nvmePort.String()) },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(path.Close)
	namespace, err := path.Device()
	if err != nil {
		t.Fatal(err)
	}
	return []load.Device{socket, namespace}
}

// openVhostUser reaches NBD through a UNIX socket.
func openVhostUser(t *bench, cfg config, copies int) []load.Device {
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
