package gossip

import (
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster/driver/gossip/internal/disk"
	"sheepdog/sheep/cluster/driver/gossip/internal/port"
	"sheepdog/sheep/cluster/internal/boottime"
	"sheepdog/sheep/rpc/auth"
)

// DefaultPort is the port of the cluster's traffic: TCP and UDP.
const DefaultPort = 7900

// defaultFoundAfter covers several beacons, and two calls of a living cluster.
const defaultFoundAfter = 2500 * time.Millisecond

// The surroundings of a Driver, which a simulation replaces.
type (
	Network  = port.Network  // gives a driver its sockets
	Storage  = disk.Storage  // holds all that a node remembers across restarts
	Database = disk.Database // the keys and values of a Storage
	Pair     = disk.Pair     // a key and its value
)

// Config says where a Driver lives and tunes it. Advertise is required, and Dir or
// OpenStorage. All members of a cluster must have the same times and key.
type Config struct {
	Dir       string         // where log, snapshots and peers are kept; made if it does not exist
	Bind      netip.AddrPort // to listen on; all addresses if the address is zero
	Advertise netip.AddrPort // told to the others; with port 0 the one that is listened on
	Seeds     []string       // "host:port" of nodes whose cluster this one joins, or begins with them
	Keys      *auth.Keyring  // what all members share; nil for an open cluster

	// NoOpenFounding keeps a node without a key from founding a cluster. It may still join
	// an open one.
	NoOpenFounding bool

	// NewCluster makes a node without a cluster found one at once. It ignores its seeds
	// and calls from other clusters.
	NewCluster bool

	// InUse reports whether this node has anything to lose with its cluster. Until then the
	// node may give the cluster up for another one. Once true, it stays true, also over a
	// restart. Nil means true.
	InUse func() bool

	// Multicast joins the group in which nodes with the same key find each other; see
	// JoinMulticast. One read or write is one datagram. Nil means that there is no group.
	Multicast func(own netip.Addr) (io.ReadWriteCloser, error)

	// Sentinel gets this process's Will, and each later one. It must execute the last one when the
	// process has exited, and not before. Without it the others wait for the lease.
	Sentinel func(Will)

	Heartbeat       time.Duration // between renewals of the lease; 500 ms if 0
	Lease           time.Duration // how long a member may answer after it asked for a renewal; 4 s if 0
	ExpelAfter      time.Duration // silence after which a member is expelled; 6 s if 0. More than Lease
	LeaderLease     time.Duration // how long Raft's leader goes on without a majority; 500 ms if 0
	ElectionTimeout time.Duration // without a leader, after which Raft elects one; 1 s if 0. At least LeaderLease
	VoterTimeout    time.Duration // after which an absent voter that nobody replaces counts no more; 1 min if 0

	FoundAfter time.Duration // how long a node listens for others before it founds a cluster; 2.5 s if 0

	SnapshotAfter uint64 // entries between two snapshots; 8192 if 0
	Trailing      uint64 // entries that a snapshot leaves in the log; 10240 if 0

	// MakeRoom frees reserved space and reports whether there was any. The driver calls it
	// when the disk of Dir is full. It may be nil.
	MakeRoom func() bool

	Log *slog.Logger // nil discards

	// The surroundings of the driver. Package gossiptest simulates them.
	Network     Network                 // TCP and UDP if nil
	OpenStorage func() (Storage, error) // files in Dir if nil
	Clock       func() int64            // for leases: positive nanoseconds; CLOCK_BOOTTIME if nil
}

func (c Config) withDefaults() Config {
	def := func(d *time.Duration, v time.Duration) {
		if *d == 0 {
			*d = v
		}
	}
	def(&c.Heartbeat, 500*time.Millisecond)
	def(&c.Lease, 4*time.Second)
	def(&c.ExpelAfter, 6*time.Second)
	def(&c.LeaderLease, 500*time.Millisecond)
	def(&c.ElectionTimeout, time.Second)
	def(&c.VoterTimeout, time.Minute)
	def(&c.FoundAfter, defaultFoundAfter)
	if c.SnapshotAfter == 0 {
		c.SnapshotAfter = 8192
	}
	if c.Trailing == 0 {
		c.Trailing = 10240
	}
	if c.MakeRoom == nil {
		c.MakeRoom = func() bool { return false }
	}
	if c.InUse == nil {
		c.InUse = func() bool { return true }
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return c.withSurroundings()
}

// withSurroundings fills in those of the operating system.
func (c Config) withSurroundings() Config {
	if c.Network == nil {
		c.Network = port.System{}
	}
	if c.OpenStorage == nil {
		c.OpenStorage = func() (Storage, error) { return disk.OpenDirectory(c.Dir, c.MakeRoom, newLibraryLog(c.Log).hclog()) }
	}
	if c.Clock == nil {
		c.Clock = boottime.Now
	}
	return c
}

func (c Config) check() error {
	switch {
	case c.ExpelAfter <= c.Lease:
		return fmt.Errorf("%w: expulsion after %v, lease of %v", sheep.ErrInvalid, c.ExpelAfter, c.Lease)
	case c.Lease <= 2*c.Heartbeat:
		return fmt.Errorf("%w: lease of %v, renewed every %v", sheep.ErrInvalid, c.Lease, c.Heartbeat)
	case c.ElectionTimeout < c.LeaderLease:
		return fmt.Errorf("%w: election after %v, leader's lease of %v", sheep.ErrInvalid, c.ElectionTimeout, c.LeaderLease)
	case !c.Advertise.Addr().IsValid() || c.Advertise.Addr().IsUnspecified():
		return fmt.Errorf("%w: no address for the cluster's traffic", sheep.ErrInvalid)
	}
	return nil
}
