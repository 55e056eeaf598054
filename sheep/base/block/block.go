// Package block defines an open volume as the front doors see it.
//
// A front door speaks one protocol, such as NBD or vhost-user, and knows nothing of the
// cluster. It describes each connection by a Client, and gets a Device for it. Everything that
// is the same for all doors lies behind that interface: attachments, limits and metrics.
package block

import (
	"context"
	"net"
)

// A Device is a volume that one connection has open. It is safe for concurrent use, and keeps
// no slice. Offsets and lengths are in bytes. The door checks that a range is not empty, and
// lies within a size that the Device has reported.
//
// An error matches the syscall.Errno that describes it; any other error counts as EIO. After
// ESHUTDOWN the request may still take effect. The door then ends the connection without an
// answer, and the client repeats the request elsewhere.
//
// ctx ends only when a drain has run out of time; a method must then return soon. Zero and
// Extents may get a whole volume at once. Their cost follows the allocated data, and they heed
// Client.Present.
type Device interface {
	// Read fills p from off.
	Read(ctx context.Context, p []byte, off uint64) error

	// Write writes p at off. Unless durable is set, the data is safe only after a Flush.
	Write(ctx context.Context, p []byte, off uint64, durable bool) error

	// Zero makes n bytes from off read as zeroes.
	Zero(ctx context.Context, off, n uint64, opt ZeroOptions) error

	// Extents yields the states of consecutive ranges from off, until n bytes are covered or
	// yield returns false. Lengths are not zero. The last range may reach beyond n.
	Extents(ctx context.Context, off, n uint64, yield func(length uint64, e Extent) bool) error

	// Flush makes durable all changes that had returned before it was called. It repeats the
	// error for a lost write until Acked is called.
	Flush(ctx context.Context) error

	// Acked says that the client has received the error err of Flush.
	Acked(err error)

	// Size returns the present size, and makes the Device accept requests up to it. A volume
	// may grow while it is open, and never shrinks.
	Size(ctx context.Context) (uint64, error)

	// Limited reports whether the volume has an I/O limit now. It does not wait.
	Limited() bool

	// Throttle returns when the limit allows a request with n bytes of data. It fails only
	// with the cause of ctx. The owner of the door ends these waits before a drain.
	Throttle(ctx context.Context, n uint32) error

	// Close ends the Device. The door has flushed before, and calls nothing afterwards.
	Close() error
}

// A Client is the other end of one connection.
type Client struct {
	Addr string   // host:port, or "unix"
	Conn net.Conn // as accepted; only to find out who is at the other end, and whether it has hung up
	Name string   // what the protocol or a certificate calls the client; may be empty

	// Present returns a context that ends when the client no longer waits for a request of n
	// bytes. The client may then repeat the request elsewhere and write newer data. So a Device
	// begins no change after that, and returns the cause. It finishes a change that it has
	// begun, but stops a long one between two steps.
	Present func(n uint64) context.Context

	// Left reports whether the client itself has given the volume up. It is false if the
	// connection has broken, or the door has ended it. A Device may call it from Close.
	Left func() bool

	// Barrier returns a channel that is closed when the door passes on no further change that has
	// arrived by now. That includes those in its socket. Barrier does not wait. It may be nil, and
	// returns nil if no change can have arrived.
	Barrier func() <-chan struct{}
}

// ZeroOptions say how a range is zeroed.
type ZeroOptions struct {
	// Durable puts the zeroes on stable storage before Zero returns.
	Durable bool

	// KeepAllocated reserves the space of the zeroes, so that later writes need no more.
	KeepAllocated bool

	// Reclaim says that the client discards the range. An object that the range covers in part
	// is then released too, if only zeroes are left in it. That costs reads.
	Reclaim bool

	// Fast makes Zero fail, before any change, if it would be as slow as writing data.
	Fast bool
}

// An Extent is the allocation state of a range.
type Extent uint8

// The states of a range.
const (
	Hole   Extent = iota // takes no space, and reads as zeroes
	Data                 // has objects of the volume's own; parts of them may be zeroes
	Shared               // has objects of a parent, so the first write copies
)

func (e Extent) String() string { return [...]string{"hole", "data", "shared"}[e] }
