package gossip

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"sheepdog/sheep/cluster/driver/gossip/internal/disk"
	"sheepdog/sheep/cluster/driver/gossip/internal/fsm"
)

// The times of gossip.
const (
	rejoinEvery      = time.Second // between looks for nodes that gossip has lost; well below Config.FoundAfter
	broadcastTimeout = 500 * time.Millisecond
	gossipStream     = 3 * time.Second // for one exchange over a stream
)

// seedWatchers is about how many nodes of a large cluster ask a living seed in each round.
const seedWatchers = 4

// A discovery uses gossip to find the addresses of nodes and to suspect dead ones. Its
// results are hints: safety never depends on them.
type discovery struct {
	d    *Driver
	news chan struct{} // has one element when this node has changed

	mu    sync.Mutex
	list  *memberlist.Memberlist // guarded by mu; nil before start
	alive map[string]aliveNode   // guarded by mu; by memberlist's name of them
}

// An aliveNode is a copy of memberlist's record of a living node. The original may change
// at any time.
type aliveNode struct{ id, addr string }

// A nodeMeta is what a node tells of itself by gossip.
type nodeMeta struct {
	ID      string `json:"i"`
	Cluster []byte `json:"c"` // see ClusterID
}

func newDiscovery(d *Driver) *discovery {
	return &discovery{d: d, news: make(chan struct{}, 1), alive: map[string]aliveNode{}}
}

// start starts to gossip. It finds nobody before run runs.
func (g *discovery) start(log *libraryLog) error {
	d := g.d
	conf := memberlist.DefaultLANConfig()
	conf.Name = d.data.ID + "." + d.inc.String() // each incarnation is new to memberlist
	conf.Transport = d.mux.GossipTransport()
	conf.BindPort, conf.AdvertisePort = int(d.mux.Advertise.Port()), int(d.mux.Advertise.Port())
	conf.AdvertiseAddr = d.mux.Advertise.Addr().String()
	conf.TCPTimeout = gossipStream
	conf.EnableCompression = false // it allocates 64 KiB for each probe of some dozen bytes
	conf.Delegate, conf.Events, conf.Alive, conf.Merge = g, g, g, g
	conf.Logger = log.standard()
	list, err := memberlist.Create(conf)
	if err != nil {
		return fmt.Errorf("start gossip: %w", err)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.list = list
	return nil
}

// memberlist returns the list, or nil before start.
func (g *discovery) memberlist() *memberlist.Memberlist {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.list
}

// run contacts known nodes that gossip has lost, until ctx ends. Memberlist forgets a node
// that was dead for a while, so the two sides of a partition would never meet again.
func (g *discovery) run(ctx context.Context) {
	tick := time.NewTicker(rejoinEvery)
	defer tick.Stop()
	for {
		g.rejoin(ctx)
		select {
		case <-tick.C:
		case <-g.news:
			g.announce()
		case <-ctx.Done():
			return
		}
	}
}

// rejoin contacts each known address that gossip lacks, and each seed that has lost its
// store.
func (g *discovery) rejoin(ctx context.Context) {
	if !g.d.clusterID().Known() {
		return // nobody would listen
	}
	g.mu.Lock()
	for _, n := range g.alive {
		g.d.book.hear(n.id, n.addr) // again, if it did not answer yet
	}
	g.mu.Unlock()
	present, missing := g.addresses(), map[string]string{}
	for _, addr := range g.d.knownAddresses(ctx) {
		if !slices.Contains(present, addr) {
			missing[addr] = ""
		}
	}
	if rand.N(len(present)+1) <= seedWatchers {
		for _, addr := range g.d.seeds(ctx) {
			missing[addr] = "" // perhaps, see isEmptied
		}
	}
	inParallel(missing, func(addr, _ string) {
		if ctx.Err() != nil || slices.Contains(present, addr) && !g.isEmptied(ctx, addr) {
			return
		}
		if _, err := g.memberlist().Join([]string{addr}); err != nil {
			g.d.log.Debug("gossip", "node", addr, "err", err)
		}
	})
}

// isEmptied reports whether the seed at addr answers and knows of no cluster. Memberlist takes
// its former process for alive for some seconds. Unless this node calls the seed in that
// time, the seed begins a second cluster.
func (g *discovery) isEmptied(ctx context.Context, addr string) bool {
	ctx, cancel := context.WithTimeout(ctx, rejoinEvery)
	defer cancel()
	s, err := g.d.askStatus(ctx, addr)
	return err == nil && !s.cluster.Known()
}

func (g *discovery) close() {
	list := g.memberlist()
	if list == nil {
		return
	}
	if err := list.Leave(broadcastTimeout); err != nil {
		g.d.log.Debug("leave gossip", "err", err)
	}
	if err := list.Shutdown(); err != nil {
		g.d.log.Debug("stop gossip", "err", err)
	}
}

// addresses returns the addresses of the nodes that are believed to live.
func (g *discovery) addresses() []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	var addrs []string
	for _, n := range g.alive {
		addrs = append(addrs, n.addr)
	}
	return addrs
}

func addressOf(n *memberlist.Node) string {
	return net.JoinHostPort(n.Addr.String(), strconv.Itoa(int(n.Port)))
}

// missing returns the nodes that gossip does not find.
func (g *discovery) missing(ids []string) map[string]bool {
	missing := map[string]bool{}
	for _, id := range ids {
		missing[id] = true
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, n := range g.alive {
		delete(missing, n.id)
	}
	return missing
}

// update asks run to announce this node's changed metadata. It does not block.
func (g *discovery) update() {
	select {
	case g.news <- struct{}{}:
	default:
	}
}

func (g *discovery) announce() {
	if err := g.memberlist().UpdateNode(broadcastTimeout); err != nil {
		g.d.log.Debug("gossip", "err", err)
	}
}

// observe notes what memberlist says of a node.
func (g *discovery) observe(n *memberlist.Node) {
	m, err := decodeNodeMeta(n.Meta)
	if err != nil {
		return
	}
	g.mu.Lock()
	g.alive[n.Name] = aliveNode{m.ID, addressOf(n)}
	g.mu.Unlock()
	g.d.book.hear(m.ID, addressOf(n))
	if id, err := fsm.DecodeClusterID(m.Cluster); err == nil {
		g.d.timelines.heardOf(id)
	}
}

func decodeNodeMeta(meta []byte) (nodeMeta, error) {
	var m nodeMeta
	err := json.Unmarshal(meta, &m)
	return m, err
}

// NodeMeta implements memberlist.Delegate.
func (g *discovery) NodeMeta(int) []byte {
	b, err := json.Marshal(nodeMeta{ID: g.d.data.ID, Cluster: g.d.clusterID().Append(nil)})
	if err != nil {
		return nil // cannot happen: strings and numbers
	}
	return b
}

// NotifyMsg implements memberlist.Delegate.
func (g *discovery) NotifyMsg([]byte) {}

// GetBroadcasts implements memberlist.Delegate.
func (g *discovery) GetBroadcasts(int, int) [][]byte { return nil }

// LocalState implements memberlist.Delegate.
func (g *discovery) LocalState(bool) []byte { return nil }

// MergeRemoteState implements memberlist.Delegate.
func (g *discovery) MergeRemoteState([]byte, bool) {}

// NotifyJoin implements memberlist.EventDelegate.
func (g *discovery) NotifyJoin(n *memberlist.Node) { g.observe(n) }

// NotifyUpdate implements memberlist.EventDelegate.
func (g *discovery) NotifyUpdate(n *memberlist.Node) { g.observe(n) }

// NotifyLeave implements memberlist.EventDelegate.
func (g *discovery) NotifyLeave(n *memberlist.Node) {
	g.mu.Lock()
	delete(g.alive, n.Name)
	g.mu.Unlock()
	g.d.wake.Fire()
}

// NotifyAlive implements memberlist.AliveDelegate. It admits only nodes of this cluster.
func (g *discovery) NotifyAlive(n *memberlist.Node) error { return g.checkCluster(n) }

// NotifyMerge implements memberlist.MergeDelegate.
func (g *discovery) NotifyMerge(nodes []*memberlist.Node) error {
	for _, n := range nodes {
		if err := g.checkCluster(n); err != nil {
			return err
		}
	}
	return nil
}

// checkCluster refuses a node of another cluster, and records it as a caller.
func (g *discovery) checkCluster(n *memberlist.Node) error {
	m, err := decodeNodeMeta(n.Meta)
	if err != nil {
		return fmt.Errorf("what %s tells of itself: %w", n.Name, err)
	}
	id, err := fsm.DecodeClusterID(m.Cluster)
	if err != nil {
		return fmt.Errorf("what %s tells of itself: %w", n.Name, err)
	}
	own := g.d.clusterID()
	if m.ID == g.d.data.ID || own.Known() && own.UUID == id.UUID {
		return g.checkLimit(n)
	}
	if id.Known() {
		g.d.founding.called(disk.Caller{Addr: addressOf(n), Cluster: id})
	}
	return fmt.Errorf("%s %w: %v", addressOf(n), errOtherCluster, id)
}

// checkLimit refuses a new node if gossip already has maxAddresses.
func (g *discovery) checkLimit(n *memberlist.Node) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if _, there := g.alive[n.Name]; !there && len(g.alive) >= maxAddresses {
		return fmt.Errorf("%s is one node more than %d", addressOf(n), maxAddresses)
	}
	return nil
}
