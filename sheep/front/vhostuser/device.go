package vhostuser

import (
	"context"
	"errors"
	"io"
	"net"
)

// An Export is the disk behind one socket. It must be safe for concurrent use.
type Export interface {
	// Name returns the disk's name. A guest sees its first 20 bytes as the serial number.
	Name() string

	// Size returns the present size in bytes. It opens nothing and locks nothing.
	Size(ctx context.Context) (uint64, error)

	// Open opens the disk for a guest that has started a queue. After an error the server
	// tries again, and the guest's requests wait. ctx is for the opening only.
	Open(ctx context.Context, client Client) (Device, error)
}

// A Client is the front end of one connection.
type Client struct {
	// Present ends when the front end has gone. It may repeat its requests on a new
	// connection, so a Device must not begin a change after that.
	Present context.Context

	Conn net.Conn // only to find out who is at the other end
}

// Left reports whether the front end has hung up, or has handed its guest to the target of a
// migration. It is false if the server has ended the connection. A Device may call it from
// Close.
func (c Client) Left() bool {
	return c.Present.Err() == nil || errors.Is(context.Cause(c.Present), io.EOF)
}

// A Device is an open Export. It must be safe for concurrent use, and must not keep a
// slice. Offsets and lengths are in bytes; ranges are not empty and lie within the disk.
//
// An error that matches syscall.ESHUTDOWN ends the connection, and leaves the request to
// the front end's next connection. The guest sees any other error as an I/O error.
type Device interface {
	// Limited reports whether the disk has an I/O limit. It does not wait.
	Limited() bool

	// Throttle returns when the disk's I/O limit allows a request with n bytes of data. It
	// fails only if ctx ends.
	Throttle(ctx context.Context, n uint32) error

	// Read fills p from off.
	Read(ctx context.Context, p []byte, off uint64) error

	// Write writes p at off. Unless durable is set, the data is safe only after a Flush.
	Write(ctx context.Context, p []byte, off uint64, durable bool) error

	// Zero makes n bytes from off read as zeroes.
	Zero(ctx context.Context, off, n uint64, mode ZeroMode) error

	// Flush makes durable all changes that had returned before it was called.
	Flush(ctx context.Context) error

	// Acked says that the guest has been given the error err of Flush.
	Acked(err error)

	// Refresh makes the Device accept the larger size that Export.Size has returned.
	Refresh(ctx context.Context) error

	// Close ends the Device. The server has flushed before, and calls nothing afterwards.
	Close() error
}

// A ZeroMode says how a range is to be zeroed.
type ZeroMode struct {
	Durable       bool // as for Device.Write
	KeepAllocated bool // later writes to the range must need no new space
	Discard       bool // the guest no longer uses the range
}
