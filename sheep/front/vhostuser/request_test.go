package vhostuser_test

import (
	"bytes"
	"crypto/rand"
	"errors"
	"testing"

	vc "sheepdog/tests/lib/vhostclient"
)

func TestALongRequestIsCarriedOutInSteps(t *testing.T) {
	w := started(t)
	const n = 5 << 20
	rand.Read(w.data(n))
	want := bytes.Clone(w.data(n))
	w.do(vc.Write, 1, n, ok)
	w.want("Write", 2)
	clear(w.data(n))
	w.do(vc.Read, 1, n, ok)
	stored := make([]byte, n)
	w.disk.copy(stored, w.disk.data[512:])
	if !bytes.Equal(w.data(n), want) || !bytes.Equal(stored, want) {
		t.Error("the data has changed")
	}
}

func TestADriverMayCutARequestAnywhere(t *testing.T) {
	w, s := started(t), vc.Slot(0)
	w.Prepare(s, vc.GetID, 0, 0)
	w.Put(vc.Descriptors,
		vc.Descriptor{Addr: s.Header(), Len: 3, Flags: vc.Next, Next: 1},
		vc.Descriptor{Addr: s.Header() + 3, Len: 13, Flags: vc.Next, Next: 2},
		vc.Descriptor{Addr: s.Data(), Len: 19, Flags: vc.Next | vc.Writable, Next: 3},
		vc.Descriptor{Addr: s.Status() - 1, Len: 2, Flags: vc.Writable})
	w.Submit(s)
	w.completes(s, ok)
	if got := string(w.data(19)) + string(w.Memory[s.Status()-1]); got != w.disk.Name()[:20] {
		t.Errorf("got the serial number %q", got)
	}
}

func TestTheIndexesOfTheRingsWrapAround(t *testing.T) {
	w := started(t)
	slots := make([]vc.Slot, vc.QueueSize)
	for s := range vc.Slot(len(slots)) {
		w.Prepare(s, vc.GetID, 0, 20)
		slots[s] = s
	}
	for range 1<<16/vc.QueueSize + 2 {
		w.Submit(slots...)
		for range slots {
			_, err := w.Await()
			w.try(err)
		}
	}
	w.do(vc.Read, 0, 512, ok)
}

func TestZeroes(t *testing.T) {
	w := started(t)
	for _, test := range []struct {
		kind, sector, flags uint64
		status              byte
		event               string
	}{
		{vc.Discard, 1, 0, ok, "Zero 512 4096 {Durable:false KeepAllocated:false Reclaim:true Fast:false}"},
		{vc.WriteZeroes, 1, 0, ok, "Zero 512 4096 {Durable:false KeepAllocated:true Reclaim:false Fast:false}"},
		{vc.WriteZeroes, 1, 1, ok, "Zero 512 4096 {Durable:false KeepAllocated:false Reclaim:false Fast:false}"},
		{vc.Discard, 1, 1, unsupported, ""},
		{vc.WriteZeroes, 1, 2, unsupported, ""},
		{vc.Discard, diskSize/512 - 7, 0, ioError, ""},
	} {
		copy(w.data(16), vc.Words(test.sector, test.flags<<32|8))
		w.do(test.kind, 0, 16, test.status)
		w.await(test.event)
	}
	w.want("Zero", 3)
}

func TestZeroesThatAllocateCountAsData(t *testing.T) {
	w := started(t)
	w.disk.limited.Store(true)
	for _, test := range []struct{ kind, flags uint64 }{{vc.Discard, 0}, {vc.WriteZeroes, 1}, {vc.WriteZeroes, 0}} {
		copy(w.data(16), vc.Words(1, test.flags<<32|8))
		w.do(test.kind, 0, 16, ok)
	}
	w.want("Throttle 0", 2)
	w.want("Throttle 4096", 1)
}

func TestADriverWithoutFlushWritesThrough(t *testing.T) {
	w := connected(t)
	w.Features = vc.BaseFeatures
	w.try(w.Start())
	w.do(vc.Write, 0, 512, ok)
	w.want("Write 0 true", 1)
}

func TestAFailedFlushIsAcknowledged(t *testing.T) {
	w := started(t)
	w.disk.hold("Flush") <- errors.New("lost")
	w.do(vc.Flush, 0, 0, ioError)
	w.await("Acked lost")
}

func TestABadRequestFailsAlone(t *testing.T) {
	w, s := started(t), vc.Slot(0)
	w.do(99, 0, 0, unsupported)
	w.do(vc.Write, 0, 511, ioError)
	w.do(vc.Write, diskSize/512, 512, ioError)
	w.do(vc.Write, 1<<55, 512, ioError) // 0 as an offset in bytes
	w.do(vc.Discard, 0, 15, ioError)
	for _, data := range []vc.Descriptor{
		{Addr: vc.MemorySize - 1, Flags: vc.Next},
		{Addr: 1<<64 - 1, Flags: vc.Next},
		{Addr: s.Data(), Flags: vc.Next | vc.Writable},
	} {
		w.Prepare(s, vc.Write, 0, 0)
		data.Len, data.Next = 512, 2
		w.Put(s.Table()+16, data)
		w.Submit(s)
		w.completes(s, ioError)
	}
	w.want("Write", 0)
	w.do(vc.Write, 0, 512, ok)
}
