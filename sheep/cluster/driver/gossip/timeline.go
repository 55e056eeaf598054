package gossip

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/driver/gossip/internal/fsm"
)

// fetchTimeout bounds how long it takes to fetch the state of a newer timeline.
const fetchTimeout = time.Minute

// timelines is the part of a Driver that begins a timeline without a majority, and follows the
// timelines that other nodes have begun.
type timelines struct {
	d          *Driver
	claimed    atomic.Bool // a newer timeline has been claimed
	recovering atomic.Bool // the next incarnation begins a timeline
}

// heardOf records an unproven claim of a newer timeline. watch verifies it.
func (t *timelines) heardOf(id fsm.ClusterID) {
	if id.Follows(t.d.clusterID()) && t.claimed.CompareAndSwap(false, true) {
		t.d.wake.Fire()
	}
}

// watch verifies claims of newer timelines until ctx ends.
func (t *timelines) watch(ctx context.Context) {
	tick := time.NewTicker(t.d.cfg.Heartbeat)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if !t.claimed.Swap(false) {
			continue
		}
		if claimed, err := t.followNewest(ctx); err != nil {
			return
		} else if claimed {
			t.claimed.Store(true)
		}
	}
}

// awaitNewest returns nil when no server of this node's log claims a newer timeline. That
// keeps abandoned nodes from resuming the old one, even if they are its majority. An error
// ends this incarnation.
func (t *timelines) awaitNewest(ctx context.Context) error {
	for {
		claimed, err := t.followNewest(ctx)
		if err != nil || !claimed {
			return err
		}
		select {
		case <-time.After(t.d.cfg.Heartbeat):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// followNewest looks for a newer timeline, because recovery may have been forced while
// this node was away. If a majority of that timeline's voters answers, it fetches their
// state and ends this incarnation with an error. The next one follows the new timeline.
//
// An unproven claim changes nothing. claimed reports whether a server of this node's log
// makes one.
func (t *timelines) followNewest(ctx context.Context) (claimed bool, err error) {
	own := t.d.clusterID()
	if !own.Known() {
		return false, nil
	}
	all := t.d.probeAll(ctx)
	newest := quorumOf(all).newest.cluster
	if !newest.Follows(own) {
		return false, nil
	}
	known := t.d.servers()
	claimed = slices.ContainsFunc(all, func(s nodeStatus) bool {
		return s.cluster.Follows(own) && slices.ContainsFunc(known, func(k raft.Server) bool { return string(k.ID) == s.ID })
	})
	if !quorumOf(all).reached {
		return claimed, nil
	}
	if err := t.fetch(ctx, quorumOf(all).newest); err != nil {
		t.d.log.Warn("found a newer timeline of this cluster, and continues trying to fetch it", "cluster", newest, "err", err)
		return true, nil
	}
	err = cmp.Or(t.d.data.Rejoin(newest), rejoining("recovery was forced on other nodes, which this one follows from now on"))
	t.d.fail(err)
	return claimed, err
}

// fetch fetches the state of the timeline that the node s follows, from its leader.
func (t *timelines) fetch(ctx context.Context, s nodeStatus) error {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	var l leaderAnswer
	if err := t.d.post(ctx, s.addr, pathLeader, struct{}{}, &l); err != nil {
		return err
	}
	if l.ID == "" {
		return fmt.Errorf("%s: %w", s.addr, errNotLeader)
	}
	resp, err := t.d.request(ctx, l.Addr, pathTimeline, s.Cluster)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body := bufio.NewReader(resp.Body)
	line, err := body.ReadSlice('\n')
	if err != nil {
		return fmt.Errorf("read a snapshot of %s: %w", l.Addr, err)
	}
	var meta raft.SnapshotMeta
	if err := json.Unmarshal(line, &meta); err != nil {
		return fmt.Errorf("read a snapshot of %s: %w", l.Addr, err)
	}
	return t.keep(meta, body, s.cluster)
}

// keep validates a fetched snapshot and stores it for the next incarnation.
func (t *timelines) keep(meta raft.SnapshotMeta, r io.Reader, id fsm.ClusterID) error {
	if meta.Size < 0 || meta.Size > fsm.MaxSnapshot {
		return fmt.Errorf("%w: snapshot of %d bytes", sheep.ErrInvalid, meta.Size)
	}
	b, err := io.ReadAll(io.LimitReader(r, meta.Size))
	if err != nil {
		return fmt.Errorf("read a snapshot: %w", err)
	}
	state, _, err := fsm.DecodeState(b)
	if err == nil && (int64(len(b)) != meta.Size || state.Cluster != id) {
		err = fmt.Errorf("%w: snapshot of %d bytes, of cluster %v, not %v", fsm.ErrBadCommand, len(b), state.Cluster, id)
	}
	if err != nil {
		return err
	}
	store, err := t.d.data.Storage.Staging()
	if err != nil {
		return err
	}
	sink, err := store.Create(raft.SnapshotVersionMax, meta.Index, meta.Term, meta.Configuration, meta.ConfigurationIndex, t.d.trans)
	if err != nil {
		return err
	}
	if _, err := sink.Write(b); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

// serveTimeline sends a snapshot of the requested timeline. Only its leader does, after a
// majority of the voters has confirmed the leadership.
func (t *timelines) serveTimeline(w http.ResponseWriter, r *http.Request) {
	meta, body, err := t.openTimeline(w, r)
	if err != nil {
		http.Error(w, err.Error(), statusOf(err))
		return
	}
	defer body.Close()
	if err := json.NewEncoder(w).Encode(meta); err == nil {
		_, _ = io.Copy(w, body) // the receiver checks the size
	}
}

func (t *timelines) openTimeline(w http.ResponseWriter, r *http.Request) (*raft.SnapshotMeta, io.ReadCloser, error) {
	b, err := io.ReadAll(http.MaxBytesReader(w, r.Body, fsm.ClusterIDSize))
	if err != nil {
		return nil, nil, err
	}
	if id, err := fsm.DecodeClusterID(b); err != nil || id != t.d.clusterID() {
		return nil, nil, fmt.Errorf("%w: this node belongs to %v", errOtherCluster, t.d.clusterID())
	}
	l, err := t.d.leads.leading()
	if err == nil {
		err = t.d.leads.verify(r.Context(), l)
	}
	if err != nil {
		return nil, nil, err
	}
	if err := t.d.raft.Snapshot().Error(); err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return nil, nil, err
	}
	list, err := t.d.snapshots.List()
	if err != nil || len(list) == 0 {
		return nil, nil, fmt.Errorf("%w: no snapshot (%w)", errNotLeader, err)
	}
	return t.d.snapshots.Open(list[0].ID)
}

// refuseFork returns an error while a node on the other side of a fork answers. That node would
// follow a new timeline, and give up its writes.
func (t *timelines) refuseFork(ctx context.Context) error {
	for _, s := range t.d.askEach(ctx, t.d.knownAddresses(ctx)) {
		if errors.Is(s.err, cluster.ErrForked) {
			return fmt.Errorf("%w: the node at %s runs: %w", sheep.ErrInvalid, s.addr, s.err)
		}
	}
	return nil
}
