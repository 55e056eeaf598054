package vhostclient

import (
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// The queue and its guest addresses. The memory from Buffers on is free for requests.
const (
	QueueSize   = 128
	Descriptors = 0x0000
	availRing   = 0x1000
	UsedRing    = 0x2000
	Buffers     = 0x10000

	usedEvent  = availRing + 4 + 2*QueueSize
	availEvent = UsedRing + 4 + 8*QueueSize
	sectorSize = 512
)

// Flags of a Descriptor.
const (
	Next     = 1
	Writable = 2
	Indirect = 4
)

// Kinds of requests.
const (
	Read        = 0
	Write       = 1
	Flush       = 4
	GetID       = 8
	Discard     = 11
	WriteZeroes = 13
)

// A Descriptor is an entry of a descriptor table.
type Descriptor struct {
	Addr, Len, Flags, Next uint64
}

// Put writes descriptors at a guest address.
func (f *Frontend) Put(addr uint64, descriptors ...Descriptor) {
	for i, d := range descriptors {
		b := f.Memory[addr+16*uint64(i):]
		le.PutUint64(b, d.Addr)
		le.PutUint64(b[8:], d.Len|d.Flags<<32|d.Next<<48)
	}
}

// A Slot is the head of a request, with fixed places for its buffers. Data of more than
// 64 KiB reaches into the next slots.
type Slot uint16

// Header returns the guest address of the request's header.
func (s Slot) Header() uint64 { return Buffers + uint64(s)*(68<<10) }

// Status returns the guest address of the request's result.
func (s Slot) Status() uint64 { return s.Header() + 16 }

// Table returns the guest address of the request's indirect table.
func (s Slot) Table() uint64 { return s.Header() + 32 }

// Data returns the guest address of the request's data.
func (s Slot) Data() uint64 { return s.Header() + 4096 }

// Prepare describes a request with n bytes of data.
func (f *Frontend) Prepare(s Slot, kind, sector, n uint64) {
	le.PutUint64(f.Memory[s.Header():], kind)
	le.PutUint64(f.Memory[s.Header()+8:], sector)
	f.Memory[s.Status()] = 0xff
	data := Descriptor{s.Data(), n, Next, 2}
	if kind == Read || kind == GetID {
		data.Flags |= Writable
	}
	f.Put(s.Table(), Descriptor{s.Header(), 16, Next, 1}, data, Descriptor{s.Status(), 1, Writable, 0})
	f.Put(Descriptors+16*uint64(s), Descriptor{s.Table(), 3 * 16, Indirect, 0})
}

// Submit makes requests available, and kicks if the server has asked for that. One
// goroutine at a time may call it.
func (f *Frontend) Submit(slots ...Slot) {
	old := f.avail
	for _, s := range slots {
		le.PutUint16(f.Memory[availRing+4+2*(f.avail%QueueSize):], uint16(s))
		f.avail++
	}
	f.word(availRing).Store(uint32(f.avail) << 16)
	if uint16(f.word(availEvent).Load())-old < f.avail-old {
		f.Kick()
	}
}

// Kick wakes the server.
func (f *Frontend) Kick() { unix.Write(f.KickFD, []byte{0: 1, 7: 0}) }

// Completed returns the index of the used ring.
func (f *Frontend) Completed() uint16 { return uint16(f.word(UsedRing).Load() >> 16) }

// Await returns the next completed request. It sleeps until an interrupt if there is none.
// One goroutine at a time may call it.
func (f *Frontend) Await() (Slot, error) {
	for f.Completed() == f.used {
		if f.word(usedEvent).Store(uint32(f.used)); f.Completed() != f.used {
			break
		}
		if err := f.awaitInterrupt(); err != nil {
			return 0, err
		}
	}
	s := Slot(le.Uint32(f.Memory[UsedRing+4+8*(f.used%QueueSize):]))
	f.used++
	return s, nil
}

// SubmitAndSleep is Submit for a driver that has taken all completions and does not poll. It
// returns after the interrupt for the next completion.
func (f *Frontend) SubmitAndSleep(slots ...Slot) error {
	f.word(usedEvent).Store(uint32(f.used))
	f.Submit(slots...)
	for {
		if err := f.awaitInterrupt(); err != nil || f.Completed() != f.used {
			return err
		}
	}
}

func (f *Frontend) awaitInterrupt() error {
	f.call.SetReadDeadline(time.Now().Add(timeout))
	_, err := f.call.Read(make([]byte, 8))
	return err
}

func (f *Frontend) word(addr int) *atomic.Uint32 {
	return (*atomic.Uint32)(unsafe.Pointer(&f.Memory[addr]))
}
