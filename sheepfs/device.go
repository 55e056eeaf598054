package sheepfs

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// Opcodes of the FUSE protocol, which go-fuse does not export.
const (
	opRead  = 15
	opWrite = 16
	opInit  = 26
)

const (
	headerRoom  = 4096     // for all of a request or an answer but its data
	smallData   = 32 << 10 // a request with no more than this does not keep a large buffer
	idleWorkers = 64       // keep their grown stacks for the next request
)

// A device takes the kernel's requests in place of go-fuse's readers. These wait in
// read(2), and each keeps a processor of the Go scheduler from the answers of the sheep
// until the runtime takes it away. A device waits in the runtime's poller. It then takes all
// requests that are there, so that they reach the sheep in one write.
type device struct {
	file     *os.File
	conn     syscall.RawConn
	protocol *fuse.ProtocolServer

	work    chan request // to an idle worker; run closes it
	idle    atomic.Int32 // workers
	workers sync.WaitGroup

	small, large sync.Pool // of *[]byte
}

// A request is the first n bytes of a buffer from a pool.
type request struct {
	buf *[]byte
	n   int
}

// serve mounts root, and answers the kernel's requests until the unmount.
func serve(dir string, root fs.InodeEmbedder, o *fs.Options) (*fuse.Server, error) {
	d := &device{work: make(chan request)}
	d.small.New = func() any { return new(make([]byte, headerRoom+smallData)) }
	d.large.New = func() any { return new(make([]byte, headerRoom+maxTransfer)) }
	var tree fuse.RawFileSystem = syncWrites{fs.NewNodeFS(root, o)}
	if o.ExtraCapabilities&fuse.CAP_WRITEBACK_CACHE != 0 {
		tree = growingFiles{tree, d}
	}
	before := fuseDescriptors()
	server, err := fuse.NewServer(tree, dir, &o.MountOptions)
	if err != nil {
		return nil, err
	}
	if err := d.open(slices.DeleteFunc(fuseDescriptors(), func(fd int) bool { return slices.Contains(before, fd) })); err != nil {
		go server.Serve()
		return nil, errors.Join(err, server.Unmount())
	}
	d.protocol = fuse.NewProtocolServer(tree, &o.MountOptions)
	d.replayInit(*server.KernelSettings())
	go func() {
		d.run()
		server.Serve() // after an unmount it only cleans up
	}()
	return server, server.WaitMount()
}

// fuseDescriptors lists the open /dev/fuse of this process. go-fuse does not tell its own.
func fuseDescriptors() (found []int) {
	entries, _ := os.ReadDir("/proc/self/fd") // the caller reports that none was found
	for _, e := range entries {
		target, _ := os.Readlink("/proc/self/fd/" + e.Name())
		if fd, err := strconv.Atoi(e.Name()); err == nil && target == "/dev/fuse" {
			found = append(found, fd)
		}
	}
	return found
}

// open gives d a duplicate of the one descriptor that the mount has opened.
func (d *device) open(opened []int) error {
	if len(opened) != 1 {
		return fmt.Errorf("/proc/self/fd shows %d new descriptors of /dev/fuse, not 1: check that /proc is mounted", len(opened))
	}
	fd, err := unix.FcntlInt(uintptr(opened[0]), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return err
	}
	if err := unix.SetNonblock(fd, true); err != nil {
		return errors.Join(err, unix.Close(fd))
	}
	d.file = os.NewFile(uintptr(fd), "/dev/fuse")
	d.conn, err = d.file.SyscallConn()
	return err
}

// replayInit tells d.protocol the kernel's version. go-fuse's server has answered the real INIT.
func (d *device) replayInit(kernel fuse.InitIn) {
	kernel.Opcode, kernel.Length = opInit, uint32(unsafe.Sizeof(kernel))
	d.protocol.HandleRequest([][]byte{bytes.Clone(bytesOf(&kernel))}, [][]byte{make([]byte, headerRoom)})
}

// run returns when the tree is unmounted and all requests have ended.
func (d *device) run() {
	buf := d.large.Get().(*[]byte)
	_ = d.conn.Read(func(fd uintptr) (unmounted bool) { // the poller, too, fails at the unmount
		for {
			switch n, errno := transfer(unix.SYS_READ, fd, *buf); errno {
			case 0:
				buf = d.dispatch(buf, n)
			case unix.EINTR, unix.ENOENT: // the kernel has withdrawn the request
			default:
				return errno != unix.EAGAIN
			}
		}
	})
	close(d.work)
	d.workers.Wait()
	_ = d.conn.Control(func(fd uintptr) { _ = unix.SetNonblock(int(fd), false) }) // go-fuse shares the flag
	d.file.Close()
}

// dispatch hands the n bytes in the large buffer buf to a worker. It returns the buffer for
// the next request.
func (d *device) dispatch(buf *[]byte, n int) *[]byte {
	r := request{d.pool(n).Get().(*[]byte), n}
	if len(*r.buf) == len(*buf) {
		r.buf, buf = buf, r.buf
	} else {
		copy(*r.buf, (*buf)[:n])
	}
	select {
	case d.work <- r:
	default:
		d.workers.Go(func() { d.worker(r) })
	}
	return buf
}

func (d *device) pool(size int) *sync.Pool {
	if size <= headerRoom+smallData {
		return &d.small
	}
	return &d.large
}

// worker answers r, and further requests unless enough other workers wait for them.
func (d *device) worker(r request) {
	for more := true; more; {
		d.answer((*r.buf)[:r.n])
		d.pool(r.n).Put(r.buf)
		if more = d.idle.Add(1) <= idleWorkers; more {
			r, more = <-d.work
		}
		d.idle.Add(-1)
	}
}

func (d *device) answer(in []byte) {
	header := (*fuse.InHeader)(unsafe.Pointer(&in[0]))
	pool := &d.large
	switch header.Opcode {
	case opRead:
		pool = d.pool(headerRoom + int((*fuse.ReadIn)(unsafe.Pointer(header)).Size))
	case opWrite:
		pool = &d.small
	}
	out := pool.Get().(*[]byte)
	defer pool.Put(out)
	switch n, status := d.protocol.HandleRequest([][]byte{in}, [][]byte{*out}); {
	case !status.Ok():
		d.send(bytesOf(&fuse.OutHeader{Length: uint32(unsafe.Sizeof(fuse.OutHeader{})), Status: -int32(status), Unique: header.Unique}))
	case n > 0:
		d.send((*out)[:n])
	}
}

// send writes an answer. It ignores errors: the kernel has then abandoned the request.
func (d *device) send(p []byte) {
	_ = d.conn.Control(func(fd uintptr) { transfer(unix.SYS_WRITE, fd, p) })
}

// transfer reads or writes the device. That never waits for the other side, so transfer does not
// tell the scheduler, which would hand the processor to another thread.
func transfer(trap, fd uintptr, p []byte) (int, syscall.Errno) {
	n, _, errno := syscall.RawSyscall(trap, fd, uintptr(unsafe.Pointer(&p[0])), uintptr(len(p)))
	return int(n), errno
}

// bytesOf returns the memory of a message. FUSE uses the layout of the machine.
func bytesOf[T any](message *T) []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(message)), unsafe.Sizeof(*message))
}
