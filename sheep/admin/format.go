package admin

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"sheepdog/sheep"
	"sheepdog/sheep/admin/remote"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/rpc/report"
	"sheepdog/sheep/volume/inode"
)

// The defaults of a format.
const (
	DefaultCopies = 3
	DefaultStore  = "plain"
)

// A FormatRequest describes an empty cluster.
type FormatRequest struct {
	Store         string       // empty means DefaultStore
	Redundancy    sheep.Policy // zero means DefaultCopies
	BlockShift    uint8        // of new volumes; 0 means the default
	Strict        bool         // refuse to write while copies are missing
	FixedVNodes   bool         // each node says how many vnodes it has
	Locks         bool         // a volume has one writer at a time
	RecycleIDs    bool         // use the numbers of deleted VDIs again
	AvoidDiskFull bool         // do not recover what would fill drives
}

// Zones counts the failure domains of a cluster.
type Zones struct {
	Storing int `json:"storing"`
	All     int `json:"all"` // with those of gateways
}

// PrepareFormat waits for an entry node that has just started, and refuses a format that the nodes
// do not agree with. It changes nothing.
func (s Cluster) PrepareFormat(ctx context.Context, r FormatRequest) (Zones, error) {
	if err := checkLayout(r.Redundancy, r.BlockShift); err != nil {
		return Zones{}, err
	}
	if err := s.awaitJoin(ctx); err != nil {
		return Zones{}, err
	}
	m, err := s.members(ctx)
	if err != nil {
		return Zones{}, err
	}
	all := make(map[sheep.ZoneID]bool)
	for _, n := range m.Nodes {
		all[n.Zone] = true
	}
	return Zones{zones(m.Nodes), len(all)}, s.checkStrategy(ctx, m.Nodes, r.FixedVNodes)
}

// joinTimeout is how long a format waits for a sheep that has just started, and joinPoll
// how often it looks.
const joinTimeout, joinPoll = 15 * time.Second, 100 * time.Millisecond

// awaitJoin waits until the sheep has joined or founded its cluster. Until then it lists
// only itself, and knows of no VDI.
func (s Cluster) awaitJoin(ctx context.Context) error {
	for deadline := time.Now().Add(joinTimeout); ; {
		service, _ := remote.Report[report.Service](ctx, s.rc, "") // C's daemons do not tell
		if service.Refusal == "" {
			return nil
		}
		if time.Now().After(deadline) {
			return refuse(Unreachable, "Format failed: %s; the log of the sheep says what it waits for", service.Refusal)
		}
		select {
		case <-time.After(joinPoll):
		case <-ctx.Done():
			return requestFailed(context.Cause(ctx))
		}
	}
}

// checkStrategy fails unless all nodes agree with fixed. A cluster cannot mix fixed
// and automatic weights.
func (s Cluster) checkStrategy(ctx context.Context, nodes []sheep.Node, fixed bool) error {
	for _, n := range nodes {
		if n.VNodes == 0 {
			continue // a gateway has no weight
		}
		info, err := s.rc.Info(ctx, remote.Address(n))
		if err != nil {
			return failed(err, "Failed to get the information of node %v", n)
		}
		auto := info.Flags&proto.ClusterAutoVNodes != 0
		if auto && fixed {
			return refuse(Failed, "Can not apply the option of '-V', because there are vnode strategy of sheep is auto in the cluster")
		}
		if !auto && !fixed {
			return refuse(Failed, "Need to specify the option of '-V', because there are vnode strategy of sheep is fixed in the cluster")
		}
	}
	return nil
}

// IsEmpty reports whether the cluster has no volumes, not even deleted ones.
func (s Cluster) IsEmpty(ctx context.Context) (bool, error) {
	used, err := s.rc.Used(ctx)
	if err != nil {
		return false, failed(err, "Failed to find out whether the cluster is empty")
	}
	return inode.IsZero(used), nil
}

// A StoreError is the cause of an Error for a store that the nodes do not have.
type StoreError struct{ Available []string }

func (e *StoreError) Error() string { return proto.ResultNoStore.String() }

// Format formats the cluster, which destroys all its volumes.
func (s Cluster) Format(ctx context.Context, r FormatRequest) error {
	if _, err := s.PrepareFormat(ctx, r); err != nil {
		return err
	}
	store := cmp.Or(r.Store, DefaultStore)
	if list, err := s.rc.Stores(ctx); err == nil && !slices.Contains(strings.Fields(list), store) { // without a list, the daemon decides
		return failed(&StoreError{strings.Fields(list)}, "Format failed")
	}
	body := proto.ClusterBody{Ctime: proto.WireTime(s.cfg.Now()), BlockShift: r.BlockShift}
	body.Copies, body.CopyPolicy = cmp.Or(r.Redundancy, sheep.Replicated(DefaultCopies)).Wire()
	for flag, on := range map[proto.ClusterFlags]bool{
		proto.ClusterStrict: r.Strict, proto.ClusterAutoVNodes: !r.FixedVNodes, proto.ClusterLock: r.Locks,
		proto.ClusterRecycleVIDs: r.RecycleIDs, proto.ClusterAvoidDiskFull: r.AvoidDiskFull,
	} {
		if on {
			body.Flags |= flag
		}
	}
	if err := s.rc.Format(ctx, store, body); err != nil {
		return failed(err, "Format failed")
	}
	return nil
}
