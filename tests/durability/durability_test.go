package durability_test

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"sheepdog/sheep/base/nvme"
	"sheepdog/sheep/client"
	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/load"
	"sheepdog/tests/lib/native"
	"sheepdog/tests/lib/nvmeclient"
	"sheepdog/tests/lib/rig"
	"sheepdog/tests/lib/vhostclient"
)

// A durableChange makes the first block of the disk equal to p, and asks for durability
// in one way. The client stays connected until the test ends.
type durableChange func(t *testing.T, c *harness.Cluster, disk string, p []byte) error

// TestEveryWayToAskForDurability cuts the power after each way that a front door has. Each
// way gets a cut of its own, because one sync of the journal covers all earlier writes.
func TestEveryWayToAskForDurability(t *testing.T) {
	t.Parallel()
	disks, dirs := rig.NewDrives(t, 1)
	c := harness.New(t, harness.Config{Nodes: 1, Dirs: dirs, Args: []string{"--journal-size", "16M"}})
	n := c.Nodes[0]
	rig.WithNBD(c.Nodes)
	nvmeAddr := harness.FreePort(t).String()
	n.Args = append(n.Args, "--vhost-user-blk", filepath.Dir(rig.VhostSocket(n)), "--nvme", nvmeAddr)
	n.Start()
	c.WaitJoined()
	c.Format(1)
	for name, change := range durableChanges(nvmeAddr) {
		disk := strings.ReplaceAll(name, " ", "") // its own, because a flush reports what an earlier cut may have cost
		c.Dog("vdi", "create", "-z", "20", disk, "1M")
		want := bytes.Repeat([]byte{'n'}, 4096)
		if strings.Contains(name, "zero") {
			clear(want)
		}
		c.DogAt(n, bytes.Repeat([]byte{'o'}, 8192), "vdi", "write", disk) // a creation is always durable
		t.Run(name, func(t *testing.T) {
			if err := change(t, c, disk, want); err != nil {
				t.Error(err)
			}
			n.Kill()
			disks[0].Cut(0)
		}) // its clients end here, so they repeat nothing
		if !n.Alive() {
			n.Start()
			c.WaitRecovered()
			if got := c.Dog("vdi", "read", disk, "0", "4096"); got != string(want) {
				t.Errorf("%s: after the cut the block begins with %.8q, want %.8q", name, got, want)
			}
		}
	}
}

func durableChanges(nvmeAddr string) map[string]durableChange {
	return map[string]durableChange{
		"native DIRECT":            byNative(false),
		"native FLUSH_VDI":         byNative(true),
		"NBD FLUSH":                byNBD(false),
		"NBD FUA":                  byNBD(true),
		"NBD zeroes with FLUSH":    byNBD(false),
		"NBD zeroes with FUA":      byNBD(true),
		"vhost-user flush":         byVhost(vhostclient.FeatureFlush),
		"vhost-user write-through": byVhost(0),
		"NVMe flush":               byNVMe(nvmeAddr, nvmeWrite, withFlush),
		"NVMe FUA":                 byNVMe(nvmeAddr, nvmeWrite, withFUA),
		"NVMe without its cache":   byNVMe(nvmeAddr, nvmeWrite, withoutCache),
		"NVMe zeroes with flush":   byNVMe(nvmeAddr, nvmeZeroes, withFlush),
		"NVMe zeroes with FUA":     byNVMe(nvmeAddr, nvmeZeroes, withFUA),
		"library Flush":            byLibrary,
		"fsync":                    byFile(0, writeThen(unix.Fsync)),
		"fdatasync":                byFile(0, writeThen(unix.Fdatasync)),
		"close":                    byFile(0, writeThen(closeCopy)),
		"O_SYNC":                   byFile(unix.O_SYNC, writeWith(0)),
		"O_DSYNC":                  byFile(unix.O_DSYNC, writeWith(0)),
		"O_DSYNC, O_DIRECT":        byFile(unix.O_DSYNC|unix.O_DIRECT, writeWith(0), "-k"),
		"O_DSYNC, page cache":      byFile(unix.O_DSYNC, writeWith(0), "-k"),
		"RWF_SYNC":                 byFile(0, writeWith(unix.RWF_SYNC)),
		"RWF_DSYNC":                byFile(0, writeWith(unix.RWF_DSYNC)),
		"mount -o sync":            byFile(0, writeWith(0), "-o", "sync"),
		"zeroes with fsync":        byFile(0, punchAndSync),
	}
}

// writeAndFlush writes p, and flushes if the device defers writes.
func writeAndFlush(t *testing.T, dev load.Device, p []byte, defers bool) error {
	if err := dev.WriteAt(t.Context(), p, 0); err != nil || !defers {
		return err
	}
	return dev.Flush(t.Context())
}

func byNative(writeBack bool) durableChange {
	return func(t *testing.T, c *harness.Cluster, disk string, p []byte) error {
		dev, err := native.Open(t.Context(), native.Config{Servers: c.Addrs(0), WriteBack: writeBack}, disk)
		if err != nil {
			return err
		}
		t.Cleanup(func() { dev.Close() })
		return writeAndFlush(t, dev, p, writeBack)
	}
}

func byNBD(fua bool) durableChange {
	return func(t *testing.T, c *harness.Cluster, disk string, p []byte) error {
		dev := rig.DialNBD(t, c.Nodes[0], disk)
		dev.Durable = fua
		if p[0] != 0 {
			return writeAndFlush(t, dev, p, !fua)
		}
		if err := dev.Zero(t.Context(), 0, len(p)); err != nil || fua {
			return err
		}
		return dev.Flush(t.Context())
	}
}

func byVhost(flush uint64) durableChange {
	return func(t *testing.T, c *harness.Cluster, disk string, p []byte) error {
		socket := filepath.Join(filepath.Dir(rig.VhostSocket(c.Nodes[0])), disk+".sock")
		rig.AwaitSocket(c, socket)
		dev, err := vhostclient.DialWith(socket, vhostclient.BaseFeatures|flush)
		if err != nil {
			return err
		}
		t.Cleanup(dev.Close)
		return writeAndFlush(t, dev, p, flush != 0)
	}
}

// The opcodes of NVMe's changes.
const (
	nvmeWrite  = 0x01
	nvmeZeroes = 0x08
)

// An nvmeWay is how an NVMe host asks for durability.
type nvmeWay int

const (
	withFlush nvmeWay = iota
	withFUA
	withoutCache
)

func byNVMe(addr string, opcode byte, way nvmeWay) durableChange {
	return func(t *testing.T, _ *harness.Cluster, disk string, p []byte) error {
		host, err := nvmeclient.Connect(nvmeclient.Options{
			Host: "nqn.host", Subsystem: nvme.DefaultPrefix + ":" + disk, Dial: func() (net.Conn, error) { return net.Dial("tcp", addr) },
		})
		if err != nil {
			return err
		}
		t.Cleanup(host.Close)
		change := nvmeclient.Blocks(opcode, 0, len(p))
		switch way {
		case withFUA:
			change[51] |= 0x40 // bit 30 of word 12
		case withoutCache:
			const setFeatures, writeCache = 0x09, 0x06
			if _, err := host.Admin.Do(nvmeclient.NewCommand(setFeatures, 0, writeCache, 0), nil, nil); err != nil {
				return err
			}
		}
		if opcode == nvmeZeroes {
			p = nil
		}
		if _, err := host.IO.Do(change, p, nil); err != nil || way != withFlush {
			return err
		}
		return host.Flush()
	}
}

func byLibrary(t *testing.T, c *harness.Cluster, disk string, p []byte) error {
	connect := func(_ context.Context, addr string) (net.Conn, error) {
		return new(net.Dialer).DialContext(t.Context(), "tcp", addr) // it fails after the test
	}
	cluster, err := client.Dial(t.Context(), c.Nodes[0].Addr(), client.Config{Connect: connect})
	if err != nil {
		return err
	}
	t.Cleanup(func() { go cluster.Close() }) // it waits for the sheep until its timeout
	volume, err := cluster.Open(t.Context(), disk)
	if err != nil {
		return err
	}
	_, err = volume.WriteAt(p, 0)
	return errors.Join(err, volume.Flush())
}

// byFile opens the volume with flags on a sheepfs that has args.
func byFile(flags int, change func(fd int, p []byte) error, args ...string) durableChange {
	return func(t *testing.T, c *harness.Cluster, disk string, p []byte) error {
		m := rig.MountSheepfs(t, c, c.Nodes[0], args...)
		f, err := os.OpenFile(m.Path("volume/"+disk), os.O_RDWR|flags, 0)
		if err != nil {
			return err
		}
		t.Cleanup(func() {
			harness.KillGroup(m.Cmd) // a close would wait for the sheep
			f.Close()
		})
		return change(int(f.Fd()), p)
	}
}

func writeWith(flags int) func(int, []byte) error {
	return func(fd int, p []byte) error {
		_, err := unix.Pwritev2(fd, [][]byte{p}, 0, flags)
		return err
	}
}

func writeThen(sync func(fd int) error) func(int, []byte) error {
	return func(fd int, p []byte) error { return errors.Join(writeWith(0)(fd, p), sync(fd)) }
}

// closeCopy closes a duplicate of fd, so that the disk stays open.
func closeCopy(fd int) error {
	dup, err := unix.Dup(fd)
	if err != nil {
		return err
	}
	return unix.Close(dup)
}

func punchAndSync(fd int, p []byte) error {
	return errors.Join(unix.Fallocate(fd, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 0, int64(len(p))), unix.Fsync(fd))
}
