package vhostuser_test

import (
	"bytes"
	"io"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	vc "sheepdog/tests/lib/vhostclient"
)

func TestTheNextServerRepeatsOnlyWhatWasInFlight(t *testing.T) {
	for name, end := range map[string]func(*world, chan<- error){
		"the drain runs out of time": func(*world, chan<- error) {},
		"the device shuts down": func(w *world, result chan<- error) {
			result <- syscall.ESHUTDOWN
			_, err := io.ReadAll(w.Socket)
			w.try(err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := started(t)
			result := w.disk.hold("Write 512 false")
			w.send(1, vc.Write, 1, 512)
			w.do(vc.Write, 0, 512, ok) // overtakes a request that began inline
			end(w, result)
			w.stop()
			w.serve()
			w.try(w.Start())
			w.completes(1, ok)
			w.do(vc.Read, 0, 512, ok)
			w.want("Write 512", 2)
			w.want("Write 0", 1)
		})
	}
}

func TestACrashDuringACompletionCompletesOnce(t *testing.T) {
	for _, published := range []bool{false, true} {
		w := started(t)
		if published {
			w.do(vc.Write, 0, 512, ok)
		}
		w.stop()
		if !published {
			w.send(0, vc.Write, 0, 512)
		}
		_, err := unix.Pwrite(w.InflightFD, vc.Words(1<<32|1<<16, 1), 0) // head 0 is becoming entry 1
		w.try(err)
		w.serve()
		w.try(w.Start())
		if !published {
			w.completes(0, ok)
		}
		w.send(1, vc.Read, 0, 512)
		w.completes(1, ok)
		w.stop()
		w.want("Write", 1)
	}
}

// logPages begins a migration, and returns the dirty log with its file.
func (w *world) logPages() (fd int, log []byte) {
	fd, log, err := vc.SharedMemory(vc.MemorySize / 4096 / 8)
	w.try(err)
	w.t.Cleanup(func() {
		unix.Munmap(log)
		unix.Close(fd)
	})
	w.try(w.Set(vc.SetLogBase, vc.Words(uint64(len(log)), 0), fd))
	w.try(w.Set(vc.SetFeatures, vc.Words(w.Features|vc.FeatureLogAll)))
	return fd, log
}

func TestAMigrationGetsTheDirtyPagesAndTheDisk(t *testing.T) {
	w, s := started(t), vc.Slot(3)
	result := w.disk.hold("Read 0")
	w.send(s, vc.Read, 0, 4096+512)
	w.await("Read 0")
	_, got := w.logPages()
	go func() { result <- nil }()
	base, err := w.Call(vc.GetVringBase, vc.Words(0))
	w.try(err)
	if !bytes.Equal(base, vc.Words(1<<32)) || w.Completed() != 1 {
		t.Errorf("the queue has stopped at %x with %d completions", base, w.Completed())
	}
	want := make([]byte, len(got))
	for _, addr := range []uint64{vc.UsedRing, s.Status(), s.Data(), s.Data() + 4096} {
		want[addr/4096/8] |= 1 << (addr / 4096 % 8)
	}
	if !bytes.Equal(got, want) {
		t.Errorf("dirty log\n%x\nwant\n%x", got, want)
	}
	w.completes(s, ok)
	w.want("Flush", 1)
	w.want("Close", 1)

	w.try(w.Start()) // the migration has failed
	w.do(vc.Write, 0, 512, ok)
}

func TestAPausedGuestKeepsItsDisk(t *testing.T) {
	w := started(t)
	w.try(w.Set(vc.GetVringBase, vc.Words(0)))
	w.send(0, vc.Read, 0, 512)
	w.try(w.Start())
	w.completes(0, ok)
	w.want("Close", 0)
}

func TestAGuestWaitsForADiskInUseAndCanBeStopped(t *testing.T) {
	w := connected(t)
	w.disk.locked.Store(true)
	w.try(w.Start())
	w.send(0, vc.Read, 0, 512)
	w.await("in use")
	w.try(w.Set(vc.GetVringBase, vc.Words(0)))
	w.try(w.Start())
	w.disk.locked.Store(false)
	w.completes(0, ok)
}

func TestALimitDelaysARequestButNotAStop(t *testing.T) {
	w := started(t)
	w.disk.limited.Store(true)
	w.disk.hold("Throttle 1024")
	w.send(0, vc.Write, 0, 1024)
	w.await("Throttle 1024")
	w.want("Write", 0)
	w.try(w.Set(vc.GetVringBase, vc.Words(0)))
	w.completes(0, ok)
}

// Quick requests in a row share an interrupt.
func TestAnInterruptDoesNotWaitForTheNextRequest(t *testing.T) {
	for _, event := range []string{"Throttle 1024", "Read 4096"} {
		t.Run(event, func(t *testing.T) {
			w := started(t)
			for range 20 { // a busy machine may make a try too slow to run inline
				w.disk.limited.Store(false)
				for range 200 {
					w.Prepare(0, vc.Read, 0, 512)
					w.try(w.SubmitAndSleep(0))
					w.completes(0, ok)
				}
				w.disk.limited.Store(event == "Throttle 1024")
				release := w.disk.hold(event)
				w.Prepare(1, vc.Read, 8, 1024)
				w.try(w.SubmitAndSleep(0, 1))
				w.completes(0, ok)
				release <- nil
				w.completes(1, ok)
			}
		})
	}
}

func TestTheFrontEndHearsOfALargerDisk(t *testing.T) {
	w := started(t)
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	w.try(err)
	defer unix.Close(pair[0])
	defer unix.Close(pair[1])
	w.try(w.Set(vc.SetBackendFD, nil, pair[1]))
	for _, want := range []int64{diskSize, 2 * diskSize} { // at first as after a reconnection
		w.disk.size.Store(uint64(want))
		notice := make([]byte, 12)
		_, err := unix.Read(pair[0], notice)
		w.try(err)
		if got, err := w.Capacity(); notice[0] != 2 || got != want {
			t.Errorf("after the notice %x: got %d bytes, %v; want %d", notice, got, err, want)
		}
	}
	w.want("Refresh", 1)
}

func TestTheConfigurationIsAlsoAtTheOffsetOfMMIO(t *testing.T) {
	w := started(t)
	for _, off := range []uint64{0, 0x100} {
		reply, err := w.Call(vc.GetConfig, vc.Words(8<<32|off, 0, 0)[:20])
		w.try(err)
		if got, want := reply[12:], vc.Words(diskSize/512); !bytes.Equal(got, want) {
			t.Errorf("at offset %#x: got %x sectors, want %x", off, got, want)
		}
	}
}

func TestRequestsGoOnWhileARegionIsSplit(t *testing.T) {
	w, cut := started(t), vc.Slot(0).Data()+4096
	w.try(w.Set(vc.RemoveRegion, vc.Words(0, 0, vc.MemorySize, vc.UserBase, 0)))
	w.do(vc.Read, 0, 8192, ok)
	w.try(w.Set(vc.AddRegion, vc.Words(0, 0, cut, vc.UserBase, 0), w.MemoryFD))
	w.try(w.Set(vc.AddRegion, vc.Words(0, cut, vc.MemorySize-cut, vc.UserBase+cut, cut), w.MemoryFD))
	w.data(8192)[8191] = 7
	if w.do(vc.Read, 0, 8192, ok); w.data(8192)[8191] != 0 {
		t.Error("the read has not reached the second region")
	}
}
