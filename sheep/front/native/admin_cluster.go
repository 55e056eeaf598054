package native

import (
	"context"
	"encoding/binary"
	"fmt"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/front/audit"
	"sheepdog/sheep/rpc/proto"
)

// storeNames is the answer to GET_STORE_LIST: the layouts that a format accepts.
const storeNames = "tree plain \x00"

// defaultCopies applies to a format that gives no number of copies.
const defaultCopies = 3

// makeFS serves MAKE_FS.
func (o *adminOps) makeFS(r *Request) {
	s, err := settings(proto.DecodeClusterBody(r.Header.Body), proto.Text(r.Data))
	if o.Locks {
		s.Flags |= cluster.FlagLocks
	}
	if err == nil {
		err = o.Cluster.Format(r.Ctx, s)
	}
	r.finish(err)
}

// settings validates the parameters of a format and fills in defaults.
func settings(b proto.ClusterBody, store string) (cluster.Settings, error) {
	if store != "plain" && store != "tree" {
		return cluster.Settings{}, fmt.Errorf("store %q: %w", store, proto.ErrNoStore)
	}
	if b.Flags&proto.ClusterDiskMode != 0 {
		return cluster.Settings{}, fmt.Errorf("%w: vnodes per disk", sheep.ErrInvalid)
	}
	if b.Copies == 0 && b.CopyPolicy == 0 {
		b.Copies = defaultCopies
	}
	if b.BlockShift == 0 {
		b.BlockShift = sheep.DefaultBlockShift
	}
	if b.BlockShift < sheep.MinBlockShift || b.BlockShift > sheep.MaxBlockShift {
		return cluster.Settings{}, fmt.Errorf("%w: block size shift %d", sheep.ErrInvalid, b.BlockShift)
	}
	if b.Ctime == 0 {
		b.Ctime = proto.WireTime(time.Now())
	}
	policy, err := sheep.PolicyFromWire(b.Copies, b.CopyPolicy)
	if err != nil {
		return cluster.Settings{}, err
	}
	s := cluster.Settings{Ctime: b.Ctime, BlockShift: b.BlockShift, Flags: uint16(b.Flags), Store: store}
	s.Copies, s.CopyPolicy = policy.Wire()
	return s, nil
}

// alterCluster serves ALTER_CLUSTER_COPY.
func (o *adminOps) alterCluster(r *Request) {
	b := proto.DecodeClusterBody(r.Header.Body)
	if b.CopyPolicy != 0 {
		invalid(r)
		return
	}
	r.finish(o.Cluster.AlterClusterCopies(r.Ctx, b.Copies))
}

// shutdown serves SHUTDOWN.
func (o *adminOps) shutdown(r *Request) { r.finish(o.Cluster.Shutdown(r.Ctx)) }

// getClusterDefault serves GET_CLUSTER_DEFAULT, all zero before the format.
func (o *adminOps) getClusterDefault(r *Request) {
	s := o.Cluster.View().Settings
	body := proto.ClusterDefaultReply{Copies: s.Copies, CopyPolicy: s.CopyPolicy, BlockShift: s.BlockShift}
	r.Reply(proto.Response{Body: body.Body()})
}

// clusterInfo serves CLUSTER_INFO. Unlike C, it returns no more bytes than the client
// asked for.
func (o *adminOps) clusterInfo(r *Request) {
	v := o.Cluster.View()
	info := proto.ClusterInfo{
		Version:          proto.InternalVersion,
		RecoveryDisabled: v.RecoveryDisabled,
		Epoch:            v.Epoch,
		Ctime:            v.Settings.Ctime,
		Flags:            o.clusterFlags(v),
		Copies:           v.Settings.Copies,
		CopyPolicy:       v.Settings.CopyPolicy,
		Status:           proto.Status(v.Status),
		BlockShift:       v.Settings.BlockShift,
		Store:            v.Settings.Store,
		Nodes:            v.Nodes,
	}
	n := min(int(r.Header.Room()), proto.ClusterInfoSize)
	b := info.Append(r.ReplyBuffer(proto.ClusterInfoSize)[:0])
	r.Reply(proto.Response{}, b[:n])
}

// clusterFlags returns the flags of the cluster. Before the format it returns this node's
// kind of weights, which dog compares with its own options.
func (o *adminOps) clusterFlags(v *cluster.View) proto.ClusterFlags {
	if v.Settings.Ctime == 0 && !o.FixedVNodes {
		return proto.ClusterAutoVNodes
	}
	return proto.ClusterFlags(v.Settings.Flags)
}

// peerEpochTimeout bounds the search for the epochs that this node has missed. Operators
// need the answer most when other nodes hang.
const peerEpochTimeout = time.Second

// statCluster serves STAT_CLUSTER with as many epochs as fit, newest first. The result is
// the cluster's status, so records may come with an error.
func (o *adminOps) statCluster(r *Request) {
	v := o.Cluster.View()
	slots := int(min(proto.DecodeClusterBody(r.Header.Body).Nodes, proto.MaxNodes))
	size := proto.EpochRecordSize(slots)
	fit := min(int(r.Header.Room()), 16<<20) / size
	b := r.ReplyBuffer(size * min(fit, int(v.Epoch)))[:0]
	ctx, cancel := context.WithTimeout(r.Ctx, peerEpochTimeout)
	defer cancel()
	for e := v.Epoch; e > 0 && fit > 0; e-- {
		rec, ok := o.epochRecord(v, e)
		if !ok && o.PeerEpoch != nil && ctx.Err() == nil {
			var err error
			rec.Nodes, rec.Time, err = o.PeerEpoch(ctx, e)
			ok = err == nil
		}
		if !ok {
			continue
		}
		if slots > 0 && len(rec.Nodes) > slots {
			r.fail(sheep.ErrBufferSmall)
			return
		}
		if slots == 0 {
			rec.Time = time.Time{}
		}
		b = rec.Append(b, slots)
		fit--
	}
	r.Reply(proto.Response{Result: proto.ResultOf(v.Serving())}, b)
}

// epochRecord returns the record of epoch e; only the newest has the cluster's
// parameters.
func (o *adminOps) epochRecord(v *cluster.View, e sheep.Epoch) (proto.EpochRecord, bool) {
	rec := proto.EpochRecord{Epoch: e}
	if e == v.Epoch {
		rec.Ctime = v.Settings.Ctime
		rec.RecoveryDisabled = v.RecoveryDisabled
		rec.Copies, rec.CopyPolicy = v.Settings.Copies, v.Settings.CopyPolicy
		rec.Flags = proto.ClusterFlags(v.Settings.Flags)
		rec.Store = v.Settings.Store
		rec.Nodes, rec.Time = v.Nodes, v.EpochTime
		return rec, true
	}
	nodes, t, err := o.Store.Epoch(e)
	rec.Nodes, rec.Time = nodes, t
	return rec, err == nil
}

// setDeadline serves SET_DEADLINE.
func (o *adminOps) setDeadline(r *Request) {
	order, err := proto.DecodeDeadlineOrder(r.Data)
	switch {
	case err != nil:
	case order.VDI == 0:
		err = o.Cluster.SetDeadline(r.Ctx, order.Deadline)
	default:
		err = o.Cluster.VDITable().SetVDIDeadline(r.Ctx, order.VDI, order.Deadline)
	}
	r.finish(err)
}

// setAccess serves SET_ACCESS.
func (o *adminOps) setAccess(r *Request) {
	order := sheep.AccessOrder(r.Header.Body[0])
	name, holder, err := proto.DecodeLookup(r.Data)
	if err == nil {
		err = o.Cluster.Attachments().SetAccess(r.Ctx, name, order, holder)
	}
	if err == nil && order == sheep.OrderDetach {
		err = o.Attachments.Fence(r.Ctx, name)
	}
	r.event(audit.Access, name, 0, err, "order", order.String(), "holder", holder).Log(o.Log)
	r.finish(err)
}

// setLimit serves SET_LIMIT.
func (o *adminOps) setLimit(r *Request) {
	name, limit := proto.Text(r.Data[:proto.LabelSize]), sheep.Limit(proto.DecodeLimitBody(r.Header.Body))
	err := o.Cluster.VDITable().SetLimit(r.Ctx, name, limit)
	r.event(audit.Limit, name, 0, err, "iops", limit.IOPS, "bandwidth", limit.Bandwidth, "burst", limit.Burst).Log(o.Log)
	r.finish(err)
}

// setLocks serves SET_LOCKS.
func (o *adminOps) setLocks(r *Request) {
	on := binary.LittleEndian.Uint32(r.Data)
	if on > 1 {
		invalid(r)
		return
	}
	r.finish(o.Cluster.Locks().SetLocks(r.Ctx, on == 1))
}
