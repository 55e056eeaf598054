package disk

import (
	"fmt"
	"time"

	"sheepdog/sheep/cluster/driver/gossip/internal/fsm"
)

// A node sets its log aside to follow another timeline, or because its store was set back.

// Rejoin asks the next start to set the log aside and follow the timeline id.
func (h *Dir) Rejoin(id fsm.ClusterID) error {
	return h.put(selfBucket, rejoinKey, be.AppendUint64(id.Append(nil), uint64(time.Now().UnixNano())))
}

// resetIfAsked carries out a request of rejoin. It sets the old log aside, and continues
// with the fetched snapshot or an empty log. It removes the request last, so the next
// start finishes the work after a crash.
//
// A node that moves to another cluster loses its ID, because it forgets its votes. It stays
// if its cluster has come into use since the request.
func (h *Dir) resetIfAsked(inUse func() bool) error {
	asked, err := h.get(selfBucket, rejoinKey)
	if err != nil || asked == nil {
		return err
	}
	id, err := fsm.DecodeClusterID(asked[:min(len(asked), fsm.ClusterIDSize)])
	if err != nil {
		return err
	}
	old, err := h.ClusterID()
	if err != nil {
		return err
	}
	if old.UUID != id.UUID {
		if inUse() {
			return h.remove(selfBucket, rejoinKey)
		}
		if err := h.remove(selfBucket, idKey); err != nil {
			return err
		}
	}
	if old != id { // else it crashed after that
		if err := h.Storage.SetAside(fmt.Sprintf("%v-%x", old, asked[fsm.ClusterIDSize:])); err != nil {
			return err
		}
	}
	if err := h.forgetLog(); err != nil {
		return err
	}
	if err := h.SetClusterID(id); err != nil {
		return err
	}
	if err := h.remove(selfBucket, foundedKey); err != nil { // or a return to that cluster would begin it again
		return err
	}
	return h.remove(selfBucket, rejoinKey)
}

// AskRenewal asks the next start to make this node a new one of the same cluster.
func (h *Dir) AskRenewal() error {
	return h.put(selfBucket, renewKey, be.AppendUint64(nil, uint64(time.Now().UnixNano())))
}

// renewIfAsked carries out a request of AskRenewal. It removes the request last, so the next start
// finishes the work after a crash.
func (h *Dir) renewIfAsked() error {
	asked, err := h.get(selfBucket, renewKey)
	if err != nil || asked == nil {
		return err
	}
	if _, err := h.Storage.Staging(); err != nil {
		return err
	}
	if err := h.Storage.SetAside(fmt.Sprintf("set-back-%x", asked)); err != nil {
		return err
	}
	if err := h.forgetLog(); err != nil {
		return err
	}
	for _, key := range [][]byte{foundedKey, recoverKey, rejoinKey, idKey, renewKey} {
		if err := h.remove(selfBucket, key); err != nil {
			return err
		}
	}
	return nil
}

// forgetLog removes Raft's log, term and vote.
func (h *Dir) forgetLog() error {
	if err := h.put(selfBucket, partedKey, []byte{0}); err != nil {
		return err
	}
	return h.wipe()
}

// NoteParting records the store's last run, if this start has set the log aside.
func (h *Dir) NoteParting(run uint64) error {
	b, err := h.get(selfBucket, partedKey)
	if err != nil || len(b) != 1 {
		return err
	}
	return h.put(selfBucket, partedKey, be.AppendUint64(nil, run))
}

// PartedIn reports whether run was the store's last one when the log was set aside.
func (h *Dir) PartedIn(run uint64) bool {
	b, err := h.get(selfBucket, partedKey)
	return err == nil && len(b) == 8 && be.Uint64(b) == run
}
