package wire

import (
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A read or write of a non-blocking socket never waits, so these calls do not tell the Go
// scheduler. Telling it wakes the runtime's sysmon thread for each request to an idle daemon.

// readSocket is read(2).
func readSocket(fd uintptr, p []byte) (int, syscall.Errno) {
	n, _, errno := unix.RawSyscall(unix.SYS_READ, fd, uintptr(unsafe.Pointer(unsafe.SliceData(p))), uintptr(len(p)))
	return int(n), errno
}

// maxVector is how many pieces writeSocket takes.
const maxVector = 8

// writeSocket is writev(2).
func writeSocket(fd uintptr, pieces [][]byte) (int, syscall.Errno) {
	var vector [maxVector]unix.Iovec
	for i, p := range pieces {
		vector[i].Base = unsafe.SliceData(p)
		vector[i].SetLen(len(p))
	}
	n, _, errno := unix.RawSyscall(unix.SYS_WRITEV, fd, uintptr(unsafe.Pointer(&vector)), uintptr(len(pieces)))
	return int(n), errno
}
