package nvmet

import (
	"context"
	"net/netip"
	"strings"
	"unicode"
	"unicode/utf8"

	"sheepdog/sheep/base/block"
)

// Subsystems are what a Server offers. They must be safe for concurrent use.
type Subsystems interface {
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

// Info describes a namespace.
type Info struct {
	UUID     [16]byte // the same at all targets, and that of no other volume
	Size     uint64   // bytes
	ReadOnly bool
}

// A Writer is the right of one path to change a namespace. The server closes it before the
// Namespace.
type Writer interface {
	block.Device

	// Fenced reports whether another path has claimed the namespace since. Changes then fail with
	// syscall.ESHUTDOWN. Fenced does not wait.
	Fenced() bool
}

const (
	// DefaultPort is the TCP port of the protocol.
	DefaultPort = 4420

	// DefaultPrefix stands, with a colon, before the name of a volume in its NQN.
	DefaultPrefix = "nqn.2015-01.io.github.sheepdog"

	discoveryNQN = "nqn.2014-08.org.nvmexpress.discovery"
	maxNQN       = 223 // bytes
)

// ValidNQN reports whether s can be the NVMe qualified name of a host or a subsystem. Linux takes
// the names as a list with commas, so ValidNQN allows none.
func ValidNQN(s string) bool {
	return strings.HasPrefix(s, "nqn.") && len(s) <= maxNQN && utf8.ValidString(s) &&
		!strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) || r == ',' })
}
