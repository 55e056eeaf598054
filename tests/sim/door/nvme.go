package door

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"syscall"
	"time"

	"sheepdog/sheep/base/nvme"
	"sheepdog/sheep/sheeptest/memnet"
	"sheepdog/tests/lib/nvmeclient"
)

// shutdownTimeout is how long a host waits for the orderly end of a path.
const shutdownTimeout = 2 * time.Second

// A Path is one controller of a host. Its requests wait until its connections end.
type Path struct {
	controller *nvmeclient.Controller
	ctx        context.Context // its end resets the connections
	cancel     context.CancelFunc
}

// OpenNVMe opens one path of a host to the subsystem of a disk.
func OpenNVMe(ctx context.Context, from *memnet.Host, to netip.Addr, host, name string) (_ *Path, err error) {
	p := new(Path)
	p.ctx, p.cancel = context.WithCancel(context.Background())
	defer context.AfterFunc(ctx, p.cancel)()
	dial := func() (net.Conn, error) {
		conn, err := from.Dial(p.ctx, netip.AddrPortFrom(to, nvme.DefaultPort))
		if err == nil {
			context.AfterFunc(p.ctx, conn.(*memnet.Conn).Abort)
		}
		return conn, err
	}
	p.controller, err = nvmeclient.Connect(nvmeclient.Options{Dial: dial, Host: "nqn." + host, Subsystem: nvme.DefaultPrefix + ":" + name})
	return p, err
}

// errnoOf gives the outcome of a command the error number that NBD would have.
func errnoOf(err error) error {
	errno, ok := map[error]syscall.Errno{
		nvmeclient.ErrClosed:          syscall.ESHUTDOWN,
		0x006 | nvmeclient.DoNotRetry: syscall.EIO,
		0x081 | nvmeclient.DoNotRetry: syscall.ENOSPC,
		0x286 | nvmeclient.DoNotRetry: syscall.EPERM,
	}[err]
	if !ok {
		return err
	}
	return fmt.Errorf("%w: %w", errno, err)
}

func (p *Path) change(cmd nvmeclient.Command, data []byte, writeThrough bool) error {
	if writeThrough {
		cmd[51] |= 1 << 6 // FUA
	}
	_, err := p.controller.IO.Do(cmd, data, nil)
	return errnoOf(err)
}

// Read implements Device.
func (p *Path) Read(b []byte, off int64) error { return errnoOf(p.controller.Read(b, off)) }

// Write implements Device.
func (p *Path) Write(b []byte, off int64, writeThrough bool) error {
	return p.change(nvmeclient.Blocks(0x01, off, len(b)), b, writeThrough)
}

// Zero implements Device.
func (p *Path) Zero(off int64, n int, writeThrough bool) error {
	if writeThrough {
		return p.change(nvmeclient.Blocks(0x08, off, n), nil, true)
	}
	return errnoOf(p.controller.Discard([2]int64{off, int64(n)}))
}

// Flush implements Device.
func (p *Path) Flush() error { return errnoOf(p.controller.Flush()) }

// Abort implements Device.
func (p *Path) Abort() { p.cancel() }

// Close implements Device.
func (p *Path) Close() {
	time.AfterFunc(shutdownTimeout, p.Abort)
	go p.controller.Shutdown()
}

// Hold keeps the host from asking for further events.
func (p *Path) Hold() { p.controller.Hold() }
