package node

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/rpc/peer"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/store"
)

// readHistory returns the store's record of the cluster. A store that crashed between its
// format and its first epoch counts as unformatted.
func readHistory(st *store.Store, log *slog.Logger) (cluster.History, error) {
	conf := st.Config()
	if conf.Ctime == 0 || st.LatestEpoch() == 0 {
		return cluster.History{}, nil
	}
	h := cluster.History{Epoch: st.LatestEpoch(), Settings: cluster.Settings{
		Ctime: conf.Ctime, Copies: conf.Copies, CopyPolicy: conf.CopyPolicy,
		BlockShift: conf.BlockShift, Flags: uint16(conf.Flags), Store: conf.Store,
	}}
	h.Healed, h.Forced = st.Healed()
	var err error
	if h.Nodes, h.Time, err = st.Epoch(h.Epoch); err != nil {
		return h, fmt.Errorf("read epoch %d: %w", h.Epoch, err)
	}
	h.VDIs, err = readVDIs(st, log)
	return h, err
}

// readVDIs returns the VDIs whose inodes the store has. An unreadable inode does not stop
// the start. The saved description stands in for it, and yields to any other node's copy.
func readVDIs(st *store.Store, log *slog.Logger) ([]cluster.KnownVDI, error) {
	ids, err := st.IDs(0)
	if err != nil {
		return nil, err
	}
	saved, err := st.SavedVDIs()
	if err != nil {
		log.Warn("VDIs are known only from readable inodes", "err", err)
	}
	var vdis []cluster.KnownVDI
	buf := make([]byte, proto.InodeHeaderSize)
	for _, id := range ids {
		if id.Kind() != sheep.KindInode {
			continue
		}
		info, err := st.Stat(id)
		if err == nil {
			err = st.Read(id, uint32(len(buf)), buf, 0)
		}
		var v sheep.VDI
		if err == nil {
			v, err = vdiOf(id, buf)
		}
		if err != nil {
			log.Error("a copy of an inode is damaged: dog cluster check repairs it", "oid", id, "err", err)
			if i := slices.IndexFunc(saved, func(v sheep.VDI) bool { return v.ID == id.VDI() }); i >= 0 {
				vdis = append(vdis, cluster.KnownVDI{VDI: saved[i]})
			}
			continue
		}
		known := cluster.KnownVDI{VDI: v, Epoch: max(info.WriteEpoch, 1)}
		if st.Complete() == 0 && known.Epoch <= st.Inherited() {
			known.Epoch = 0
		}
		vdis = append(vdis, known)
	}
	return vdis, nil
}

// saveVDIsEvery bounds the age of the saved VDIs after a crash.
const saveVDIsEvery = 5 * time.Second

// saveVDIs has the store describe its inodes, unless the table may be incomplete.
func (n *node) saveVDIs() {
	if v := n.cluster.View(); !v.Joined || v.Status == cluster.Wait {
		return
	}
	if err := n.store.SaveVDIs(n.cluster.VDITable().VDIs); err != nil {
		n.log.Warn("a start without one of the drives may not know the latest VDIs", "err", err)
	}
}

func vdiOf(id sheep.ObjectID, header []byte) (sheep.VDI, error) {
	h, err := proto.DecodeInodeHeader(header)
	if err != nil {
		return sheep.VDI{}, err
	}
	h.VDI = id.VDI() // the object's name decides
	return h.Summary()
}

// peerEpoch asks the other members for the record of an epoch that this node has missed.
func (n *node) peerEpoch(ctx context.Context, e sheep.Epoch) ([]sheep.Node, time.Time, error) {
	peers := peer.NewPeers(n.pools.urgent)
	for _, m := range n.cluster.View().Members {
		if m.Incarnation == n.cluster.Incarnation() {
			continue
		}
		nodes, began, err := peers.EpochNodes(ctx, peer.Peer{Node: m.Node, Incarnation: m.Incarnation}, e)
		if err == nil || ctx.Err() != nil {
			return nodes, began, err
		}
	}
	return nil, time.Time{}, fmt.Errorf("no member has a record of epoch %d", e)
}
