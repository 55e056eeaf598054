package native

import (
	"context"
	"log/slog"
	"net/netip"
	"time"

	"sheepdog/recovery"
	"sheepdog/sheep"
	"sheepdog/sheep/base/inflight"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/front/attachment"
	"sheepdog/sheep/front/metrics"
	"sheepdog/sheep/replica"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/order"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
	"sheepdog/sheep/volume/plans"
	"sheepdog/sheep/volume/vdi"
)

// Parts are the parts of a node that a Daemon calls. Each is required unless its comment allows
// nil. A gateway has them all, over an empty store.
type Parts struct {
	Node
	Clients ClientParts
	Peers   PeerParts
	Admin   AdminParts
	Metrics *metrics.Recorder // nil if the node measures nothing
}

// Node holds the parts that more than one kind of operation needs.
type Node struct {
	Cluster     *cluster.Cluster
	Hello       proto.Hello // identifies this node to peers; the Daemon fills in Ctime
	Guard       Guard
	Requests    *inflight.Table // tracks the requests for objects; nil makes a table without deadlines
	Attachments *attachment.Host
	Strips      Strips
	Limiter     Limiter // nil if no limit applies
	Log         *slog.Logger
}

// ClientParts serve only the requests of clients.
type ClientParts struct {
	Operations Operations
	Attributes Attributes

	// RequireClass returns an error unless some node has the class.
	RequireClass func(context.Context, sheep.Class) error
}

// PeerParts serve only the requests of other nodes.
type PeerParts struct {
	OwnerGuard OwnerGuard
	Replica    Replica
	Copies     Copies
	Changes    Changes

	// Owner returns the Owner that serves the requests forwarded by one gateway.
	Owner func(from sheep.Incarnation) Owner
}

// AdminParts serve only administration.
type AdminParts struct {
	Store    Store
	Disks    Disks
	Recovery Recovery
	Reports  report.Table
	Trash    Trash         // nil if there is none
	Keys     *auth.Keyring // nil if the node has no key file
	Level    LogLevel      // nil if it cannot be changed

	// Reweight sets the weights of all nodes from their disks. It may be nil.
	Reweight func(context.Context) error

	// Recreate recreates an unreadable object as a copy of from, or with zeroes if from
	// is 0.
	Recreate func(ctx context.Context, id, from sheep.ObjectID) error

	// Salvage is recovery.Recoverer.Salvage.
	Salvage func(ctx context.Context, id sheep.ObjectID) error

	// PeerEpoch fetches the record of an epoch from another member. It may be nil.
	PeerEpoch func(context.Context, sheep.Epoch) ([]sheep.Node, time.Time, error)

	// ControlCache carries out an order about the object cache. It may be nil.
	ControlCache func(context.Context, proto.CacheBody) error

	Locks       bool   // new clusters lock disks, even if the format does not ask for it
	FixedVNodes bool   // the operator gave this node's number of vnodes
	Kill        func() // begins the end of this daemon
}

// A Guard is the first link for the object requests of clients. It interprets inodes and
// completes each Ref, so the server supplies no policy or size. *vdi.Guard implements it.
type Guard interface {
	sheep.Objects
	sheep.Flusher
	Discard(ctx context.Context, ref sheep.Ref) error
	Unshare(ctx context.Context, ref sheep.Ref) error
	Decref(ctx context.Context, ref sheep.Ref, generation, count uint32) error
}

// An OwnerGuard is the Guard for requests that another gateway has forwarded. It never
// forwards them again: it returns sheep.ErrNotOwner unless this node owns the VDI.
type OwnerGuard interface {
	WriteOwned(ctx context.Context, ref sheep.Ref, w *sheep.Write) error
	UpkeepOwned(ctx context.Context, ref sheep.Ref, u sheep.Upkeep) error
	DecrefOwned(ctx context.Context, ref sheep.Ref, generation, count uint32) error
}

var _ Guard = (*vdi.Guard)(nil)

// Operations act on whole VDIs. *plans.Operations implements them.
type Operations interface {
	// Create serves NEW_VDI.
	Create(ctx context.Context, by sheep.Client, name string, b proto.VDIBody) (sheep.VDI, error)

	// Snapshot serves SNAPSHOT_VDI.
	Snapshot(ctx context.Context, name, tag string, b proto.VDIBody) (sheep.VDI, error)

	// Do serves ORDER.
	Do(ctx context.Context, o order.Order) (sheep.VDI, error)

	// Renumber serves RENUMBER_VDI.
	Renumber(ctx context.Context, name string, first uint32, n uint8) error

	// Lookup finds a working VDI, or with a tag or snapshot id a snapshot. It
	// sees everything that was answered before the call by any node.
	Lookup(ctx context.Context, name, tag string, snapID uint32) (sheep.VDI, error)

	// Delete serves DEL_VDI.
	Delete(ctx context.Context, name, tag string, snapID uint32) (sheep.VDI, error)
}

// Attributes are the keys and values of a disk. *plans.Operations implements them.
type Attributes interface {
	// Attr serves GET_VDI_ATTR: data is a whole attribute object.
	Attr(ctx context.Context, data []byte, flags proto.Flags) (proto.VDIReply, error)
}

var _ Operations = (*plans.Operations)(nil)

// An Owner serves the requests that one other gateway forwards. If this node does not own
// the VDI, it refuses them and never forwards again. Changes of a map go to the Guard
// instead.
type Owner interface {
	sheep.Objects
	sheep.Flusher
}

// A Replica serves this node's copies to peers. Ref.Epoch is checked against
// this node's.
type Replica interface {
	// Ready returns when Read need not wait for other nodes, or says why Read would fail.
	Ready(ctx context.Context, ref sheep.Ref) error

	Read(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error
	Remove(ctx context.Context, ref sheep.Ref) error
	Flush(ctx context.Context, f sheep.Flush) (failures uint64, err error)

	// Keep puts the first ref.Size bytes of the copy of an inode into the trash, too.
	Keep(ctx context.Context, ref sheep.Ref) error

	// ReadAny reads a copy even if it is not up to date.
	ReadAny(ctx context.Context, ref sheep.Ref, p []byte, off uint32) error

	// StartWrite applies w. It does not wait: done is called at once or later,
	// on any goroutine, and w and its data are in use until then.
	StartWrite(ctx context.Context, ref sheep.Ref, w *sheep.Write, done func(error))
}

// Changes lets other nodes act on the recent changes that this node knows of.
type Changes interface {
	// Recall says that another holder may have lost changes of an object that it has
	// acknowledged.
	Recall(id sheep.ObjectID)

	// Align makes this node's copy equal to the authoritative one.
	Align(ctx context.Context, ref sheep.Ref) error
}

// Copies reports the state and content of this node's copies.
type Copies interface {
	States(ctx context.Context, e sheep.Epoch, ids []sheep.ObjectID) ([]replica.State, error)
	Summaries(ctx context.Context, e sheep.Epoch, ids []sheep.ObjectID) ([]replica.State, error)
	List(ctx context.Context, e sheep.Epoch, from sheep.ObjectID, limit int) ([]sheep.ObjectID, error)
	Intents(ctx context.Context, e sheep.Epoch) ([]sheep.ObjectID, error)
	Digest(ctx context.Context, e sheep.Epoch, id sheep.ObjectID) ([20]byte, error)
	Blocks(ctx context.Context, ref sheep.Ref, q proto.BlockQuery) (proto.BlockDigests, error)
}

// A Store is this node's disk.
type Store interface {
	Has(id sheep.ObjectID) bool
	IDs(from sheep.ObjectID) ([]sheep.ObjectID, error) // ascending, from from on
	Space() (total, free uint64)
	Epoch(e sheep.Epoch) ([]sheep.Node, time.Time, error)
}

// Disks are the directories in which the node keeps objects. store.Store has the contract.
type Disks interface {
	Usage() report.Disks
	Plug(paths []string) error
	Unplug(paths []string) error
	Moving() (done, total uint64, moving bool)
}

// A Recovery fetches the copies that this node is missing.
type Recovery interface {
	Progress() recovery.Progress
	Throttle() recovery.Throttle
	SetThrottle(t recovery.Throttle)

	// Repair replaces this node's copy by that of another node.
	Repair(ctx context.Context, id sheep.ObjectID, from netip.AddrPort) error
}

// A LogLevel is the level of this node's log, as syslog counts: 0 emergency to
// 7 debug.
type LogLevel interface {
	Get() int
	Set(level int) error
}
