package nbd

import "context"

// An Exports is the set of disks that a Server offers. It must be safe for concurrent
// use.
//
// An error that matches syscall.ENOENT or EIO means that the export is not available.
// ESHUTDOWN means that the server is about to end. Any other error forbids the client the
// export. The client always gets the error's text.
type Exports interface {
	// List returns the exports in a stable order.
	List(ctx context.Context) ([]Export, error)

	// Stat describes an export. It opens nothing and locks nothing.
	Stat(ctx context.Context, name string) (Info, error)

	// Open opens an export for one connection. The Device is closed when that
	// connection ends. ctx is for the opening only.
	Open(ctx context.Context, name string, client Client) (Device, error)
}

// An Export is what a client sees in a list of exports.
type Export struct {
	Name        string // at most 4096 bytes of UTF-8
	Description string
}

// Info describes an export as it is when it is opened.
type Info struct {
	Size        uint64 // bytes
	ReadOnly    bool
	MultiConn   bool   // a flush on one connection covers the writes of the others
	Preferred   uint32 // preferred block size in bytes, a power of two; 0 means 4096
	Description string
	Grows       bool // its Devices are Growers

	// CheapExtents says that Extents costs next to nothing beside reading. Then
	// long reads ask it first and send holes as such.
	CheapExtents bool
}

// A Device is an open export. It must be safe for concurrent use. The server checks that
// ranges are not empty and lie within Info().Size, or within the size of a Grower. Info must
// not change. A method must not keep a slice.
//
// An error that matches a syscall.Errno reaches the client as the protocol's number for
// it, any other as EIO. ESHUTDOWN ends the connection without an answer. Use it if the
// server stops, or if the request may still take effect.
//
// ctx ends only when a drain has run out of time; a method must then return soon. Zero,
// Extents and Prefetch may get a whole disk at once. Their cost should follow the
// allocated data, and they should heed Client.Present.
type Device interface {
	Info() Info

	// Read fills p from off.
	Read(ctx context.Context, p []byte, off uint64) error

	// Write writes p at off. With fua it is durable on return, otherwise after
	// the next Flush.
	Write(ctx context.Context, p []byte, off uint64, fua bool) error

	// Zero makes n bytes from off read as zeroes, or, with ZeroTrim, forgets
	// them.
	Zero(ctx context.Context, off, n uint64, mode ZeroMode) error

	// Extents yields the states of consecutive ranges from off until n bytes are
	// covered or yield returns false. Lengths are not zero. The last range may
	// reach beyond n.
	Extents(ctx context.Context, off, n uint64, yield func(length uint64, state ExtentState) bool) error

	// Flush makes durable all writes that had been answered before it was called.
	Flush(ctx context.Context) error

	// Close ends the device. The server has flushed before, and calls nothing
	// afterwards.
	Close() error
}

// An Acker is a Device whose Flush repeats an error until a client has received it.
type Acker interface {
	// Acked says that the client has received the reply for err.
	Acked(err error)
}

// A Prefetcher is a Device that can read ahead: n bytes from off will soon be
// read. On other devices the cache command does nothing, successfully.
type Prefetcher interface {
	Prefetch(ctx context.Context, off, n uint64) error
}

// A ZeroMode says how a range is to be zeroed. It is a set of bits.
type ZeroMode uint32

// The bits of a ZeroMode.
const (
	ZeroFUA    ZeroMode = 1 << 0 // durable on return
	ZeroNoHole ZeroMode = 1 << 1 // keep the space allocated
	ZeroFast   ZeroMode = 1 << 2 // ENOTSUP, having done nothing, if it would not be faster than a write
	ZeroTrim   ZeroMode = 1 << 3 // the content may become anything, as long as reads agree about it
)

// An ExtentState says what is known about a range. It is a set of bits; the
// low ones are those of the protocol's base:allocation.
type ExtentState uint32

// The bits of an ExtentState.
const (
	ExtentHole   ExtentState = 1 << 0 // takes no space
	ExtentZero   ExtentState = 1 << 1 // reads as zeroes
	ExtentShared ExtentState = 1 << 8 // data still shared with a parent: sheepdog:shared
)
