package gossip

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"sheepdog/sheep"
	"sheepdog/sheep/cluster"
)

// open opens the directory and the port, and starts Raft and gossip.
func (d *Driver) open(ctx context.Context, wg *sync.WaitGroup, m cluster.Machine) error {
	var err error
	if d.data, err = openDataDir(d.cfg); err != nil {
		return err
	}
	id, err := d.data.clusterID()
	if err != nil {
		return fmt.Errorf("open the cluster's log: %w", err)
	}
	callers, err := d.data.caller()
	if err = cmp.Or(err, d.noteParting()); err != nil {
		return fmt.Errorf("open the cluster's log: %w", err)
	}
	d.mu.Lock()
	d.cluster, d.callers = id, callers
	d.mu.Unlock()
	if d.book, err = newAddressBook(d); err != nil {
		return err
	}
	d.discovery, d.deaths = newDiscovery(d), &deaths{d: d, heard: map[sheep.Incarnation]int64{}}
	if d.mux, err = listen(d.cfg, d.clusterID); err != nil {
		return err
	}
	d.client = d.newClient()
	if err := d.refuseCopy(ctx); err != nil {
		return err
	}
	libLog := newLibraryLog(d.log)
	if err := d.startRaft(ctx, libLog, m); err != nil {
		return err
	}
	wg.Go(func() { d.trans.run(ctx) })
	if err := d.discovery.start(libLog); err != nil {
		return err
	}
	d.mu.Lock()
	d.running = true
	d.mu.Unlock()
	server := d.newServer()
	wg.Go(func() { _ = server.Serve(d.mux.control) }) // until the port is closed
	context.AfterFunc(ctx, func() { server.Close() })
	return nil
}

// startRaft starts Raft with the log of this node's directory, or with that of
// the cluster or timeline that this node has to begin.
func (d *Driver) startRaft(ctx context.Context, libLog *libraryLog, m cluster.Machine) error {
	conf := d.raftConfig(libLog)
	files, err := d.data.storage.Snapshots()
	if err != nil {
		return fmt.Errorf("open the cluster's snapshots: %w", err)
	}
	d.snapshots = snapshotStore{files, d.cfg.MakeRoom}
	d.trans = &guardedTransport{
		NetworkTransport: raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream:  raftStreams{d.mux.raft, d.book.isAt},
			MaxPool: 3,
			Timeout: max(2*d.cfg.ElectionTimeout, 2*time.Second),
			Logger:  conf.Logger,
		}),
		data:      d.data,
		addressOf: d.addressOf,
		mayLead:   d.mayLead,
		committed: d.lastCommand,
		follower:  d.follower,
		election:  d.cfg.ElectionTimeout,
		stopped:   d.stopped,
		checked:   make(chan raft.RPC),
	}
	if err := d.prepareLog(ctx, conf, m); err != nil {
		return err
	}
	cache, err := raft.NewLogCache(512, d.data)
	if err != nil {
		return err
	}
	if d.raft, err = raft.NewRaft(conf, fsm{d}, cache, d.data, d.snapshots, d.trans); err != nil {
		return fmt.Errorf("start raft: %w", err)
	}
	return nil
}

func (d *Driver) raftConfig(libLog *libraryLog) *raft.Config {
	conf := raft.DefaultConfig()
	conf.LocalID = raft.ServerID(d.data.id)
	conf.HeartbeatTimeout, conf.ElectionTimeout = d.cfg.ElectionTimeout, d.cfg.ElectionTimeout
	conf.LeaderLeaseTimeout = d.cfg.LeaderLease
	conf.CommitTimeout = d.cfg.Heartbeat // between empty requests to each follower; see commitNotifier
	conf.SnapshotThreshold, conf.TrailingLogs = d.cfg.SnapshotAfter, d.cfg.Trailing
	conf.SnapshotInterval = 30 * time.Second
	conf.ShutdownOnRemove = false // it would keep this node from coming back
	conf.NoLegacyTelemetry = true
	conf.NotifyCh = d.leaderCh
	conf.Logger = libLog.hclog()
	return conf
}

// prepareLog begins a requested timeline, or finishes an interrupted founding.
func (d *Driver) prepareLog(ctx context.Context, conf *raft.Config, m cluster.Machine) error {
	next, recent, err := d.data.recovery()
	switch {
	case err != nil || !next.known():
	case next != d.clusterID() && (!recent || d.isOvertaken(ctx)):
		d.log.Warn("this node ended before it began to recover without a majority, and does not do so now: force that again if it is still needed", "cluster", next)
		err = d.data.endRecovery()
	default:
		err = d.recover(next, conf, m)
	}
	if err != nil {
		return fmt.Errorf("recover without a majority: %w", err)
	}
	old, err := raft.HasExistingState(d.data, d.data, d.snapshots)
	if err != nil {
		return fmt.Errorf("open the cluster's log: %w", err)
	}
	founded, err := d.data.hasFounded(d.clusterID())
	if err == nil && founded && !old { // it crashed while it began the cluster
		err = raft.BootstrapCluster(conf, d.data, d.data, d.snapshots, d.trans, d.alone())
	}
	if err != nil {
		return fmt.Errorf("begin a new cluster: %w", err)
	}
	return nil
}

// alone is the configuration of a cluster in which only this node votes.
func (d *Driver) alone() raft.Configuration {
	return raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(d.data.id), Address: raft.ServerAddress(d.mux.advertise.String())}}}
}

func (d *Driver) newClient() *http.Client {
	return &http.Client{Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return d.mux.dial(ctx, streamControl, addr)
		},
		MaxIdleConnsPerHost: 2 + maxQuestions,
		IdleConnTimeout:     30 * time.Second,
		DisableCompression:  true,
	}}
}
