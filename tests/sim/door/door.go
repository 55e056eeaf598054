// Package door has the clients of the simulation's guests, one for each front door: NBD, the
// native protocol and NVMe/TCP. They connect through a simulated network, and give the same
// requests and the same kinds of errors to the guests, whatever the protocol is.
package door

import (
	"context"
	"errors"
	"net/netip"
	"syscall"

	"sheepdog/sheep"
	"sheepdog/sheep/client/failover"
	"sheepdog/sheep/rpc"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/sheeptest/memnet"
	"sheepdog/sheep/volume/blockdev"
	"sheepdog/tests/lib/nbdclient"
)

// A Device is a disk that a client has opened. Its requests may be concurrent.
type Device interface {
	Read(p []byte, off int64) error
	Write(p []byte, off int64, writeThrough bool) error
	Zero(off int64, n int, writeThrough bool) error
	Flush() error
	// Close ends the use in order, and Abort as a crash of the client does.
	Close()
	Abort()
}

// IsDisconnect reports whether the connection has ended. An error that none of these four
// functions knows fails the run.
func IsDisconnect(err error) bool {
	return sheep.IsAny(err, nbdclient.ErrLost, syscall.ESHUTDOWN)
}

// IsFull reports whether the cluster has no space.
func IsFull(err error) bool { return sheep.IsAny(err, syscall.ENOSPC, sheep.ErrNoSpace) }

// IsIOError reports whether a guest would see EIO.
func IsIOError(err error) bool { return sheep.IsAny(err, syscall.EIO, sheep.ErrIO, sheep.ErrHalt) }

// IsRefusal reports whether the client may not have the disk.
func IsRefusal(err error) bool { return sheep.IsAny(err, syscall.EPERM, sheep.ErrVDILocked) }

// An nbdDevice is one NBD connection. Its requests wait until the connection ends.
type nbdDevice struct {
	conn   *memnet.Conn
	client *nbdclient.Client
}

// OpenNBD opens an export.
func OpenNBD(ctx context.Context, from *memnet.Host, to netip.AddrPort, export string) (Device, error) {
	conn, err := from.Dial(ctx, to)
	if err != nil {
		return nil, err
	}
	c, err := nbdclient.Open(ctx, conn, export)
	return nbdDevice{conn.(*memnet.Conn), c}, err
}

func (d nbdDevice) Read(p []byte, off int64) error {
	return d.client.ReadAt(context.Background(), p, off)
}

func (d nbdDevice) Write(p []byte, off int64, writeThrough bool) error {
	return d.client.Write(context.Background(), p, off, writeThrough)
}

func (d nbdDevice) Zero(off int64, n int, writeThrough bool) error {
	if writeThrough {
		return d.client.WriteZeroes(context.Background(), off, n, true)
	}
	return d.client.Trim(context.Background(), off, n)
}

func (d nbdDevice) Flush() error { return d.client.Flush(context.Background()) }
func (d nbdDevice) Close()       { d.client.Close() }
func (d nbdDevice) Abort()       { d.conn.Abort() }

// A Volume is a disk over the native protocol, as sheepfs opens it. It fails over by itself.
type Volume struct {
	*link
	disk *blockdev.Disk
}

// A link is the blockdev.Host of a Volume.
type link struct {
	*rpc.Objects
	failover *failover.Client
	lock     *failover.Lock // nil for a reader
}

// DialNative returns the dialer of a host for the native protocol.
func DialNative(from *memnet.Host) func(context.Context, string) (*rpc.Conn, error) {
	return func(ctx context.Context, addr string) (*rpc.Conn, error) {
		conn, err := from.Dial(ctx, netip.MustParseAddrPort(addr))
		if err != nil {
			return nil, err
		}
		return rpc.NewConn(conn), nil
	}
}

// OpenNative opens a disk, and locks it if it writes. It sets cfg.Dial.
func OpenNative(from *memnet.Host, to netip.AddrPort, sel blockdev.Selection, writes bool, cfg failover.Config) (_ *Volume, err error) {
	ctx := context.Background()
	cfg.Dial = DialNative(from)
	v := &Volume{link: &link{failover: failover.New(to.String(), cfg)}}
	v.Objects = rpc.NewObjects(v.link)
	if writes {
		v.lock, err = v.failover.Lock(ctx, sel.Name)
	}
	if err == nil {
		v.disk, err = blockdev.Open(ctx, v.link, sel.Name, sel.Tag, 0, blockdev.Config{})
	}
	if err != nil {
		v.Abort()
	}
	return v, err
}

// Lock returns the lock of a writer, and nil for a reader.
func (v *Volume) Lock() *failover.Lock { return v.lock }

// Move goes on at another sheep.
func (v *Volume) Move(to netip.AddrPort) { v.failover.Move(to.String()) }

// Do implements rpc.Doer.
func (l *link) Do(ctx context.Context, h proto.Header, payload, into []byte) (proto.Response, []byte, error) {
	h.Flags |= proto.FlagSheepfs
	if l.lock != nil {
		return l.lock.Do(ctx, h, payload, into)
	}
	return l.failover.Do(ctx, h, payload, into)
}

// MapVersion implements blockdev.MapWatcher.
func (l *link) MapVersion(sheep.VDIID) (uint64, bool) { return 1, l.lock != nil && l.lock.Held() }

// Read implements Device.
func (v *Volume) Read(p []byte, off int64) error {
	return v.disk.ReadAt(context.Background(), p, uint64(off))
}

// Write implements Device.
func (v *Volume) Write(p []byte, off int64, writeThrough bool) error {
	return v.disk.WriteAt(context.Background(), p, uint64(off), writeThrough)
}

// Zero implements Device.
func (v *Volume) Zero(off int64, n int, writeThrough bool) error {
	return v.disk.Zero(context.Background(), uint64(off), uint64(n), blockdev.ZeroOptions{Durable: writeThrough})
}

// Flush implements Device.
func (v *Volume) Flush() error {
	err := v.disk.Flush(context.Background())
	if errors.Is(err, sheep.ErrLostWrites) {
		sheep.Acked(err)
	}
	return err
}

// Close implements Device.
func (v *Volume) Close() {
	if v.lock != nil {
		_ = v.lock.Release(context.Background(), v.disk.VDI().ID) // it ends with the connection too
	}
	v.Abort()
}

// Abort implements Device.
func (v *Volume) Abort() { v.failover.Close() }
