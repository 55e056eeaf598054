package vhostuser_test

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"

	vc "sheepdog/tests/lib/vhostclient"
)

func TestABadChainStopsItsQueueUntilAReset(t *testing.T) {
	for want, head := range map[string]vc.Descriptor{
		"does not end":      {Len: 16, Flags: vc.Next},
		"outside its table": {Len: 16, Flags: vc.Next, Next: vc.QueueSize},
		"nested":            {Addr: vc.Descriptors, Len: 16, Flags: vc.Indirect},
		"is not shared":     {Addr: 1 << 40, Len: 16, Flags: vc.Indirect},
		"0 writable":        {Len: 16},
	} {
		t.Run(want, func(t *testing.T) {
			w := started(t)
			w.Put(vc.Descriptors, head)
			w.Submit(0)
			w.await(want)
			w.try(w.Set(vc.GetVringBase, vc.Words(0)))
			w.Prepare(0, vc.Read, 0, 512)
			w.try(w.Start())
			w.completes(0, ok)
		})
	}
}

func TestAGuestHasNoMoreRequestsThanEntries(t *testing.T) {
	w := started(t)
	w.Prepare(0, vc.Read, 0, 512)
	w.Submit(make([]vc.Slot, vc.QueueSize+1)...)
	w.await("129 requests in 128 entries")
}

func TestTruncatedMemoryCostsOnlyItsQueue(t *testing.T) {
	for _, file := range []string{"guest", "dirty log", "in-flight table"} {
		t.Run(file, func(t *testing.T) {
			w := started(t)
			log, _ := w.logPages()
			result := w.disk.hold("Read 0")
			w.send(0, vc.Read, 0, 4096)
			w.await("Read 0")
			w.try(unix.Ftruncate(map[string]int{"guest": w.MemoryFD, "dirty log": log, "in-flight table": w.InflightFD}[file], 0))
			result <- nil
			w.await("has truncated")
			w.servesOthers()
		})
	}
}

func TestABlockingEventfdDoesNotHoldTheServer(t *testing.T) {
	w := started(t)
	full, err := unix.Eventfd(0, 0)
	w.try(err)
	defer unix.Close(full)
	_, err = unix.Write(full, vc.Words(1<<64-3)) // the interrupt for the new eventfd fills it
	w.try(err)
	w.try(w.Set(vc.SetVringCall, vc.Words(0), full))
	w.try(unix.SetNonblock(w.KickFD, false))
	w.send(0, vc.Write, 0, 512)
	w.await("Write")
	w.stop()
}

func TestABadMessageCostsItsConnection(t *testing.T) {
	file, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	region := func(size uint64) []byte { return vc.Words(1, 0, size, 0, 0) }
	for want, send := range map[string]func(w *world, i uint64) error{
		"not offered":   func(w *world, _ uint64) error { return w.Set(999, nil) },
		"only 0 bytes":  func(w *world, _ uint64) error { return w.Set(vc.SetVringAddr, nil, w.KickFD) },
		"header":        func(w *world, _ uint64) error { return w.Set(vc.GetConfig, make([]byte, 5000), w.KickFD) },
		"queue 256":     func(w *world, _ uint64) error { return w.Set(vc.SetVringNum, vc.Words(256)) },
		"no eventfd":    func(w *world, _ uint64) error { return w.Set(vc.SetVringCall, vc.Words(0), w.MemoryFD) },
		"with 0 files":  func(w *world, _ uint64) error { return w.Set(vc.SetMemTable, region(4096)) },
		"of a file of":  func(w *world, _ uint64) error { return w.Set(vc.SetMemTable, region(1<<30), w.MemoryFD) },
		"outside tmpfs": func(w *world, _ uint64) error { return w.Set(vc.SetMemTable, region(4096), int(file.Fd())) },
		"256 regions":   func(w *world, _ uint64) error { return w.Set(vc.AddRegion, region(4096), w.MemoryFD) },
		"open files":    func(w *world, i uint64) error { return w.Set(vc.SetVringCall, vc.Words(i), w.CallFD) },
	} {
		t.Run(want, func(t *testing.T) {
			w := started(t)
			for i := uint64(0); i < 300 && send(w, i) == nil; i++ {
			}
			w.await(want)
			w.servesOthers()
		})
	}
}

// FuzzFrontend sends one message, and one request with any descriptors. The server must end
// without a panic or a leak.
func FuzzFrontend(f *testing.F) {
	for request := range uint8(41) {
		f.Add(request, vc.Words(8<<32, 4096, 4096, 8, 8), vc.Words(vc.Buffers, vc.Writable<<32|1))
	}
	f.Fuzz(func(t *testing.T, request uint8, payload, descriptors []byte) {
		w := started(t)
		_ = w.Set(uint32(request), payload, w.MemoryFD)
		copy(w.Memory, descriptors)
		w.Submit(0)
		_ = w.Set(vc.GetVringBase, vc.Words(0))
	})
}
