package gossip

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"sheepdog/sheep/cluster"
	"sheepdog/sheep/cluster/driver/gossip/internal/disk"
	"sheepdog/sheep/cluster/driver/gossip/internal/port"
)

// open opens the directory and the port, and starts Raft and gossip.
func (d *Driver) open(ctx context.Context, wg *sync.WaitGroup, m cluster.Machine) error {
	var err error
	if d.data, err = disk.Open(d.cfg.OpenStorage, d.cfg.Clock, d.cfg.InUse); err != nil {
		return err
	}
	id, err := d.data.ClusterID()
	if err != nil {
		return fmt.Errorf("open the cluster's log: %w", err)
	}
	callers, err := d.data.Caller()
	if err == nil && d.self.Witness != nil {
		err = d.data.NoteParting(d.self.Witness.LastRun())
	}
	if err != nil {
		return fmt.Errorf("open the cluster's log: %w", err)
	}
	d.mu.Lock()
	d.cluster = id
	d.mu.Unlock()
	for _, c := range callers {
		d.founding.called(c)
	}
	if d.book, err = newAddressBook(d); err != nil {
		return err
	}
	d.discovery = newDiscovery(d)
	if d.mux, err = port.Listen(port.Config{Network: d.cfg.Network, Bind: d.cfg.Bind, Advertise: d.cfg.Advertise, Keys: d.cfg.Keys, Log: d.log}, d.clusterID); err != nil {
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
	wg.Go(func() { _ = server.Serve(d.mux.ControlStreams()) }) // until the port is closed
	context.AfterFunc(ctx, func() { server.Close() })
	return nil
}

// startRaft starts Raft with the log of this node's directory, or with that of
// the cluster or timeline that this node has to begin.
func (d *Driver) startRaft(ctx context.Context, libLog *libraryLog, m cluster.Machine) error {
	conf := d.raftConfig(libLog)
	files, err := d.data.Storage.Snapshots()
	if err != nil {
		return fmt.Errorf("open the cluster's snapshots: %w", err)
	}
	d.snapshots = disk.WithRoom(files, d.cfg.MakeRoom)
	d.trans = &guardedTransport{
		NetworkTransport: raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream:  d.mux.RaftStreams(d.book.isAt),
			MaxPool: 3,
			Timeout: max(2*d.cfg.ElectionTimeout, 2*time.Second),
			Logger:  conf.Logger,
		}),
		data:      d.data,
		addressOf: d.addressOf,
		mayLead:   d.mayLead,
		committed: d.applier.lastCommand,
		follower:  d.follower,
		election:  d.cfg.ElectionTimeout,
		stopped:   d.stopped,
		began:     time.Now(),
		checked:   make(chan raft.RPC),
	}
	if err := d.prepareLog(ctx, conf, m); err != nil {
		return err
	}
	cache, err := raft.NewLogCache(512, d.data)
	if err != nil {
		return err
	}
	if d.raft, err = raft.NewRaft(conf, &d.applier, cache, d.data, d.snapshots, d.trans); err != nil {
		return fmt.Errorf("start raft: %w", err)
	}
	return nil
}

func (d *Driver) raftConfig(libLog *libraryLog) *raft.Config {
	conf := raft.DefaultConfig()
	conf.LocalID = raft.ServerID(d.data.ID)
	conf.HeartbeatTimeout, conf.ElectionTimeout = d.cfg.ElectionTimeout, d.cfg.ElectionTimeout
	conf.LeaderLeaseTimeout = d.cfg.LeaderLease
	conf.CommitTimeout = 4 * d.cfg.Heartbeat // between empty requests to each follower; see appender.notify
	conf.SnapshotThreshold, conf.TrailingLogs = d.cfg.SnapshotAfter, d.cfg.Trailing
	conf.SnapshotInterval = 30 * time.Second
	conf.ShutdownOnRemove = false // it would keep this node from coming back
	conf.NoLegacyTelemetry = true
	conf.NotifyCh = d.leads.elected
	conf.Logger = libLog.hclog()
	return conf
}

// prepareLog begins a requested timeline, or finishes an interrupted founding.
func (d *Driver) prepareLog(ctx context.Context, conf *raft.Config, m cluster.Machine) error {
	next, recent, err := d.data.Recovery()
	switch {
	case err != nil || !next.Known():
	case next != d.clusterID() && (!recent || d.timelines.isOvertaken(ctx)):
		d.log.Warn("this node ended before it began to recover without a majority, and does not do so now: force that again if it is still needed", "cluster", next)
		err = d.data.EndRecovery()
	default:
		err = d.timelines.recover(next, conf, m)
	}
	if err != nil {
		return fmt.Errorf("recover without a majority: %w", err)
	}
	old, err := raft.HasExistingState(d.data, d.data, d.snapshots)
	if err != nil {
		return fmt.Errorf("open the cluster's log: %w", err)
	}
	founded, err := d.data.HasFounded(d.clusterID())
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
	return raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(d.data.ID), Address: raft.ServerAddress(d.mux.Advertise.String())}}}
}

func (d *Driver) newClient() *http.Client {
	return &http.Client{Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return d.mux.DialControl(ctx, addr)
		},
		MaxIdleConnsPerHost: 2 + maxQuestions,
		IdleConnTimeout:     30 * time.Second,
		DisableCompression:  true,
	}}
}

// close releases whatever open has created, even if open failed halfway.
func (d *Driver) close() {
	if d.discovery != nil {
		d.discovery.close()
	}
	if d.raft != nil {
		d.leads.entries.close()
		if err := d.raft.Shutdown().Error(); err != nil {
			d.log.Warn("stop raft", "err", err)
		}
	}
	if d.trans != nil {
		d.trans.Close()
	}
	if d.client != nil {
		d.client.CloseIdleConnections()
	}
	if d.mux != nil {
		d.mux.Close()
	}
	if d.data != nil {
		if err := d.data.Close(); err != nil {
			d.log.Warn("close the cluster's log", "err", err)
		}
	}
}
