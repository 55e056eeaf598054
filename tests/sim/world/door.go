package world

import (
	"context"
	"errors"
	"net/netip"
	"syscall"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/client/failover"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/sheeptest/memnet"
	"sheepdog/sheep/volume/blockdev"
	"sheepdog/tests/lib/nbdclient"
)

// A device is a disk that a client has opened. Its requests may be concurrent.
type device interface {
	read(p []byte, off int64) error
	write(p []byte, off int64, writeThrough bool) error
	zero(off int64, n int, writeThrough bool) error
	flush() error
	// close ends the use in order, and abort as a crash of the client does.
	close()
	abort()
}

// Each kind of error that a client may see. Any other one fails the run.
func isDisconnect(err error) bool {
	return sheep.IsAny(err, nbdclient.ErrLost, syscall.ESHUTDOWN)
}
func isFull(err error) bool    { return sheep.IsAny(err, syscall.ENOSPC, sheep.ErrNoSpace) }
func isIOError(err error) bool { return sheep.IsAny(err, syscall.EIO, sheep.ErrIO, sheep.ErrHalt) }
func isRefusal(err error) bool { return sheep.IsAny(err, syscall.EPERM, sheep.ErrVDILocked) }

// An nbdDevice is one NBD connection. Its requests wait until the connection ends.
type nbdDevice struct {
	conn   *memnet.Conn
	client *nbdclient.Client
}

func openNBD(ctx context.Context, from *memnet.Host, to *machine, export string) (device, error) {
	conn, err := from.Dial(ctx, netip.AddrPortFrom(to.addr.Addr(), nbdPort))
	if err != nil {
		return nil, err
	}
	c, err := nbdclient.Open(ctx, conn, export)
	return nbdDevice{conn.(*memnet.Conn), c}, err
}

func (d nbdDevice) read(p []byte, off int64) error {
	return d.client.ReadAt(context.Background(), p, off)
}

func (d nbdDevice) write(p []byte, off int64, writeThrough bool) error {
	return d.client.Write(context.Background(), p, off, writeThrough)
}

func (d nbdDevice) zero(off int64, n int, writeThrough bool) error {
	if writeThrough {
		return d.client.WriteZeroes(context.Background(), off, n, true)
	}
	return d.client.Trim(context.Background(), off, n)
}

func (d nbdDevice) flush() error { return d.client.Flush(context.Background()) }
func (d nbdDevice) close()       { d.client.Close() }
func (d nbdDevice) abort()       { d.conn.Abort() }

// A volume is a disk over the native protocol, as sheepfs opens it. It fails over by itself.
type volume struct {
	*rpc.Objects
	failover *failover.Client
	lock     *failover.Lock // nil for a reader
	disk     *blockdev.Disk
}

func dialNative(from *memnet.Host) func(context.Context, string) (*rpc.Conn, error) {
	return func(ctx context.Context, addr string) (*rpc.Conn, error) {
		conn, err := from.Dial(ctx, netip.MustParseAddrPort(addr))
		if err != nil {
			return nil, err
		}
		return rpc.NewConn(conn), nil
	}
}

func openVolume(from *memnet.Host, to *machine, sel blockdev.Selection, writes bool, timeout time.Duration) (_ *volume, err error) {
	ctx := context.Background()
	v := &volume{failover: failover.New(to.addr.String(), failover.Config{
		Dial: dialNative(from), Timeout: 2 * patience, ProbeTimeout: timeout,
	})}
	v.Objects = rpc.NewObjects(v)
	if writes {
		v.lock, err = v.failover.Lock(ctx, sel.Name)
	}
	if err == nil {
		v.disk, err = blockdev.Open(ctx, v, sel.Name, sel.Tag, 0, blockdev.Config{})
	}
	if err != nil {
		v.abort()
	}
	return v, err
}

// Do implements rpc.Doer.
func (v *volume) Do(ctx context.Context, h proto.Header, payload, into []byte) (proto.Response, []byte, error) {
	h.Flags |= proto.FlagSheepfs
	if v.lock != nil {
		return v.lock.Do(ctx, h, payload, into)
	}
	return v.failover.Do(ctx, h, payload, into)
}

// MapVersion implements blockdev.MapWatcher.
func (v *volume) MapVersion(sheep.VDIID) (uint64, bool) { return 1, v.lock != nil && v.lock.Held() }

func (v *volume) read(p []byte, off int64) error {
	return v.disk.ReadAt(context.Background(), p, uint64(off))
}

func (v *volume) write(p []byte, off int64, writeThrough bool) error {
	return v.disk.WriteAt(context.Background(), p, uint64(off), writeThrough)
}

func (v *volume) zero(off int64, n int, writeThrough bool) error {
	return v.disk.Zero(context.Background(), uint64(off), uint64(n), blockdev.ZeroOptions{Durable: writeThrough})
}

func (v *volume) flush() error {
	err := v.disk.Flush(context.Background())
	if errors.Is(err, sheep.ErrLostWrites) {
		sheep.Acked(err)
	}
	return err
}

func (v *volume) close() {
	if v.lock != nil {
		_ = v.lock.Release(context.Background(), v.disk.VDI().ID) // it ends with the connection too
	}
	v.abort()
}

func (v *volume) abort() { v.failover.Close() }
