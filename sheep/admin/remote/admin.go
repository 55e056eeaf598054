package remote

import (
	"context"
	"encoding/binary"
	"fmt"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
)

// A Control has the requests that steer nodes, drives, recovery and the trash. The Cluster
// itself has those for VDIs and objects, and the questions about its members.
type Control struct{ *Cluster }

// Control returns the requests that steer c.
func (c *Cluster) Control() Control { return Control{c} }

// Simple sends an operation without parameters to the daemon at addr. An empty addr
// means the entry.
func (c Control) Simple(ctx context.Context, op proto.Opcode, addr string) error {
	_, _, err := c.Do(ctx, Request{Op: op, To: addr})
	return err
}

// ForceRecover makes the cluster run without the members that are missing. Data that
// only they hold is lost. A cluster that waits for no node answers ResultForceRecover.
//
// With restarts, the cluster had no majority. Its nodes then restart, and need a second request.
func (c Control) ForceRecover(ctx context.Context) (restarts bool, err error) {
	_, members, err := c.Do(ctx, Request{Op: proto.OpForceRecover, Into: make([]byte, proto.MaxNodes*proto.NodeSize)})
	return err == nil && len(members) == 0, err
}

// Format formats the cluster with the named store driver. It destroys all VDIs. It then waits
// for the other nodes, so that the caller's next request may go to any of them.
func (c Control) Format(ctx context.Context, store string, b proto.ClusterBody) error {
	_, _, err := c.Do(ctx, Request{Op: proto.OpMakeFS, Body: b.Body(), Data: append([]byte(store), 0)})
	if err == nil {
		c.awaitFormat(ctx)
	}
	return err
}

// Format waits so long for the other nodes, and asks them at this interval.
const (
	formatTimeout = 10 * time.Second
	formatPoll    = 10 * time.Millisecond
)

// awaitFormat returns when all nodes that answer have the entry's format, or after formatTimeout.
func (c Control) awaitFormat(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, formatTimeout)
	defer cancel()
	entry, _ := c.Info(ctx, "") // has no nodes after an error
	for _, n := range entry.Nodes {
		for {
			info, err := c.Info(ctx, Address(n))
			if err != nil || info.Ctime == entry.Ctime {
				break
			}
			select {
			case <-time.After(formatPoll):
			case <-ctx.Done():
				return
			}
		}
	}
}

// AlterClusterCopies changes how many copies new VDIs have.
func (c Control) AlterClusterCopies(ctx context.Context, copies uint8) error {
	_, _, err := c.Do(ctx, Request{Op: proto.OpAlterClusterCopy, Body: proto.ClusterBody{Copies: copies}.Body()})
	return err
}

// maxStoreList is the size of the buffer for the names of stores, in bytes.
const maxStoreList = 512

// SetLocks switches the locking of VDIs on or off for the cluster.
func (c Control) SetLocks(ctx context.Context, on bool) error {
	data := make([]byte, 4)
	if on {
		data[0] = 1
	}
	_, _, err := c.Do(ctx, Request{Op: proto.OpSetLocks, Data: data})
	return err
}

// Stores returns the names of the store drivers, each followed by a blank.
func (c Control) Stores(ctx context.Context) (string, error) {
	_, data, err := c.Do(ctx, Request{Op: proto.OpGetStoreList, Into: make([]byte, maxStoreList)})
	return proto.Text(data), err
}

// Stat returns the counters of the daemon at addr, or of the entry.
func (c Control) Stat(ctx context.Context, addr string) (proto.Stat, error) {
	_, data, err := c.Do(ctx, Request{Op: proto.OpStat, To: addr, Into: make([]byte, proto.StatSize)})
	if err != nil {
		return proto.Stat{}, err
	}
	return proto.DecodeStat(data)
}

// Recovery returns the state of the recovery of the daemon at addr.
func (c Control) Recovery(ctx context.Context, addr string) (proto.RecoveryState, error) {
	_, data, err := c.Do(ctx, Request{Op: proto.OpStatRecovery, To: addr, Into: make([]byte, proto.RecoveryStateSize)})
	if err != nil {
		return proto.RecoveryState{}, err
	}
	return proto.DecodeRecoveryState(data)
}

// Throttle returns the recovery throttle of the entry.
func (c Control) Throttle(ctx context.Context) (proto.Throttle, error) {
	_, data, err := c.Do(ctx, Request{Op: proto.OpGetRecovery, Into: make([]byte, proto.ThrottleSize)})
	if err != nil {
		return proto.Throttle{}, err
	}
	return proto.DecodeThrottle(data)
}

// SetThrottle sets the recovery throttle of the entry. Other nodes keep theirs.
func (c Control) SetThrottle(ctx context.Context, t proto.Throttle) error {
	_, _, err := c.Do(ctx, Request{Op: proto.OpSetRecovery, Data: t.Append(nil)})
	return err
}

// SetVNodes gives the entry n points on the ring. A cluster with automatic weights
// answers ResultVNodes.
func (c Control) SetVNodes(ctx context.Context, n uint16) error {
	data := binary.LittleEndian.AppendUint32(nil, uint32(n))
	_, _, err := c.Do(ctx, Request{Op: proto.OpSetVNodes, Data: append(data, 0, 0, 0, 0)})
	return err
}

// LogLevel returns the level that the entry logs at: 0 (emerg) to 7 (debug).
func (c Control) LogLevel(ctx context.Context) (int, error) {
	_, data, err := c.Do(ctx, Request{Op: proto.OpGetLogLevel, Into: make([]byte, 4)})
	if err != nil {
		return 0, err
	}
	if len(data) < 4 {
		return 0, fmt.Errorf("%w: log level of %d bytes", sheep.ErrIO, len(data))
	}
	return int(int32(binary.LittleEndian.Uint32(data))), nil
}

// SetLogLevel sets the level that the entry logs at.
func (c Control) SetLogLevel(ctx context.Context, level int) error {
	_, _, err := c.Do(ctx, Request{Op: proto.OpSetLogLevel, Data: binary.LittleEndian.AppendUint32(nil, uint32(level))})
	return err
}

// Disks returns the disks of the daemon at addr, or of the entry.
func (c Control) Disks(ctx context.Context, addr string) ([]proto.Disk, error) {
	_, data, err := c.Do(ctx, Request{Op: proto.OpMDInfo, To: addr, Into: make([]byte, proto.DiskTableSize)})
	if err != nil {
		return nil, err
	}
	return proto.DecodeDiskTable(data)
}

// reasonRoom is how many bytes a daemon gets to say why it refuses a change of its disks.
const reasonRoom = 1024

// ChangeDisks sends proto.OpMDPlug or proto.OpMDUnplug to the entry. paths are separated by
// commas. After a refusal it returns the daemon's reason; C's daemons give none.
func (c Control) ChangeDisks(ctx context.Context, op proto.Opcode, paths string) (reason string, err error) {
	padded := append([]byte(paths), make([]byte, reasonRoom)...) // the answer is at most as long
	_, data, err := c.Do(ctx, Request{Op: op, Flags: proto.FlagPiggyback, Data: padded, Into: make([]byte, len(padded))})
	return proto.Text(data), err
}

// Salvage makes the entry take its unreadable copy of an object as it is.
func (c Control) Salvage(ctx context.Context, id sheep.ObjectID) error {
	_, _, err := c.Do(ctx, Request{Op: proto.OpSalvage, Body: proto.ObjectBody{ID: id}.Body()})
	return err
}

// AcceptLoss makes the daemon at addr recreate an unreadable object as a copy of from,
// or with zeroes if from is 0. The result is ResultNotOwner if another gateway owns
// the VDI.
func (c Control) AcceptLoss(ctx context.Context, addr string, id, from sheep.ObjectID) error {
	_, _, err := c.Do(ctx, Request{Op: proto.OpAcceptLoss, To: addr, Body: proto.ObjectBody{ID: id, COW: from}.Body()})
	return err
}
