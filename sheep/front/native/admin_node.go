package native

import (
	"encoding/binary"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/proto"
)

// getNodeList serves GET_NODE_LIST. A running cluster lists the nodes of the epoch with
// their effective vnodes. A waiting one lists the members.
func (o *adminOps) getNodeList(r *Request) {
	nodes := o.present()
	n := min(len(nodes), int(r.Header.Room())/proto.NodeSize)
	b := proto.AppendNodes(r.ReplyBuffer(n * proto.NodeSize)[:0], nodes[:n])
	r.Reply(proto.Response{Body: proto.NodeReply{Nodes: uint32(n), Peer: proto.PeerVersion}.Body()}, b)
}

func (o *adminOps) present() []sheep.Node {
	v := o.Cluster.View()
	if v.Status == cluster.OK {
		return v.Nodes
	}
	if v.Epoch == 0 && len(v.Members) > 0 {
		return v.Present(o.FixedVNodes)
	}
	if len(v.Members) == 0 {
		return []sheep.Node{o.Hello.Node}
	}
	nodes := make([]sheep.Node, len(v.Members))
	for i, m := range v.Members {
		nodes[i] = m.Node
	}
	return nodes
}

// self returns this node as placement sees it.
func (o *adminOps) self() sheep.Node {
	v := o.Cluster.View()
	if v.Self >= 0 && v.Self < len(v.Nodes) {
		return v.Nodes[v.Self]
	}
	return o.Hello.Node
}

// stores reports whether this node stores data.
func (o *adminOps) stores() bool { return o.Cluster.View().Stores(o.self()) }

// killNode serves KILL_NODE: the answer is sent while the daemon stops.
func (o *adminOps) killNode(r *Request) {
	o.Log.Warn("this node is stopped by an administrator")
	succeed(r)
	o.Kill()
}

// statSheep serves STAT_SHEEP.
func (o *adminOps) statSheep(r *Request) {
	var body proto.NodeReply
	if o.stores() {
		body.Size, body.Free = o.Store.Space()
	}
	r.Reply(proto.Response{Body: body.Body()})
}

// getStoreList serves GET_STORE_LIST.
func (o *adminOps) getStoreList(r *Request) {
	if int(r.Header.Room()) < len(storeNames) {
		r.fail(sheep.ErrBufferSmall)
		return
	}
	b := r.ReplyBuffer(len(storeNames))
	copy(b, storeNames)
	r.Reply(proto.Response{}, b)
}

// getObjList serves GET_OBJ_LIST: the ids of all objects that this node has.
func (o *adminOps) getObjList(r *Request) {
	ids, err := o.Store.IDs(0)
	if err == nil && 8*len(ids) > int(r.Header.Room()) {
		err = sheep.ErrBufferSmall
	}
	if err != nil {
		r.fail(err)
		return
	}
	r.Reply(proto.Response{}, proto.AppendObjectIDs(nil, ids))
}

// getEpoch serves GET_EPOCH: the nodes of an epoch and when it began.
func (o *adminOps) getEpoch(r *Request) {
	e := proto.DecodeObjectBody(r.Header.Body).TargetEpoch
	rec, ok := o.epochRecord(o.Cluster.View(), e)
	if !ok || e == 0 {
		r.fail(sheep.ErrNoTag)
		return
	}
	b := proto.AppendNodes(nil, rec.Nodes)
	b = binary.LittleEndian.AppendUint64(b, uint64(rec.Time.Unix()))
	if len(b) > int(r.Header.Room()) {
		r.fail(sheep.ErrBufferSmall)
		return
	}
	r.Reply(proto.Response{}, b)
}

// setVNodes serves SET_VNODES. dog sends eight bytes of which four count.
func (o *adminOps) setVNodes(r *Request) {
	n := int32(binary.LittleEndian.Uint32(r.Data))
	switch {
	case n < 1 || n > 65535:
		invalid(r)
	case o.self().VNodes == 0:
		r.fail(proto.ErrGatewayMode)
	case o.Cluster.View().Settings.Flags&cluster.FlagAutoVNode != 0:
		r.fail(proto.ErrVNodesStrategy)
	default:
		r.finish(o.Cluster.Recovery().SetVNodes(r.Ctx, uint16(n)))
	}
}

// reweight serves REWEIGHT.
func (o *adminOps) reweight(r *Request) {
	if o.Reweight == nil {
		unsupported(r)
		return
	}
	r.finish(o.Reweight(r.Ctx))
}

// getVNodes serves GET_VNODES.
func (o *adminOps) getVNodes(r *Request) {
	r.replyNumber(uint32(o.self().VNodes))
}

// getLogLevel serves GET_LOGLEVEL.
func (o *adminOps) getLogLevel(r *Request) {
	if o.Level == nil {
		unsupported(r)
		return
	}
	r.replyNumber(uint32(o.Level.Get()))
}

// setLogLevel serves SET_LOGLEVEL.
func (o *adminOps) setLogLevel(r *Request) {
	n := int32(binary.LittleEndian.Uint32(r.Data))
	switch {
	case o.Level == nil:
		unsupported(r)
	case o.Level.Set(int(n)) != nil:
		invalid(r)
	default:
		succeed(r)
	}
}

// exist serves EXIST.
func (o *adminOps) exist(r *Request) {
	if !o.Store.Has(proto.DecodeObjectBody(r.Header.Body).ID) {
		r.fail(sheep.ErrNoObject)
		return
	}
	succeed(r)
}

// oidsExist serves OIDS_EXIST. If objects are missing, it answers ResultNoObject with
// their ids.
func (o *adminOps) oidsExist(r *Request) {
	ids, err := proto.DecodeObjectIDs(r.Data)
	if err != nil {
		r.fail(err)
		return
	}
	missing := ids[:0]
	for _, id := range ids {
		if !o.Store.Has(id) {
			missing = append(missing, id)
		}
	}
	if len(missing) == 0 {
		succeed(r)
		return
	}
	b := proto.AppendObjectIDs(r.ReplyBuffer(8 * len(missing))[:0], missing)
	r.Reply(proto.Response{Result: proto.ResultNoObject}, b)
}

// repairReplica serves REPAIR_REPLICA.
func (o *adminOps) repairReplica(r *Request) {
	b := proto.DecodeForwBody(r.Header.Body)
	r.finish(o.Recovery.Repair(r.Ctx, b.ID, b.From))
}

// changeKeys serves CHANGE_KEYS. It needs TLS, and so the proof of a key. An administrator
// without one must not become a node by adding its own.
func (o *adminOps) changeKeys(r *Request) {
	if !r.conn.pass.Encrypted() {
		r.deny()
		return
	}
	change, err := auth.DecodeChange(r.Data)
	clear(r.Data) // the buffer serves other connections next
	if err == nil {
		err = o.Keys.Apply(change)
	}
	if err != nil {
		o.Log.Error("the cluster keys stay as they are", "client", r.Caller.Client, "err", err)
	} else {
		o.Log.Info("the cluster keys have changed", "client", r.Caller.Client, "keys", o.Keys.String())
	}
	r.finish(err)
}

// cacheable reports whether a request with the flags accepts the object cache.
func cacheable(f proto.Flags) bool { return deferrable(f) && !f.Has(proto.FlagNoObjectCache) }

// controlCache serves CONTROL_CACHE.
func (o *adminOps) controlCache(r *Request) {
	b, err := proto.DecodeCacheBody(r.Header.Body)
	switch {
	case err != nil:
		r.fail(err)
	case o.ControlCache == nil:
		unsupported(r)
	default:
		r.finish(o.ControlCache(r.Ctx, b))
	}
}
