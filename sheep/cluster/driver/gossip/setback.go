package gossip

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

// Raft trusts each server to remember its log and its vote. A store that was set back breaks
// that: with another such store it may even elect a leader, and log other entries under the same
// terms and indexes. So two nodes of one timeline compare their stores with each request for the
// status. Every stream of Raft begins with that request, and so does every join.

// A statusRequest asks a node for its nodeStatus.
type statusRequest struct {
	Cluster   []byte `json:"cluster,omitempty"`
	Statement []byte `json:"statement,omitempty"` // see cluster.Witness
}

// askStatus returns the status of the node at addr. It fails if the two nodes must not share
// their logs.
func (d *Driver) askStatus(ctx context.Context, addr string) (nodeStatus, error) {
	s := nodeStatus{addr: addr}
	ask := func(statement []byte) (answer []byte, err error) {
		if err = d.post(ctx, addr, pathStatus, statusRequest{d.clusterID().append(nil), statement}, &s); err == nil {
			s.cluster, err = decodeClusterID(s.Cluster)
		}
		return s.Statement, err
	}
	var err error
	if d.logFollowsStore() {
		err = d.witness.Confront(ask)
	} else {
		_, err = ask(nil)
	}
	return s, err
}

func (d *Driver) serveStatus(_ context.Context, q statusRequest) (nodeStatus, error) {
	s := d.status()
	if s.cluster.known() && bytes.Equal(q.Cluster, s.Cluster) && d.logFollowsStore() {
		s.Statement = d.witness.Answer(q.Statement)
	}
	return s, nil
}

// logFollowsStore reports whether the lineage of the store says anything about this node's log.
// It does not if the node has set its log aside, until the cluster has admitted the store again.
func (d *Driver) logFollowsStore() bool {
	if d.witness == nil {
		return false
	}
	b, err := d.data.get(selfBucket, partedKey)
	return err != nil || len(b) != 8 || be.Uint64(b) != d.witness.LastRun()
}

// noteParting completes partedKey at the start that has set the log aside.
func (d *Driver) noteParting() error {
	b, err := d.data.get(selfBucket, partedKey)
	if err != nil || len(b) != 1 || d.witness == nil {
		return err
	}
	return d.data.put(selfBucket, partedKey, be.AppendUint64(nil, d.witness.LastRun()))
}

// forgetLog removes Raft's log, term and vote.
func (h *dataDir) forgetLog() error {
	if err := h.put(selfBucket, partedKey, []byte{0}); err != nil {
		return err
	}
	return h.wipe()
}

// refuseFork returns an error while a node on the other side of a fork answers. That node would
// follow a new timeline, and give up its writes.
func (d *Driver) refuseFork(ctx context.Context) error {
	for _, s := range d.askEach(ctx, d.knownAddresses(ctx)) {
		if errors.Is(s.err, cluster.ErrForked) {
			return fmt.Errorf("%w: the node at %s runs: %w", sheep.ErrInvalid, s.addr, s.err)
		}
	}
	return nil
}

// askRenewal asks the next start to make this node a new one of the same cluster.
func (h *dataDir) askRenewal() error {
	return h.put(selfBucket, renewKey, be.AppendUint64(nil, uint64(time.Now().UnixNano())))
}

// renewIfAsked carries out a request of askRenewal. It removes the request last, so the next start
// finishes the work after a crash.
func (h *dataDir) renewIfAsked() error {
	asked, err := h.get(selfBucket, renewKey)
	if err != nil || asked == nil {
		return err
	}
	if _, err := h.storage.Staging(); err != nil {
		return err
	}
	if err := h.storage.SetAside(fmt.Sprintf("set-back-%x", asked)); err != nil {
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
