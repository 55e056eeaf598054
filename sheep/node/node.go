package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"sheepdog/cache"
	"sheepdog/gateway"
	"sheepdog/gateway/fanout"
	"sheepdog/recovery"
	"sheepdog/recovery/scrub"
	"sheepdog/sheep"
	"sheepdog/sheep/base/inflight"
	"sheepdog/sheep/base/placement"
	"sheepdog/sheep/cluster"
	"sheepdog/sheep/front/attachment"
	"sheepdog/sheep/front/audit"
	"sheepdog/sheep/front/export"
	"sheepdog/sheep/front/metrics"
	"sheepdog/sheep/front/native"
	"sheepdog/sheep/front/qos"
	"sheepdog/sheep/node/traits"
	"sheepdog/sheep/replica"
	"sheepdog/sheep/replica/strips"
	"sheepdog/sheep/rpc/auth"
	"sheepdog/sheep/rpc/peer"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/store"
	"sheepdog/sheep/volume/plans"
	"sheepdog/sheep/volume/vdi"
)

// ErrExpelled says that the cluster has gone on without this node. The caller may call Run
// again, which joins as a new member.
var ErrExpelled = errors.New("expelled from the cluster")

// errVNodesChanged is C's text for a node that was started with -V before and
// not now, or the other way round.
//
//lint:ignore ST1005 people and scripts know the text
var errVNodesChanged = errors.New("Designation of before a restart and a vnodes option is different.")

// A node holds the request chain from the sockets to the disk, and the background
// services.
type node struct {
	cfg   Config
	log   *slog.Logger
	self  sheep.Node
	store *store.Store

	life
	doors doors

	cluster  *cluster.Cluster
	replica  *replica.Replica
	recovery *recovery.Recoverer
	strips   *strips.Service
	scrub    *scrub.Scrubber
	gateway  *gateway.Gateway
	cache    *cache.Cache // nil if the node has none
	fanout   *fanout.Fanout
	requests *inflight.Table
	limiter  *qos.Limiter
	metrics  *metrics.Recorder
	ops      *plans.Operations
	guard    *vdi.Guard
	attached *attachment.Host
	pools    pools
	weights  *weights
	traits   *traits.Traits

	cacheFailure string // why the node has started without its cache; set before it serves

	applied struct { // of the apply goroutine
		view      *cluster.View // the last installed
		installer Installer
	}
}

// Run joins the cluster and serves until ctx ends or the cluster shuts down. It calls
// ready, perhaps more than once, when the node is a member or has to wait for other nodes.
// It returns nil after a clean stop, ErrExpelled if the caller may run the node again, and
// vfs.ErrLocked if another daemon uses the store.
func Run(ctx context.Context, cfg Config, ready func()) (err error) {
	cfg = cfg.withDefaults()
	recorder := metrics.NewOnDemand()
	if cfg.Metrics.Addr != "" {
		recorder = metrics.NewRecorder()
		cfg.Store.SyncTook, cfg.Store.CommitTook = recorder.Timer(metrics.Sync), recorder.Timer(metrics.Journal)
	}
	st, err := store.Open(cfg.Dir, cfg.Store)
	if err != nil {
		return err
	}
	clean := false
	defer func() {
		if cerr := st.Close(clean && err == nil); cerr != nil {
			err = errors.Join(err, fmt.Errorf("close the store: %w", cerr))
		}
	}()
	n, err := newNode(cfg, st, recorder)
	if err != nil {
		return err
	}
	defer n.closeCache()
	defer n.startSampling()()
	stopMonitor, err := n.startMonitor()
	if err != nil {
		return err
	}
	defer stopMonitor()
	if err := (apiNode{n}).open(ctx); err != nil {
		return err
	}
	if err := n.doors.open(ctx); err != nil {
		return err
	}
	err = n.run(ctx, ready)
	clean = err == nil
	return err
}

// newNode builds the chain over st.
func newNode(cfg Config, st *store.Store, recorder *metrics.Recorder) (*node, error) {
	n := &node{cfg: cfg, log: cfg.Log, store: st, metrics: recorder, life: life{stopped: make(chan struct{})}}
	n.doors.audit = audit.NewTail()
	n.log = slog.New(slog.NewMultiHandler(cfg.Log.Handler(), n.doors.audit))
	conf := st.Config()
	fixed := cfg.VNodes != 0
	if conf.Ctime != 0 && !cfg.Gateway && fixed == (conf.Flags&proto.ClusterAutoVNodes != 0) {
		return nil, errVNodesChanged
	}
	if cfg.Gateway {
		if err := holdsNothing(cfg.Dir, st); err != nil {
			return nil, err
		}
	}
	var err error
	if n.self, err = selfNode(cfg, st); err != nil {
		return nil, fmt.Errorf("%s: %w", cfg.Dir, err)
	}
	history, err := readHistory(st, n.log)
	if err != nil {
		return nil, err
	}
	driver, err := cfg.Driver(st.MakeRoom)
	if err != nil {
		return nil, err
	}
	n.cluster = cluster.New(cluster.Config{
		Node: n.self, FixedVNodes: fixed, HealDelay: cfg.Defaults.HealDelay, History: history, Driver: driver,
		Store: st, Changes: n.changes(), Hooks: n, Executor: n,
		ProposalTook: recorder.Timer(metrics.Log), Health: st.Health, Log: cfg.Log,
	})
	return n, n.build()
}

// holdsNothing returns an error if a gateway's store has objects. Other nodes never ask a
// gateway for copies, so they would take an object that only it has for removed.
func holdsNothing(dir string, st *store.Store) error {
	ids, err := st.IDs(0)
	if err != nil || len(ids) == 0 {
		return err
	}
	return fmt.Errorf("%s holds %d objects, and a gateway (-g) serves none: "+
		"start without -g, and move them to other nodes first (dog node drain)", dir, len(ids))
}

// selfNode returns this node's entry for the cluster log.
func selfNode(cfg Config, st *store.Store) (n sheep.Node, err error) {
	n = sheep.Node{Addr: cfg.Addr, IOAddr: cfg.IOAddr, Zone: cfg.Zone}
	if n.Store, err = st.Identify(n.Addr); err != nil || cfg.Gateway {
		return n, err
	}
	n.VNodes = placement.DefaultVNodes
	if cfg.VNodes != 0 {
		n.VNodes = cfg.VNodes
	}
	n.Space = st.Config().Space
	return n, nil
}

// build makes the links and joins them, from the disk to the sockets. Some links need each
// other, such as the replica and recovery. A call of Serve closes each of these circles
// before any request arrives.
func (n *node) build() error {
	inc := n.cluster.Incarnation()
	hello := proto.Hello{Version: proto.PeerVersion, Incarnation: inc, Node: n.self}
	n.pools = newPools(hello, n.poolConfig())
	n.doors.cfg, n.doors.log = &n.cfg, n.log
	n.doors.ports.cluster, n.doors.ports.peers = n.cluster, peer.NewPeers(n.pools.peers)
	n.doors.gate = auth.NewGate(n.cfg.Access, n.cfg.Addr, n.cfg.IOAddr)
	n.replica = replica.New(n.store, inc, n.cluster)
	n.recovery = recovery.New(n.self, n.store, n.replica, peer.NewPeers(n.pools.urgent), partsOf(n.cluster),
		recovery.Config{Failed: n.stop, Log: n.log})
	n.recovery.SetThrottle(n.cfg.Recovery)
	n.replica.Serve(n.recovery.Tracker, n.recovery, n.stop)
	n.applied.installer = Installer{Self: inc, Store: n.store, Recovery: n.recovery, Replica: n.replica}
	n.weights = newWeights(n)
	n.traits = traits.New(n.cfg.Traits, traits.Parts{Cluster: n.cluster, Drives: n.store.DiskSpaces, Space: n.weights.spaceOf, Log: n.log})
	n.replica.Overflow(n.weights.overflow)
	n.strips = strips.New(strips.Parts{
		Store: n.store, Replica: n.replica, Cluster: n.cluster, Recovery: n.recovery, History: n.recovery,
		Peers: peer.NewPeers(n.pools.peers), Urgent: peer.NewPeers(n.pools.urgent), Log: n.log,
	})
	n.recovery.Serve(n.strips)
	n.fanout = fanout.New(n.cluster, n.replica, peer.NewPeers(n.pools.peers), n.strips, n.log)
	if err := n.openCache(); err != nil {
		return err
	}
	n.gateway = n.newGateway()
	guard := vdi.NewGuard(n.gateway, partsOf(n.cluster), vdi.GuardConfig{
		Attributes: n.defaultPolicy, Sync: n.cluster.Sync, Announce: n.announce, AllKnown: n.allVDIsKnown, Keep: n.fanout.Keep,
		Go: n.gateway.Go, Log: n.log,
	})
	n.ops = plans.NewOperations(guard, n.gateway, partsOf(n.cluster), n.cluster.Plans(), plans.OperationsConfig{
		Self: n.self, Cached: n.cluster.Losses().HasOpenTicket, AttrObjects: n.attrObjects, Log: n.log,
		Holders: n.cluster.Attachments().Holders, Protected: n.cluster.Attachments().Protected,
	})
	n.requests = inflight.NewTable(inflight.Config{
		Deadline: func(id sheep.VDIID) time.Duration { return n.cluster.View().DeadlineOf(id) }, Log: n.log,
		Took: n.metrics.Timer(metrics.Gateway),
	})
	n.limiter = qos.New(n.cluster, peer.NewPeers(n.pools.urgent), n.metrics.Throttled)
	front := n.requests.Track(guard)
	n.guard, n.attached = guard, attachment.NewHost(n.cluster, peer.NewPeers(n.pools.urgent), front, n.gateway.Go, n.log)
	n.doors.volumes = export.New(export.Parts{
		Guard: guard, Requests: front, Operations: n.ops, Gateway: n.gateway, Cluster: n.cluster, Attachments: n.attached,
		Limiter: n.limiter, Metrics: n.metrics, Log: n.log,
	})
	if n.cfg.Attach != nil {
		n.cfg.Attach(Parts{
			Host: n.doors.volumes.Host(), Attachments: n.attached, Guard: guard, Fanout: n.fanout, Replica: n.replica, Store: n.store, Recovery: n.recovery, Cluster: n.cluster,
		})
	}
	d := n.newDaemon(hello)
	n.scrub = n.newScrub(d)
	n.doors.native = native.New(d, n.log, native.Config{WriteOut: n.replica.WriteOut, Gate: n.doors.gate, Conns: min(max(n.cfg.MaxFiles/8, 1), native.DefaultConns)})
	return nil
}

// pools has one pool of connections per native.Class. On a shared connection, a request
// could block the one that it waits for.
type pools struct{ owners, peers, urgent *peer.Pool }

func newPools(hello proto.Hello, cfg peer.PoolConfig) pools {
	return pools{
		owners: peer.NewPool(hello, cfg),
		peers:  peer.NewPool(hello, cfg),
		urgent: peer.NewPool(hello, cfg),
	}
}

func (p pools) all() []*peer.Pool { return []*peer.Pool{p.owners, p.peers, p.urgent} }

func (p pools) forget(n sheep.Node) {
	for _, pool := range p.all() {
		pool.Forget(n.Addr)
	}
}

func (p pools) close() {
	for _, pool := range p.all() {
		pool.Close()
	}
}
