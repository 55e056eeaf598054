package attachments_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"syscall"
	"testing"
	"time"

	"sheepdog/tests/lib/harness"
	"sheepdog/tests/lib/native"
	"sheepdog/tests/lib/nbdclient"
	"sheepdog/tests/lib/rig"
)

// newDisk makes a disk of 8 MiB.
func newDisk(t *testing.T, c *harness.Cluster, name string) {
	t.Helper()
	_, err := native.Ask(t.Context(), c.Nodes[0].Addr(), func(ctx context.Context, conn *native.Conn) (uint32, error) {
		return native.CreateVDI(ctx, conn, name, 8<<20, 3)
	})
	if err != nil {
		t.Fatal(err)
	}
}

// TestEveryGatewayKnowsWhatWasAnswered opens new disks over NBD at three sheep, all
// of which have seen that there is nothing. What one writes the next reads, and what
// the next zeroes, durably, is zero for all.
func TestEveryGatewayKnowsWhatWasAnswered(t *testing.T) {
	t.Parallel()
	c := rig.NBDCluster(t, 3, 3)
	data, zeroes := rig.Noise(4096), make([]byte, 4096)
	const off = 12288
	for round := range 20 {
		name := fmt.Sprint("disk", round)
		newDisk(t, c, name)
		var devs [3]*nbdclient.Client
		for i := range devs {
			devs[i] = rig.DialNBD(t, c.Nodes[(round+i)%3], name)
			devs[i].Durable = true
			rig.Expect(t, devs[i], off, zeroes)
		}
		if err := devs[0].WriteAt(t.Context(), data, off); err != nil {
			t.Fatal(err)
		}
		rig.Expect(t, devs[1], off, data)
		if err := devs[2].Zero(t.Context(), off, len(data)); err != nil {
			t.Fatal(err)
		}
		for _, dev := range devs {
			rig.Expect(t, dev, off, zeroes)
			dev.Close()
		}
	}
}

// A sharer is one of several who use a disk at the same time.
type sharer interface {
	ReadAt(ctx context.Context, p []byte, off int64) error
	WriteAt(ctx context.Context, p []byte, off int64) error
}

// A sharedFile is a volume of sheepfs.
type sharedFile struct{ *os.File }

func (f sharedFile) ReadAt(_ context.Context, p []byte, off int64) error {
	_, err := f.File.ReadAt(p, off)
	return err
}

func (f sharedFile) WriteAt(_ context.Context, p []byte, off int64) error {
	_, err := f.File.WriteAt(p, off)
	return err
}

// TestObjectsMadeByAllAtOnceHaveAll has clients of every kind, at several sheep, write
// different blocks of objects that do not exist yet, at the same time.
func TestObjectsMadeByAllAtOnceHaveAll(t *testing.T) {
	c := rig.NBDCluster(t, 3, 3)
	mounted := rig.MountSheepfs(t, c, c.Nodes[2])
	data := rig.Noise(5 * 4096)
	for round := range 20 {
		name := fmt.Sprint("disk", round)
		newDisk(t, c, name)
		var all []sharer
		for i, n := range c.Nodes[:2] {
			dev := rig.DialNBD(t, n, name)
			dev.Durable = true
			disk, err := native.Open(t.Context(), native.Config{Servers: []string{c.Nodes[2-i].Addr()}}, name)
			if err != nil {
				t.Fatal(err)
			}
			defer disk.Close()
			all = append(all, dev, disk)
		}
		f, err := os.OpenFile(mounted.Path("volume/"+name), os.O_RDWR|os.O_SYNC, 0)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		all = append(all, sharedFile{f})
		var wg sync.WaitGroup
		for i, s := range all {
			wg.Go(func() {
				if err := s.WriteAt(t.Context(), data[i*4096:][:4096], int64(i)*4096); err != nil {
					t.Errorf("%T: %v", s, err)
				}
			})
		}
		wg.Wait()
		for _, s := range all {
			got := make([]byte, len(data))
			if err := s.ReadAt(t.Context(), got, 0); err != nil || !bytes.Equal(got, data) {
				t.Errorf("round %d: %T does not read what was answered (%v)", round, s, err)
			}
		}
	}
}

// TestACutOffHostAnswersNothingOld has a host that nobody can reach zero a block, durably,
// and read it, while others write it.
func TestACutOffHostAnswersNothingOld(t *testing.T) {
	t.Parallel()
	h := rig.StartHosts(t, 3, 3)
	h.Dog(0, nil, "vdi", "create", "disk", "8M")
	data, zeroes := rig.Noise(4096), make([]byte, 4096)
	var devs [3]*nbdclient.Client
	for i, n := range h.Nodes {
		devs[i] = rig.DialNBD(t, n, "disk")
		devs[i].Durable = true
		rig.Expect(t, devs[i], 0, zeroes)
	}
	reader := rig.DialNBD(t, h.Nodes[2], "disk")
	h.Part(2)
	brief, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	if err := devs[2].Zero(brief, 0, len(data)); err == nil {
		t.Error("a host without network has answered zeroes")
	}
	if err := devs[0].WriteAt(t.Context(), data, 0); err != nil {
		t.Fatal(err)
	}
	brief, cancel = context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	got := make([]byte, len(data))
	err := reader.ReadAt(brief, got, 0)
	if err == nil && !bytes.Equal(got, data) {
		t.Error("a host without network has answered what was there before")
	}
	if errno, refused := errors.AsType[syscall.Errno](err); refused {
		t.Errorf("a host without network gives its guests errors: %v", errno)
	}
	rig.Expect(t, devs[1], 0, data)
	h.Heal()
	h.WaitRecovered()
	rig.Expect(t, rig.DialNBD(t, h.Nodes[2], "disk"), 0, data)
}
