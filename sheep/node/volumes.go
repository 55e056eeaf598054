package node

import (
	"context"
	"fmt"
	"slices"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/peer"
	"sheepdog/sheep/rpc/report"
)

func (n *node) catalog(ctx context.Context, only sheep.VDIID) (list report.Catalog, err error) {
	if err := n.cluster.Sync(ctx); err != nil {
		return nil, err
	}
	for _, v := range n.cluster.VDITable().VDIs() {
		e := report.Entry{VDI: v.ID, Name: v.Name, Labels: v.Labels}
		if v.Snapshot {
			e.Snapshot = v.SnapID
		}
		if v.Name != "" && !v.Deleted && (only == 0 || only == v.ID) {
			list = append(list, e)
		}
	}
	return list, nil
}

func (n *node) files(_ context.Context, vdi sheep.VDIID) (report.Files, error) {
	return n.store.Files(vdi)
}

// attrObjects implements plans.OperationsConfig.AttrObjects. No index has the attributes of a name,
// so it asks all members. Their lists are complete only after recovery.
func (n *node) attrObjects(ctx context.Context, hash sheep.VDIID) (ids []sheep.ObjectID, err error) {
	v := n.cluster.View()
	if !v.Complete() {
		return nil, &sheep.StallError{Reason: "its attributes cannot be listed until recovery has ended (dog node recovery)"}
	}
	for _, m := range v.Members {
		var files report.Files
		if m.Incarnation == n.cluster.Incarnation() {
			files, err = n.files(ctx, hash)
		} else {
			files, err = peer.NewPeers(n.pools.peers).Files(ctx, peer.Peer{Node: m.Node, Incarnation: m.Incarnation}, hash)
		}
		if err != nil {
			return nil, &sheep.StallError{Reason: fmt.Sprintf("node %v does not list its attributes: %v", m.Node.Addr, err)}
		}
		for _, f := range files {
			if f.ID.Kind() == sheep.KindAttr {
				ids = append(ids, f.ID)
			}
		}
	}
	if n.cluster.View().Epoch != v.Epoch {
		return nil, &sheep.StallError{Reason: "a node has joined or left while its attributes were listed; try again"}
	}
	slices.Sort(ids)
	return slices.Compact(ids), nil
}
