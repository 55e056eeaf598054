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
	"time"

	"github.com/hashicorp/raft"

	"sheepdog/sheep"
)

// fetchTimeout bounds how long it takes to fetch the state of a newer timeline.
const fetchTimeout = time.Minute

// heardOf records an unproven claim of a newer timeline. watchTimelines verifies it.
func (d *Driver) heardOf(id clusterID) {
	if id.follows(d.clusterID()) && d.timelineClaimed.CompareAndSwap(false, true) {
		d.wake.fire()
	}
}

// watchTimelines verifies claims of newer timelines until ctx ends.
func (d *Driver) watchTimelines(ctx context.Context) {
	tick := time.NewTicker(d.cfg.Heartbeat)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if !d.timelineClaimed.Swap(false) {
			continue
		}
		if claimed, err := d.followNewest(ctx); err != nil {
			return
		} else if claimed {
			d.timelineClaimed.Store(true)
		}
	}
}

// awaitNewest returns nil when no server of this node's log claims a newer timeline. That
// keeps abandoned nodes from resuming the old one, even if they are its majority. An error
// ends this incarnation.
func (d *Driver) awaitNewest(ctx context.Context) error {
	for {
		claimed, err := d.followNewest(ctx)
		if err != nil || !claimed {
			return err
		}
		select {
		case <-time.After(d.cfg.Heartbeat):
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
func (d *Driver) followNewest(ctx context.Context) (claimed bool, err error) {
	own := d.clusterID()
	if !own.known() {
		return false, nil
	}
	all := d.probeAll(ctx)
	newest := quorumOf(all).newest.cluster
	if !newest.follows(own) {
		return false, nil
	}
	known := d.servers()
	claimed = slices.ContainsFunc(all, func(s nodeStatus) bool {
		return s.cluster.follows(own) && slices.ContainsFunc(known, func(k raft.Server) bool { return string(k.ID) == s.ID })
	})
	if !quorumOf(all).reached {
		return claimed, nil
	}
	if err := d.fetch(ctx, quorumOf(all).newest); err != nil {
		d.log.Warn("found a newer timeline of this cluster, and goes on trying to fetch it", "cluster", newest, "err", err)
		return true, nil
	}
	err = cmp.Or(d.data.rejoin(newest), rejoining("recovery was forced on other nodes, which this one follows from now on"))
	d.fail(err)
	return claimed, err
}

// fetch fetches the state of the timeline that the node s follows, from its leader.
func (d *Driver) fetch(ctx context.Context, s nodeStatus) error {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	var l leaderAnswer
	if err := d.post(ctx, s.addr, pathLeader, struct{}{}, &l); err != nil {
		return err
	}
	if l.ID == "" {
		return fmt.Errorf("%s: %w", s.addr, errNotLeader)
	}
	resp, err := d.request(ctx, l.Addr, pathTimeline, s.Cluster)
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
	return d.keep(meta, body, s.cluster)
}

// keep validates a fetched snapshot and stores it for the next incarnation.
func (d *Driver) keep(meta raft.SnapshotMeta, r io.Reader, id clusterID) error {
	if meta.Size < 0 || meta.Size > maxSnapshot {
		return fmt.Errorf("%w: snapshot of %d bytes", sheep.ErrInvalid, meta.Size)
	}
	b, err := io.ReadAll(io.LimitReader(r, meta.Size))
	if err != nil {
		return fmt.Errorf("read a snapshot: %w", err)
	}
	state, _, err := decodeFSMState(b)
	if err == nil && (int64(len(b)) != meta.Size || state.cluster != id) {
		err = fmt.Errorf("%w: snapshot of %d bytes, of cluster %v, not %v", errBadCommand, len(b), state.cluster, id)
	}
	if err != nil {
		return err
	}
	store, err := d.data.storage.Staging()
	if err != nil {
		return err
	}
	sink, err := store.Create(raft.SnapshotVersionMax, meta.Index, meta.Term, meta.Configuration, meta.ConfigurationIndex, d.trans)
	if err != nil {
		return err
	}
	if _, err := sink.Write(b); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

// maxSnapshot bounds the state of a cluster.
const maxSnapshot = 1 << 30

// serveTimeline sends a snapshot of the requested timeline. Only its leader does, after a
// majority of the voters has confirmed the leadership.
func (d *Driver) serveTimeline(w http.ResponseWriter, r *http.Request) {
	meta, body, err := d.openTimeline(w, r)
	if err != nil {
		http.Error(w, err.Error(), statusOf(err))
		return
	}
	defer body.Close()
	if err := json.NewEncoder(w).Encode(meta); err == nil {
		_, _ = io.Copy(w, body) // the receiver checks the size
	}
}

func (d *Driver) openTimeline(w http.ResponseWriter, r *http.Request) (*raft.SnapshotMeta, io.ReadCloser, error) {
	b, err := io.ReadAll(http.MaxBytesReader(w, r.Body, clusterIDSize))
	if err != nil {
		return nil, nil, err
	}
	if id, err := decodeClusterID(b); err != nil || id != d.clusterID() {
		return nil, nil, fmt.Errorf("%w: this node belongs to %v", errOtherCluster, d.clusterID())
	}
	l, err := d.leading()
	if err == nil {
		err = d.verifyLeader(r.Context(), l)
	}
	if err != nil {
		return nil, nil, err
	}
	if err := d.raft.Snapshot().Error(); err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return nil, nil, err
	}
	list, err := d.snapshots.List()
	if err != nil || len(list) == 0 {
		return nil, nil, fmt.Errorf("%w: no snapshot (%w)", errNotLeader, err)
	}
	return d.snapshots.Open(list[0].ID)
}
