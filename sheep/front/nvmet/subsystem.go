package nvmet

import (
	"context"
	"net"
	"net/netip"

	"sheepdog/sheep/base/block"
	"sheepdog/sheep/base/nvme"
)

// A Gate decides which hosts a Server serves. It must be safe for concurrent use.
type Gate interface {
	// Admit returns what the host with an NQN may have over a connection. The server asks for each
	// queue. The error matches syscall.EPERM for a host that may not connect. After any other error
	// the host tries again.
	Admit(ctx context.Context, nqn string, conn net.Conn) (Subsystems, error)
}

// Subsystems are what a Server offers to one host. They must be safe for concurrent use.
type Subsystems interface {
	// Secrets returns what the host has to prove before Open. Discovery needs no proof.
	Secrets() nvme.Secrets

	// Check returns an error if the host has to connect anew, here or elsewhere. The server asks once
	// a second, and then closes the path. Check does not wait.
	Check() error

	// Directory returns what discovery lists, in a stable order.
	Directory(ctx context.Context) (Directory, error)

	// Open opens the namespace of a subsystem for one controller. The name is the subsystem's NQN
	// without Config.Prefix, and host.Name is the host's NQN. ctx is for the opening only.
	//
	// The error matches syscall.ENOENT for an unknown name, and EPERM for a host that may not have
	// it. After any other error the host tries again.
	Open(ctx context.Context, name string, host block.Client) (Namespace, error)
}

// A Directory lists subsystems. Each of them can be reached at each of the ports.
type Directory struct {
	Scope string // the same for the hosts that get the same list
	Names []string
	Ports []netip.AddrPort // of this target and of others
}

// A Namespace is a volume that one controller has open. The server makes no change through it,
// and asks for its size once a second.
type Namespace interface {
	block.Device

	// Info describes the namespace as it was when it was opened.
	Info() Info

	// Claim fences all earlier Writers of the host, at every target, and returns a new one.
	// No change of a fenced Writer takes effect after a change of the new one.
	Claim(ctx context.Context) (Writer, error)
}

// MaxID is the largest id of a namespace. Linux counts up to the id at each scan, so it is small.
const MaxID = 1<<16 - 1

// Info describes a namespace.
type Info struct {
	// ID is in each command of a host: 1 to MaxID. A host that reconnects sends its waiting commands
	// before it has compared the UUID. Only another ID keeps them off a new volume with the old name.
	ID uint32

	UUID     [16]byte // the same at all targets, and that of no other volume
	Size     uint64   // bytes
	ReadOnly bool
	Reserver Reserver // nil if the namespace has no reservations
}

// A Reserver keeps the reservations of a namespace for one controller. Its errors are those of
// package nvme, or those of a device.
//
// Once any target has answered Report or Change from a state that excludes a host, no change of that
// host takes effect while it stays excluded. Such a change fails with nvme.ErrConflict.
type Reserver interface {
	// Permit returns nil if the host may read, or may write. It is cheap unless it refuses.
	Permit(ctx context.Context, write bool) error

	// Report returns the present state.
	Report(ctx context.Context) (nvme.Reservations, error)

	// Change carries out a command. It calls confirm before it changes anything, and applies the
	// command only to a state that was present before that call.
	Change(ctx context.Context, cmd nvme.Command, confirm func() error) error
}

// A Writer is the right of one path to change a namespace. The server closes it before the
// Namespace.
type Writer interface {
	block.Device

	// Fenced reports whether another path has claimed the namespace since. Changes then fail with
	// syscall.ESHUTDOWN. Fenced does not wait.
	Fenced() bool
}

const discoveryNQN = "nqn.2014-08.org.nvmexpress.discovery"
