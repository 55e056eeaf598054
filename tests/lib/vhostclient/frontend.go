// Package vhostclient plays QEMU and a guest's virtio-blk driver against a vhost-user server.
//
// It shares no code with the server. A Frontend takes single steps and lays its memory open,
// so that a test can break any rule. A Disk uses a Frontend as a well-behaved guest does.
package vhostclient

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

var le = binary.LittleEndian

// Requests of the protocol.
const (
	SetFeatures  = 2
	SetMemTable  = 5
	SetLogBase   = 6
	SetVringNum  = 8
	SetVringAddr = 9
	setVringBase = 10
	GetVringBase = 11
	setVringKick = 12
	SetVringCall = 13
	SetBackendFD = 21
	GetConfig    = 24
	getInflight  = 31
	setInflight  = 32
	AddRegion    = 37
	RemoveRegion = 38

	setProtocolFeatures = 16
	setVringEnable      = 18
)

// Features of a device.
const (
	FeatureFlush  = 1 << 9
	FeatureLogAll = 1 << 26
	BaseFeatures  = 1<<28 | 1<<29 | 1<<30 | 1<<32 // indirect tables, event index, protocol features, virtio 1
)

// The guest has one region of memory, at guest address 0.
const (
	MemorySize = 16 << 20
	UserBase   = 0x7000_0000_0000 // the front end's address of the region
)

// timeout bounds each wait for the server.
const timeout = time.Minute

// A Frontend is a machine with one queue. Its memory outlives its connections.
type Frontend struct {
	Memory   []byte
	Features uint64
	Socket   *net.UnixConn

	MemoryFD, InflightFD, KickFD, CallFD int

	call        *os.File // of CallFD
	inflight    []byte   // the server's description of InflightFD
	avail, used uint16   // indexes of the rings
}

// New returns a Frontend that is not connected.
func New() (*Frontend, error) {
	f := &Frontend{Features: BaseFeatures | FeatureFlush, InflightFD: -1}
	var errs [3]error
	f.MemoryFD, f.Memory, errs[0] = SharedMemory(MemorySize)
	f.KickFD, errs[1] = unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
	f.CallFD, errs[2] = unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
	f.call = os.NewFile(uintptr(f.CallFD), "call")
	return f, errors.Join(errs[:]...)
}

// SharedMemory returns a new file of size bytes in memory, and its mapping.
func SharedMemory(size int) (fd int, mapped []byte, err error) {
	if fd, err = unix.MemfdCreate("guest", unix.MFD_CLOEXEC); err == nil {
		err = unix.Ftruncate(fd, int64(size))
	}
	if err == nil {
		mapped, err = unix.Mmap(fd, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	}
	return fd, mapped, err
}

// Close ends the machine.
func (f *Frontend) Close() {
	f.hangUp()
	f.call.Close()
	unix.Munmap(f.Memory)
	for _, fd := range []int{f.MemoryFD, f.InflightFD, f.KickFD} {
		unix.Close(fd)
	}
}

func (f *Frontend) hangUp() {
	if f.Socket != nil {
		f.Socket.Close()
	}
}

// Connect replaces the connection. It starts nothing.
func (f *Frontend) Connect(path string) (err error) {
	f.hangUp()
	if f.Socket, err = net.DialUnix("unix", nil, &net.UnixAddr{Name: path}); err != nil {
		return err
	}
	const features = 1<<1 | 1<<3 | 1<<5 | 1<<9 | 1<<12 | 1<<15
	return f.Set(setProtocolFeatures, Words(features))
}

// Start passes the memory, and starts the queue behind its last completion.
func (f *Frontend) Start() (err error) {
	if f.inflight == nil {
		if f.inflight, err = f.Call(getInflight, Words(0, 0, QueueSize<<16|1)); err != nil {
			return err
		}
	}
	return errors.Join(
		f.Set(SetFeatures, Words(f.Features)),
		f.Set(setInflight, f.inflight, f.InflightFD),
		f.Set(SetMemTable, Words(1, 0, MemorySize, UserBase, 0), f.MemoryFD),
		f.Set(SetVringNum, Words(QueueSize<<32)),
		f.Set(setVringBase, Words(uint64(f.Completed())<<32)),
		f.Set(SetVringAddr, Words(1<<32, UserBase+Descriptors, UserBase+UsedRing, UserBase+availRing, UsedRing)),
		f.Set(SetVringCall, Words(0), f.CallFD),
		f.Set(setVringKick, Words(0), f.KickFD),
		f.Set(setVringEnable, Words(1<<32)),
	)
}

// Capacity reads the size of the disk, in bytes.
func (f *Frontend) Capacity() (int64, error) {
	reply, err := f.Call(GetConfig, Words(8<<32, 0, 0)[:20])
	if err != nil {
		return 0, err
	}
	return int64(le.Uint64(reply[12:])) * sectorSize, nil
}

// Words encodes a payload.
func Words(words ...uint64) (b []byte) {
	for _, w := range words {
		b = le.AppendUint64(b, w)
	}
	return b
}

// Set is Call for a request whose reply is of no interest.
func (f *Frontend) Set(request uint32, payload []byte, fds ...int) error {
	_, err := f.Call(request, payload, fds...)
	return err
}

// Call sends a request and returns the payload of its reply. A descriptor that comes with
// the reply becomes InflightFD.
func (f *Frontend) Call(request uint32, payload []byte, fds ...int) ([]byte, error) {
	const flags = 1 | 8 // version 1; reply in any case
	header := Words(flags<<32|uint64(request), uint64(len(payload)))[:12:12]
	f.Socket.SetDeadline(time.Now().Add(timeout))
	if _, _, err := f.Socket.WriteMsgUnix(append(header, payload...), unix.UnixRights(fds...), nil); err != nil {
		return nil, fmt.Errorf("request %d: %w", request, err)
	}
	oob := make([]byte, unix.CmsgSpace(4))
	_, n, _, _, err := f.Socket.ReadMsgUnix(header, oob)
	if err != nil {
		return nil, fmt.Errorf("reply %d: %w", request, err)
	}
	if n > 0 {
		unix.Close(f.InflightFD)
		f.InflightFD = int(le.Uint32(oob[unix.CmsgLen(0):]))
	}
	reply := make([]byte, le.Uint32(header[8:]))
	_, err = io.ReadFull(f.Socket, reply)
	return reply, err
}
