package vhostuser

import (
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sync/semaphore"
	"golang.org/x/sys/unix"
)

// The Go runtime dies if it cannot map memory. These limits leave it three quarters of the
// address space, and three quarters of the kernel's default number of mappings.
const (
	maxAddressSpace = 32 << 40
	minMappingCost  = maxAddressSpace / 16384
	maxMapping      = maxAddressSpace / 4
)

// A mapping is a part of a file that the front end shares. The zero value maps nothing.
type mapping struct {
	bytes []byte // aligned to 8 bytes
	pages []byte // the whole pages around bytes
	space *semaphore.Weighted
}

// mapFile maps size bytes of fd from off, and charges them to space.
//
// It accepts only files in memory, which are those that know seals. A page fault in another
// file may wait for ever, and the garbage collector would then stop the whole process.
func mapFile(space *semaphore.Weighted, fd int, off, size uint64) (mapping, error) {
	if _, err := unix.FcntlInt(uintptr(fd), unix.F_GET_SEALS, 0); err != nil {
		return mapping{}, errors.New("the shared memory is a file outside tmpfs and hugetlbfs; use memory-backend-memfd")
	}
	var stat unix.Stat_t
	if err := unix.Fstat(fd, &stat); err != nil {
		return mapping{}, os.NewSyscallError("fstat", err)
	}
	if file := uint64(stat.Size); size == 0 || size > maxMapping || off%8 != 0 || off > file || size > file-off {
		return mapping{}, fmt.Errorf("%w: %d bytes at %d of a file of %d", errProtocol, size, off, file)
	}
	page := uint64(stat.Blksize) // a huge page on hugetlbfs
	skip := off % page
	length := int64((skip + size + page - 1) / page * page)
	if !space.TryAcquire(max(length, minMappingCost)) {
		return mapping{}, errors.New("front ends have shared all the memory that they may")
	}
	pages, err := unix.Mmap(fd, int64(off-skip), int(length), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED|unix.MAP_NORESERVE)
	if err != nil {
		space.Release(max(length, minMappingCost))
		return mapping{}, os.NewSyscallError("mmap", err)
	}
	_ = unix.Madvise(pages, unix.MADV_DONTDUMP) // keeps the guest's secrets out of a core dump
	return mapping{bytes: pages[skip:][:size:size], pages: pages, space: space}, nil
}

func (m mapping) unmap() {
	if m.pages != nil {
		_ = unix.Munmap(m.pages) // it fails only for a range that is no mapping
		m.space.Release(max(int64(len(m.pages)), minMappingCost))
	}
}

// newSharedFile returns a file of size zeroes in memory.
func newSharedFile(name string, size int64) (fd int, err error) {
	if fd, err = unix.MemfdCreate(name, unix.MFD_CLOEXEC); err != nil {
		return noFD, os.NewSyscallError("memfd_create", err)
	}
	if err := unix.Ftruncate(fd, size); err != nil {
		closeFD(fd)
		return noFD, os.NewSyscallError("ftruncate", err)
	}
	return fd, nil
}

// The functions below give atomic access to mappings, which takes package unsafe. Go has
// no atomics below 32 bits, so they use the aligned word around a smaller value. That word
// lies in the same page.

// wordAround returns the word that holds b[0], and the position of that byte in bits.
func wordAround(b []byte) (word *atomic.Uint32, shift uint) {
	p := unsafe.Pointer(&b[0])
	skew := int(uintptr(p) % 4)
	return (*atomic.Uint32)(unsafe.Add(p, -skew)), 8 * uint(skew)
}

func load16(b []byte) uint16 {
	word, shift := wordAround(b)
	return uint16(word.Load() >> shift)
}

// store16 changes a value that only the server writes. It adds the difference, which leaves
// the other half of the word alone. A guest could keep a compare-and-swap failing for ever.
func store16(b []byte, v uint16) {
	word, shift := wordAround(b)
	word.Add((uint32(v) - uint32(load16(b))) << shift)
}

func setBit(b []byte, bit uint64) {
	word, shift := wordAround(b[bit/8:])
	word.Or(1 << (shift + uint(bit%8)))
}

// words returns b, which is aligned to 8 bytes, as atomic values.
func words(b []byte) []atomic.Uint64 {
	return unsafe.Slice((*atomic.Uint64)(unsafe.Pointer(&b[0])), len(b)/8)
}
